//! Describes what each node is waiting for, for the report of a stalled run.

use std::fmt::Write as _;

use crate::control::Control;

/// Returns one line per node with its lifecycle state, live tasks, in-flight disk operations and
/// unread network data. Does not affect the run.
pub fn waits(control: &Control) -> Vec<String> {
    let tasks = control.tasks();
    let mut lines = Vec::new();
    for node in control.nodes() {
        let mut line = format!("{node} {:?}:", control.life(&node));
        for (_, name, count) in tasks.iter().filter(|(of, ..)| *of == node) {
            // Writing into a String cannot fail.
            let _ = match count {
                1 => write!(line, " {name}"),
                _ => write!(line, " {name}×{count}"),
            };
        }
        let disk = control.disk(&node);
        let (in_flight, stalled) = (disk.in_flight(), disk.is_stalled());
        if in_flight > 0 {
            let state = if stalled { ", and the disk is stalled" } else { "" };
            let _ = write!(line, "; {in_flight} disk operations are in flight{state}");
        }
        for unread in control.hub().unread(&node) {
            let _ = write!(line, "; {unread}");
        }
        lines.push(line);
    }
    lines
}
