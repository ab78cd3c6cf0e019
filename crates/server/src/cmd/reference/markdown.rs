//! Markdown formatting for the reference pages.

/// Formats a table, followed by a blank line. Cells contain Markdown.
pub(super) fn table(headings: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> String {
    let mut text = format!("| {} |\n|{}\n", headings.join(" | "), "---|".repeat(headings.len()));
    for row in rows {
        let cells: Vec<String> = row.iter().map(|cell| cell.replace('|', "\\|")).collect();
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text + "\n"
}

/// Formats `text` as a code span. An empty string stays empty.
pub(super) fn code(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("`{text}`") }
}

/// Formats each item as a code span, and joins the spans with commas.
pub(super) fn code_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    items.into_iter().map(|item| code(item.as_ref())).collect::<Vec<_>>().join(", ")
}

/// Escapes the characters in plain text that Markdown would interpret, except within code spans.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for character in text.chars() {
        is_code ^= character == '`';
        if !is_code && matches!(character, '<' | '*' | '$') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_escaped() {
        let row = vec![code("a|b"), escape("<x> or `<y>`")];
        assert_eq!(
            table(&["A", "B"], [row]),
            "| A | B |\n|---|---|\n| `a\\|b` | \\<x> or `<y>` |\n\n"
        );
    }
}
