//! Completes a state that is not the result of this log, before it is installed.

use message::{delay, topic};
use runtime::Rng;
use state::{State, Table, UNKNOWN};
use store::Store;

use crate::base::BrokerConfig;
use crate::log::lineage::Lineage;
use crate::log::machine::Machine;
use crate::log::system_topics::{Names, system_topics};

/// Adds the system topics and groups, which each broker derives from its own configuration.
pub(super) fn add_defaults(state: &mut State, config: &BrokerConfig, now_ms: u64) {
    let mut topics = system_topics(config);
    // The join creates this topic, which records that the broker has joined.
    topics.retain(|topic| !(config.wait_for_join && topic.topic_name == config.cluster));
    state.topics = state.topics.clone().with_defaults(topics, now_ms);
    state.groups = state.groups.clone().with_built_in_groups(now_ms);
}

/// Removes the unused system topics of a broker's `former` names. No record has created them, so the
/// other replicas lack them if only this broker had those names.
///
/// Pending delayed and half messages may be unreadable at startup. They are still delivered, because
/// no deletion is recorded, and the leader then restores their topic.
pub(super) fn remove_defaults(state: &mut State, former: &Names, store: &Store, now_ms: u64) {
    let mut unused = former.topics();
    unused
        .retain(|it| (0..it.write_queue_nums).all(|id| queue_end(store, &it.topic_name, id) == 0));
    state.topics = state.topics.clone().without_defaults(unused, now_ms);
}

/// Limits a delay progress that has no log position to the messages and deliveries in this log.
pub(super) fn lower_delays(state: &mut State, store: &Store) {
    state.delays = state.delays.lowered_to(|level| match store.lost_deliveries() {
        true => 0,
        false => queue_end(store, topic::SCHEDULE, delay::queue_id(level)),
    });
}

/// Prepares the state of a broker that is about to lead. If the state has no base, or includes
/// records that the log lacks, it is adopted as the state at the end of the log under a new base.
/// Returns true in that case.
pub(crate) fn adopt(machine: &Machine, store: &Store, applied: u64, rng: &Rng) -> bool {
    let end = store.appended().reached();
    let lineage = machine.lineage();
    let position = lineage.position.max(applied);
    if lineage.base.is_some() && position <= end {
        return false;
    }
    let mut state = State::clone(&machine.state());
    if position > end && position != UNKNOWN {
        tracing::warn!(end, "the metadata is ahead of the log; rewinding it to the log's end");
        state.offsets = state.offsets.with_transactions_rewound();
        state.checks = Table::default();
        state.delays = state.delays.lowered_to(|_| 0);
    }
    lower_to_log(&mut state, store, end);
    let base = Some(rng.stream("broker/base").next_u64().max(1));
    // A gap stays recorded, because another replica may have a better state.
    let adopted =
        Lineage { base, gap: lineage.gap, position: position.min(end), ..Lineage::default() };
    machine.install(state, adopted);
    true
}

/// Removes everything that refers to messages or records after `end`.
fn lower_to_log(state: &mut State, store: &Store, end: u64) {
    let known = state.topics.clone();
    let end_of = |topic: &str, id| {
        let next = queue_end(store, topic, id);
        let is_empty = store.find_queue(topic, id).is_none_or(|queue| queue.min_offset().0 >= next);
        // Only the snapshot knows the messages that were deleted before the start of this log.
        if is_empty && store.min_offset().0 > 0 {
            next.max(known.queue_start(topic, id))
        } else {
            next
        }
    };
    let topics = known.clone().lowered_to(end, end_of);
    // Tables from RocketMQ or release 56f54c8 lack the deletions, which only the store has recorded.
    state.topics = topics.with_queue_starts(&store.deleted_queues());
    let (offsets, lowered) = state
        .offsets
        .lowered_to(|topic, id| u32::try_from(id).map_or(0, |id| end_of(topic, id) as i64));
    state.offsets = offsets;
    state.offsets.fences = state.offsets.fences.lowered_to(end);
    state.log_start = state.log_start.map(|start| start.min(end));
    state.delays = state.delays.lowered_to(|level| end_of(topic::SCHEDULE, delay::queue_id(level)));
    state.tier.lower_to(end);
    if lowered > 0 {
        tracing::warn!(lowered, "lowered committed offsets that were beyond their queues' ends");
    }
}

/// Returns the offset after a queue's last message, whether or not that message is visible yet.
fn queue_end(store: &Store, topic: &str, id: u32) -> u64 {
    store.find_queue(topic, id).map_or(0, |queue| queue.appended_end().max(queue.known_end()).0)
}
