//! Assembles the page from a record and the files in `web/`.

use crate::record::Record;

/// The HTML template. Its comments are placeholders for the other parts.
const TEMPLATE: &str = include_str!("../web/page.html");
const STYLE: &str = include_str!("../web/style.css");
/// The scripts, in dependency order.
const SCRIPTS: [&str; 8] = [
    include_str!("../web/data.js"),
    include_str!("../web/axis.js"),
    include_str!("../web/follow.js"),
    include_str!("../web/draw.js"),
    include_str!("../web/overview.js"),
    include_str!("../web/panel.js"),
    include_str!("../web/keys.js"),
    include_str!("../web/main.js"),
];

/// Returns a self-contained HTML page that displays `record`.
pub fn page(record: &Record) -> String {
    let json = serde_json::to_string(record).expect("a record is serializable");
    let parts = [
        ("<!--title-->", text(&record.title)),
        ("/*style*/", STYLE.to_owned()),
        ("<!--data-->", escape_json(&json)),
        ("/*script*/", SCRIPTS.join("\n")),
    ];
    // Fill the placeholders in order, so that inserted content is never searched for another
    // placeholder.
    let (mut page, mut rest) = (String::with_capacity(json.len() + (1 << 17)), TEMPLATE);
    for (mark, part) in parts {
        let (before, after) =
            rest.split_once(mark).expect("the template has the placeholders in this order");
        page.push_str(before);
        page.push_str(&part);
        rest = after;
    }
    page.push_str(rest);
    page
}

/// Escapes JSON for a `script` element, so that it cannot close the element or open a comment.
/// These characters occur only inside strings, where the escapes are equivalent.
fn escape_json(json: &str) -> String {
    json.replace('<', "\\u003c").replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}

/// Escapes a string for use as HTML text.
fn text(words: &str) -> String {
    words.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
