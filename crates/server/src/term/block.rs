//! Formats an item whose values are too long for the columns of a table.

use super::escape;

/// Formats a heading and one indented line per labelled value, with control characters escaped.
pub(crate) fn block<'a>(
    heading: &str,
    values: impl IntoIterator<Item = (&'a str, String)>,
) -> String {
    let mut text = format!("{}\n", escape::line(heading));
    for (label, value) in values {
        text += &format!("  {label:9}{}\n", escape::line(&value));
    }
    text
}
