//! Fsync failures with Linux semantics: the pages become clean although some or all were not
//! written. The next fsync succeeds, and a power failure exposes the loss.

use crate::control::Control;
use crate::node::Node;

/// Sets the probability (0 to 1) that an fsync on the node's disk fails.
pub fn chance(control: &Control, node: &Node, chance: f64) {
    control.disk(node).configure(|settings| settings.sync_error = chance);
    let percent = (chance * 100.0) as u64;
    control.env().record(node, "sync-error-chance", [percent, 0], format_args!("%"));
}

/// Makes the next `count` fsyncs on the node's disk fail.
pub fn next(control: &Control, node: &Node, count: u32) {
    control.disk(node).configure(|settings| settings.sync_errors_due += count);
    control.env().record(node, "sync-errors-due", [u64::from(count), 0], format_args!(""));
}

/// Cancels the failures of [`next`] that no fsync has met yet.
pub fn cancel(control: &Control, node: &Node) {
    control.disk(node).configure(|settings| settings.sync_errors_due = 0);
}

/// Sets the probability (0 to 1) that background writeback of a file fails. The affected pages are
/// lost, and the file's next fsync reports the error once.
pub fn in_background(control: &Control, node: &Node, chance: f64) {
    control.disk(node).configure(|settings| settings.writeback_error = chance);
    let percent = (chance * 100.0) as u64;
    control.env().record(node, "writeback-error-chance", [percent, 0], format_args!("%"));
}

/// Simulates memory pressure by evicting all clean pages from the node's cache. Data that a failed
/// fsync left unwritten can then no longer be read.
pub fn evict_clean_pages(control: &Control, node: &Node) {
    control.disk(node).evict();
    control.env().record(node, "evict", [0, 0], format_args!(""));
}
