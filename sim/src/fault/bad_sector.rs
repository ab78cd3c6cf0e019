//! Bad sectors: pages that are unreadable until they are rewritten.

use crate::control::Control;
use crate::node::Node;

/// Makes every page of the node's disk readable again, as if a faulty cable were fixed.
pub fn mend(control: &Control, node: &Node) {
    control.disk(node).clear_bad_sectors();
    control.env().record(node, "bad-sectors-mended", [0, 0], format_args!(""));
}

/// Makes the 4,096-byte page at `offset` of a file unreadable. Rewriting and fsyncing the page
/// repairs it, like a device that remaps a sector. Returns false if the file does not exist.
pub fn page(control: &Control, node: &Node, path: &str, offset: u64) -> bool {
    let found = control.disk(node).add_bad_sector(path, offset);
    control.env().record(node, "bad-sector", [offset, u64::from(found)], format_args!("{path}"));
    found
}
