//! Delays the start of one kind of task, as when its worker thread is busy or descheduled.

use std::time::Duration;

use crate::control::Control;
use crate::node::Node;

/// Makes each task called `name` that `node` spawns from now on start after `delay`. This replaces
/// the node's previous setting, and a delay of zero ends the fault.
pub fn delay(control: &Control, node: &Node, name: &str, delay: Duration) {
    control.spawner().registry.set_start_delay(node, name, delay);
    let numbers = [delay.as_millis() as u64, 0];
    control.env().record(node, "late-task", numbers, format_args!("{name}"));
}
