//! Bit rot: bits that flip on the device.

use crate::control::Control;
use crate::disk::PAGE;
use crate::node::Node;

/// Flips one bit of a file on the device. `at` is the byte offset and the bit (0 to 7). The page
/// cache also shows the flip unless the page is dirty. Returns false if the file does not exist.
pub fn flip(control: &Control, node: &Node, path: &str, at: (u64, u8)) -> bool {
    let (offset, bit) = at;
    let found = control.disk(node).rot(path, offset, bit);
    control.env().record(node, "bit-rot", [offset, u64::from(bit)], format_args!("{path}"));
    found
}

/// Returns the sorted paths and offsets of the pages where a flipped bit would be visible to reads:
/// the pages that are on the device and not dirty.
pub fn places(control: &Control, node: &Node) -> Vec<(String, u64)> {
    let pages = control.disk(node).clean_pages();
    pages.into_iter().map(|(path, page)| (path, page * PAGE)).collect()
}
