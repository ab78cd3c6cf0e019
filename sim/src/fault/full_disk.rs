//! Limits the capacity of a disk.

use crate::control::Control;
use crate::node::Node;

/// Sets the capacity of the node's disk to `bytes`. Existing data is kept even if it exceeds the
/// capacity.
pub fn capacity(control: &Control, node: &Node, bytes: u64) {
    control.disk(node).configure(|settings| settings.capacity = bytes);
    control.env().record(node, "disk-capacity", [bytes, 0], format_args!("bytes"));
}

/// Makes the node's disk copy-on-write, like btrfs. A write to allocated blocks then needs free
/// space, and the failures of [`super::sync_error`] report a full disk.
pub fn copy_on_write(control: &Control, node: &Node) {
    control.disk(node).configure(|settings| settings.copy_on_write = true);
    control.env().record(node, "copy-on-write", [0, 0], format_args!(""));
}

/// Lets other programs use `percent` of the node's disk.
pub fn fill(control: &Control, node: &Node, percent: u64) {
    control.disk(node).configure(|it| it.foreign_bytes = it.capacity / 100 * percent);
    control.env().record(node, "disk-fill", [percent, 0], format_args!("percent"));
}

/// Returns the usage of the node's disk in percent. Does not affect the run.
pub fn used_percent(control: &Control, node: &Node) -> u64 {
    control.disk(node).used_percent()
}

/// Shrinks the node's disk to twice the size of its files, or to `bytes_min` if that is more, and lets
/// other programs raise the usage to `percent`. Deleting a few files then lowers the usage noticeably.
pub fn tighten(control: &Control, node: &Node, bytes_min: u64, percent: u64) {
    let used = control.disk(node).shared().used().load(std::sync::atomic::Ordering::Relaxed);
    let bytes = bytes_min.max(2 * used);
    capacity(control, node, bytes);
    let foreign_bytes = (bytes * percent / 100).saturating_sub(used);
    control.disk(node).configure(|settings| settings.foreign_bytes = foreign_bytes);
}
