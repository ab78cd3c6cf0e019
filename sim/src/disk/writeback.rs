//! Background writeback: the kernel writes dirty pages to the device in any order, without an
//! fsync.

use std::time::Duration;

use super::machine::NodeDisk;
use crate::incident::IncidentKind;

/// Ensures that dirty pages and pending directory changes are eventually written back.
///
/// No task runs while everything is clean, so an idle node costs nothing.
pub(crate) fn schedule(disk: &NodeDisk) {
    let longest = {
        let mut state = disk.state();
        if state.writeback_due || state.settings.writeback.is_zero() {
            return;
        }
        state.writeback_due = true;
        state.settings.writeback
    };
    let disk = disk.clone();
    let background = disk.shared().env.background.clone();
    drop(background.spawn(async move {
        loop {
            let micros = disk.shared().writeback.below(longest.as_micros() as u64 + 1);
            disk.wait(Duration::from_micros(micros)).await;
            if !pass(&disk) {
                return;
            }
        }
    }));
}

/// Writes back a random subset of the dirty data. Returns true if dirty data remains.
fn pass(disk: &NodeDisk) -> bool {
    let mut state = disk.state();
    let rng = &disk.shared().writeback;
    let share = [0.2, 0.5, 1.0][rng.below(3) as usize];
    let (mut written, mut left, mut failed_any) = (0, 0, false);
    let chance = state.settings.writeback_error;
    for file in state.tree.files().values() {
        let mut content = file.content();
        let dirty: Vec<u64> = content.dirty().collect();
        let fails = !dirty.is_empty() && disk.fails_with_chance(chance);
        let mut failed = false;
        for page in dirty {
            if !rng.chance(share) {
                left += 1;
            } else if fails {
                content.forget(page);
                content.set_writeback_error();
                failed = true;
            } else {
                content.flush(page);
                written += 1;
            }
        }
        if content.dirty().next().is_none() {
            content.flush_len();
        }
        drop(content);
        // Record an incident only if a page was lost; a failing pass that selected no page has no
        // effect.
        if failed {
            failed_any = true;
            disk.shared().note(IncidentKind::Writeback, &state.tree.name_of(file));
        }
    }
    if state.tree.is_pending() && rng.chance(share) {
        state.tree.commit();
    }
    let more = left > 0 || state.tree.is_pending();
    state.writeback_due = more;
    state.has_writeback_error |= failed_any;
    drop(state);
    disk.record_snapshot("writeback", "");
    disk.shared().record("writeback", [written, left], format_args!("pages, left dirty"));
    more
}
