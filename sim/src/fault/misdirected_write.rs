//! Misdirected writes: the device writes a page to the wrong position.

use crate::control::Control;
use crate::node::Node;

/// Makes each of the next `count` fsyncs that write pages put one page over another page of the
/// same file. The page cache hides this unless [`evicted`] is enabled.
pub fn next(control: &Control, node: &Node, count: u32) {
    control.disk(node).configure(|settings| settings.misdirections_due += count);
    control.env().record(node, "misdirections-due", [u64::from(count), 0], format_args!(""));
}

/// Sets whether misdirected pages are evicted from the page cache immediately, so that reads see
/// the device's contents.
pub fn evicted(control: &Control, node: &Node, at_once: bool) {
    control.disk(node).configure(|settings| settings.misdirections_evict = at_once);
    let at_once = u64::from(at_once);
    control.env().record(node, "misdirections-evict", [at_once, 0], format_args!(""));
}

/// Restricts misdirected writes to files whose path contains `part`. An empty string matches all
/// files.
pub fn within(control: &Control, node: &Node, part: &str) {
    control.disk(node).configure(|settings| settings.misdirections_within = part.to_owned());
    control.env().record(node, "misdirections-within", [0; 2], format_args!("{part}"));
}
