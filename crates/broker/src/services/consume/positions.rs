//! Tracks the offsets that consumers have pulled, and redirects a pull after a reset.

use state::{QueueKey, queue_key};

use crate::log::Machine;

/// The `sysFlag` bit that requests a commit of the pull's `commitOffset`.
pub(crate) const COMMIT_OFFSET: i32 = 1;

/// Returns the target of the queue's pending reset to the first caller only, which must then append
/// the end of the reset to the log.
pub(crate) fn take_reset(machine: &Machine, topic: &str, group: &str, id: i32) -> Option<i64> {
    let mut local = machine.local.lock();
    let target = machine.state().offsets.pending_reset(topic, group, id)?;
    local.redirected.insert(queue_key(topic, group, id)).then_some(target)
}

/// Records that the group has received the messages before `next`. A pull that was held during a
/// reset is not recorded.
pub(crate) fn record_pull(machine: &Machine, key: QueueKey, next: i64) {
    let mut local = machine.local.lock();
    if machine.state().offsets.pending_resets.get_in(&key).is_none()
        || local.redirected.contains(&key)
    {
        local.pulled.insert(key, next);
    }
}

/// Returns the offset after the last message that the group has popped, or pulled since startup.
pub(crate) fn pulled(machine: &Machine, key: &QueueKey) -> Option<i64> {
    let popped = machine.state().offsets.pops.get_in(key).map(|pop| pop.next as i64);
    popped.max(machine.local.lock().pulled.get(key).copied())
}

#[cfg(test)]
mod tests {
    use state::{Change, GroupOffset};

    use super::*;

    fn at(offset: i64) -> GroupOffset {
        GroupOffset::new("T", "g", 0, offset)
    }

    #[test]
    fn a_reset_is_taken_once_and_ends_only_at_its_own_target() {
        let machine = Machine::default();
        machine.apply_one(Change::Reset(at(5)));
        assert_eq!([(); 2].map(|()| take_reset(&machine, "T", "g", 0)), [Some(5), None]);
        machine.apply_one(Change::Reset(at(2)));
        machine.apply_one(Change::EndReset(at(5)));
        assert_eq!(take_reset(&machine, "T", "g", 0), Some(2));
        machine.apply_one(Change::EndReset(at(2)));
        assert_eq!(machine.state().offsets.pending_reset("T", "g", 0), None);
    }

    #[test]
    fn deleting_a_group_removes_its_pending_resets_and_pull_offsets() {
        let (machine, key) = (Machine::default(), queue_key("T", "g", 0));
        machine.apply_one(Change::Reset(at(7)));
        record_pull(&machine, key.clone(), 9);
        let offsets =
            || (machine.state().offsets.pending_reset("T", "g", 0), pulled(&machine, &key));
        assert_eq!(offsets(), (Some(7), Some(7)));
        machine.apply_one(Change::DeleteGroup { group: "g".into(), with_offsets: true });
        assert_eq!(offsets(), (None, None));
    }
}
