//! The changes that apply to every rendered page, so that no template can omit them.
//!
//! Templates escape `<`, `>` and `"` in all data, so these characters occur only in the markup.

use text::is_bidi_control;

/// The attributes whose values are URLs.
const URL_ATTRIBUTES: [&str; 5] = ["href", "src", "action", "formaction", "data-next"];

/// Inserts `prefix`, which must need no escaping, before each URL that starts at the root.
pub(crate) fn prefix_urls(page: String, prefix: &str) -> String {
    if prefix.is_empty() {
        return page;
    }
    URL_ATTRIBUTES.iter().fold(page, |page, name| {
        page.replace(&format!(" {name}=\"/"), &format!(" {name}=\"{prefix}/"))
    })
}

/// Replaces each bidirectional control character in the displayed text with its code point, because
/// it would reorder the text after it. The values of form controls do not change.
pub(crate) fn reveal_bidi_controls(page: String) -> String {
    if !page.contains(is_bidi_control) {
        return page;
    }
    let (mut result, mut tag_start, mut is_displayed) = (String::new(), 0, false);
    for (at, char) in page.char_indices() {
        match char {
            '<' => (tag_start, is_displayed) = (at, false),
            '>' => is_displayed = !page[tag_start..].starts_with("<textarea"),
            _ => {}
        }
        match is_displayed && is_bidi_control(char) {
            true => result += &format!("[U+{:X}]", u32::from(char)),
            false => result.push(char),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    #[test]
    fn data_that_resembles_a_link_gets_no_prefix() {
        let data = "/a href=\"/b";
        let page =
            |url| html! { a href=(url) title=(data) { (data) } a href="#main" {} }.into_string();
        assert_eq!(prefix_urls(page("/topics"), "/mq"), page("/mq/topics"));
    }

    #[test]
    fn bidi_controls_are_displayed_as_code_points_and_submitted_unchanged() {
        let data = ">\u{202e}אב";
        let page =
            |shown| html! { input value=(data); textarea { (data) } td { (shown) } }.into_string();
        assert_eq!(reveal_bidi_controls(page(data)), page(">[U+202E]אב"));
        assert_eq!(text::preview(data.as_bytes(), 9), ">·אב");
    }
}
