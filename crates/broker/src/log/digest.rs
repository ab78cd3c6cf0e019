//! Reports the replicated state to the simulator, which compares replicas at the same log position.
//!
//! The reports omit a replica's own data: table versions, system topics, built-in groups and the
//! commits that a slave has accepted. They use `Debug` instead of the files' encoding, so that a
//! field that the encoding loses still differs.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use message::topic;
use runtime::probe::{Occasion, report_state};
use state::{State, Tier, UNKNOWN};
use store::Store;

use crate::base::BrokerConfig;
use crate::log::lineage::Lineage;
use crate::log::replica::Replica;
use crate::log::system_topics::system_topics;

/// A state with `n` entries is reported after about one in `n / ENTRIES_PER_RECORD` records, which
/// bounds the average cost of a record.
const ENTRIES_PER_RECORD: usize = 4;

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Reports the state after a sample of the records. `record` is the store time and the body of the
/// record that ends at `end`. `is_replay` is true if the queues may include later records, or if
/// the replica would rebuild them before it accepted a message.
pub(super) fn applied(replica: &Replica, end: u64, record: (u64, &[u8]), is_replay: bool) {
    let (Replica { machine, store, .. }, state, config) =
        (replica, &replica.state(), &replica.config());
    let Lineage { base: Some(base), gap: None, .. } = machine.lineage() else {
        return;
    };
    let entries =
        state.topics.names().count() + state.offsets.committed.size() + state.offsets.lease_count();
    // With powers of two, replicas whose sizes differ still have samples in common.
    let interval = (entries / ENTRIES_PER_RECORD).next_power_of_two() as u64;
    if !hash(end).is_multiple_of(interval) {
        return;
    }
    let occasion = Occasion::Applied(hash((base, record)));
    report(state, config, end, occasion);
    if !is_replay && store.is_intact_and_ends_at(end) {
        report_state(&config.name, end, occasion, "queue ends", &queue_ends(state, store));
    }
}

/// Reports the state that a leader has sent with this `digest`, or that a follower has installed.
pub(crate) fn transferred(state: &State, config: &BrokerConfig, sent: Lineage, digest: impl Hash) {
    report(state, config, sent.position, Occasion::Transferred(hash((sent.base, digest))));
}

/// Reports all tables, unless their position is unknown.
pub(crate) fn report(state: &State, config: &BrokerConfig, position: u64, occasion: Occasion) {
    if position == UNKNOWN {
        return;
    }
    let mut text = String::with_capacity(4_096);
    let mut report = |part, value: &dyn Debug| {
        text.clear();
        _ = write!(text, "{value:?}");
        report_state(&config.name, position, occasion, part, &text);
    };
    let State { topics, groups, offsets, locks, overrides, .. } = state;
    let (mut replicated, system) = (topics.all(), system_topics(config));
    replicated.retain(|it| {
        ![topic::AUTO_CREATE, topic::TRACE].contains(&it.topic_name.as_str())
            && system.iter().all(|system| system.topic_name != it.topic_name)
    });
    replicated.sort_by(|a, b| a.topic_name.cmp(&b.topic_name));
    report("topics", &replicated);
    report("topic deletions", topics.deletions());
    let names =
        groups.names().into_iter().filter(|it| !message::group::BUILT_IN.contains(&it.as_str()));
    report("groups", &names.filter_map(|it| groups.get(&it)).collect::<Vec<_>>());
    report("consumer offsets", &offsets.committed);
    report("pending resets", &offsets.pending_resets);
    report("POP states", &offsets.pops);
    report("lock owners", &(locks.promotions, locks.all().collect::<Vec<_>>()));
    report("settings and accounts", &overrides.0);
    report("quotas", &state.quotas);
    report("request modes", &state.request_modes);
    report("transaction checks", &state.checks);
    let mut delays = state.delays.progress();
    delays.retain(|_, offset| offset.0 > 0);
    report("delay offsets", &delays);
    let Tier { store_id, url, inherited, segments, .. } = &state.tier;
    if store_id.is_some() {
        report("tier manifest", &(store_id, url, inherited, segments));
    }
}

/// Lists the offset that each queue would assign next if this replica became the leader.
fn queue_ends(state: &State, store: &Store) -> String {
    let (queues, topics) = (store.queues(), &state.topics);
    let ends = queues.iter().map(|it| ((it.topic(), it.queue_id()), it.appended_end().0));
    // The topic deletions determine the end of a queue without later messages.
    let start = |topic, id| topics.queue_starts(topic).get(&id).copied().unwrap_or(0);
    let ends: BTreeMap<_, _> =
        ends.filter(|((topic, id), end)| *end > start(*topic, *id)).collect();
    format!("{ends:?}")
}
