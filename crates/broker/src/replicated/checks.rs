//! The simulator-only checks of the effects of state records. A mistake in an effect is the same on
//! every replica, so comparing replicas cannot find it.

use runtime::sim_assert;

use crate::replicated::change::{Change, GroupOffset};
use crate::replicated::machine::{Effects, Machine};

/// Checks the state after `change`, which belongs to the record at log offset `at`, was applied.
pub(super) fn check_effect(machine: &Machine, change: &Change, at: u64, effects: &Effects) {
    if at < machine.lineage.lock().positions.max() {
        return;
    }
    let (topics, offsets) = (machine.topics.lock(), machine.offsets.lock());
    match change {
        Change::PutTopic { config, .. } => {
            let topic = &config.topic_name;
            sim_assert!(
                topics.route(topic, 0, at).is_some(),
                "the new topic {topic} drops messages"
            );
        }
        Change::DeleteTopic { topic, ends } => {
            sim_assert!(topics.is_deleted(topic), "{topic} survived its deletion");
            sim_assert!(offsets.groups_of(topic).is_empty(), "the deleted {topic} has offsets");
            let starts = effects.deleted_queues.get(topic);
            sim_assert!(
                ends.iter().all(|(id, end)| starts.and_then(|it| it.get(id)) >= Some(end)),
                "the deleted {topic} keeps messages"
            );
            offsets.check_pop_states();
        }
        Change::DeleteGroup { group, with_offsets } => {
            sim_assert!(
                machine.groups.lock().get(group).is_none(),
                "{group} survived its deletion"
            );
            sim_assert!(
                !with_offsets || offsets.topics_of(group).is_empty(),
                "the deleted {group} has offsets"
            );
            offsets.check_pop_states();
        }
        Change::Commit(GroupOffset { topic, group, queue, offset })
            if *offset >= 0 && *queue >= 0 =>
        {
            let stored = offsets.of(topic, group).get(queue).copied();
            sim_assert!(
                stored == Some(*offset) || offsets.pending_reset(topic, group, *queue).is_some(),
                "{change:?} left the offset at {stored:?}"
            );
        }
        Change::Raise(GroupOffset { topic, group, queue, offset })
            if *offset >= 0 && *queue >= 0 =>
        {
            sim_assert!(
                offsets.of(topic, group).get(queue) >= Some(offset),
                "{change:?} was ignored"
            );
        }
        Change::Reset(GroupOffset { topic, group, queue, offset })
            if *offset >= 0 && *queue >= 0 =>
        {
            sim_assert!(
                offsets.get(topic, group, *queue) == Some(*offset),
                "{change:?} was ignored"
            );
            sim_assert!(
                offsets.pending_reset(topic, group, *queue) == Some(*offset),
                "a cached offset can undo {change:?}"
            );
            sim_assert!(
                offsets.pop_state(topic, group, *queue as u32).is_none(),
                "leases survived {change:?}"
            );
        }
        Change::Pop(_) => offsets.check_pop_states(),
        _ => {}
    }
}
