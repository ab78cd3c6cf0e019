//! The simulator-only checks of the effects of state records. A mistake in an effect is the same on
//! every replica, so comparing replicas cannot find it.

use runtime::sim_assert;
use state::{Change, Effect, GroupOffset, Offsets, Record, State};

/// Checks the state after `record` was applied.
pub(super) fn check_effect(state: &State, record: &Record<'_>, effects: &[Effect<'_>]) {
    let (State { topics, groups, offsets, .. }, change, at) = (state, record.change, record.offset);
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
            let starts = topics.queue_starts(topic);
            sim_assert!(
                effects.contains(&Effect::MessagesDeleted(topic))
                    && ends.iter().all(|(id, end)| starts.get(id) >= Some(end)),
                "the deleted {topic} keeps messages"
            );
            check_pop_states(offsets);
        }
        Change::DeleteGroup { group, with_offsets } => {
            sim_assert!(groups.get(group).is_none(), "{group} survived its deletion");
            sim_assert!(
                !with_offsets || offsets.topics_of(group).is_empty(),
                "the deleted {group} has offsets"
            );
            check_pop_states(offsets);
        }
        Change::Commit(it) | Change::Raise(it) | Change::Reset(it)
            if it.offset < 0 || it.queue < 0 => {}
        Change::Commit(GroupOffset { topic, group, queue, offset }) => {
            let stored = offsets.get(topic, group, *queue);
            sim_assert!(
                stored == Some(*offset) || offsets.pending_reset(topic, group, *queue).is_some(),
                "{change:?} left the offset at {stored:?}"
            );
        }
        Change::Raise(GroupOffset { topic, group, queue, offset }) => {
            sim_assert!(
                offsets.get(topic, group, *queue) >= Some(*offset),
                "{change:?} was ignored"
            );
        }
        Change::Reset(GroupOffset { topic, group, queue, offset }) => {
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
        Change::Pop(_) => check_pop_states(offsets),
        _ => {}
    }
}

/// Checks that each POP state agrees with its group's committed offset.
pub(crate) fn check_pop_states(offsets: &Offsets) {
    for (ref queue @ (ref key, id), state) in offsets.pops.entries() {
        let first = state.leases.first();
        let oldest = first.map_or(state.next, |(offset, _)| offset);
        sim_assert!(
            offsets.committed.get_in(queue) == Some(&(oldest as i64)),
            "the offset of {key}/{id} is not at its oldest unacknowledged message {oldest}"
        );
        sim_assert!(
            first.is_none_or(|(_, lease)| !lease.is_acknowledged),
            "an acknowledged message blocks {key}/{id}"
        );
        sim_assert!(
            state.leases.iter_from(state.next).next().is_none(),
            "{key}/{id} has a lease on a message that it has not popped"
        );
        sim_assert!(
            offsets.pending_resets.get_in(queue).is_none(),
            "{key}/{id} has both leases and a pending reset"
        );
    }
}
