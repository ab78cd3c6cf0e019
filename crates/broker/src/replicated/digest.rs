//! Reports the replicated state to the simulator, which compares replicas at the same log position.
//!
//! The reports omit a replica's own data: table versions, system topics, built-in groups and the
//! commits that a slave has accepted. They use `Debug` instead of the files' encoding, so that a
//! field that the encoding loses still differs.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use runtime::probe::{Occasion, report_state};
use store::Store;

use crate::config::BrokerConfig;
use crate::replicated::machine::{Lineage, Machine, Positions, UNKNOWN};

/// A state with `n` entries is reported after about one in `n / ENTRIES_PER_RECORD` records, which
/// bounds the average cost of a record.
const ENTRIES_PER_RECORD: usize = 4;

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Reports the state after a sample of the records. `record` is the store time and the body of the
/// record that ends at `end`. `is_replay` is true if the files may include later records.
pub(super) fn applied(
    (machine, config, store): (&Machine, &BrokerConfig, &Store),
    end: u64,
    record: (u64, &[u8]),
    is_replay: bool,
) {
    let Lineage { base: Some(base), has_gap: false, positions, .. } = *machine.lineage.lock()
    else {
        return;
    };
    let entries = machine.topics.lock().names().count() + machine.offsets.lock().entry_count();
    // With powers of two, replicas whose sizes differ still have samples in common.
    let interval = (entries / ENTRIES_PER_RECORD).next_power_of_two() as u64;
    if !hash(end).is_multiple_of(interval) {
        return;
    }
    let occasion = Occasion::Applied(hash((base, record)));
    report_marked(
        machine,
        config,
        positions.map(|it| if it <= end { end } else { UNKNOWN }),
        occasion,
    );
    if is_replay || positions.max() > end {
        return;
    }
    report_unmarked(machine, config, end, occasion);
    if store.is_intact_and_ends_at(end) {
        report_state(&config.name, end, occasion, "queue ends", &queue_ends(machine, store));
    }
}

/// Reports the state that a leader has encoded in `files`, or a follower has installed from them.
pub(super) fn transferred(
    machine: &Machine,
    config: &BrokerConfig,
    positions: Positions,
    files: impl Hash,
) {
    let occasion = Occasion::Transferred(hash(files));
    report_marked(machine, config, positions, occasion);
    report_unmarked(machine, config, positions.rest, occasion);
    // Startup can lower the delay progress of one replica, so only a transfer must preserve it.
    let delays = format!("{:?}", machine.compat_files.progress());
    report_state(&config.name, positions.rest, occasion, "delay offsets", &delays);
}

/// Reports the state that is about to be written to a snapshot.
pub(super) fn saved(machine: &Machine, config: &BrokerConfig, positions: Positions) {
    report_marked(machine, config, positions, Occasion::Saved);
}

/// Reports the state that startup has loaded, if the store has a complete snapshot.
pub(super) fn loaded(machine: &Machine, config: &BrokerConfig) {
    let Lineage { is_saved: true, has_gap: false, positions, .. } = *machine.lineage.lock() else {
        return;
    };
    report_marked(machine, config, positions, Occasion::Loaded);
}

/// Reports the parts whose files record a position, unless that position is unknown.
fn report_marked(machine: &Machine, config: &BrokerConfig, at: Positions, occasion: Occasion) {
    let report = |position, part, value: &dyn std::fmt::Debug| {
        if position != UNKNOWN {
            report_state(&config.name, position, occasion, part, &format!("{value:?}"));
        }
    };
    let (topics, groups) = (machine.topics.lock(), machine.groups.lock());
    report(at.topics, "topics", &topics.replicated(config));
    report(at.topics, "topic deletions", topics.deletions());
    let names =
        groups.names().into_iter().filter(|it| !message::group::BUILT_IN.contains(&it.as_str()));
    report(at.groups, "groups", &names.filter_map(|it| groups.get(&it)).collect::<Vec<_>>());
    for (part, value) in machine.offsets.lock().replicated() {
        report(at.offsets, part, value);
    }
    let extras = machine.extras.lock();
    report(
        at.rest,
        "lock owners",
        &(extras.locks.promotions, extras.locks.all().collect::<Vec<_>>()),
    );
    report(at.rest, "settings and accounts", &extras.overrides.0);
}

/// Reports the parts whose files can be newer than the manifest.
fn report_unmarked(machine: &Machine, config: &BrokerConfig, position: u64, occasion: Occasion) {
    let report = |part, value: String| report_state(&config.name, position, occasion, part, &value);
    report("request modes", format!("{:?}", *machine.request_modes.lock()));
    report("transaction checks", format!("{:?}", *machine.checks.lock()));
}

/// Lists the offset that each queue would assign next if this replica became the leader.
fn queue_ends(machine: &Machine, store: &Store) -> String {
    let (queues, topics) = (store.queues(), machine.topics.lock());
    let ends = queues.iter().map(|it| ((it.topic(), it.queue_id()), it.appended_end().0));
    // The topic deletions determine the end of a queue without later messages.
    let start = |topic, id| topics.queue_starts(topic).get(&id).copied().unwrap_or(0);
    let ends: BTreeMap<_, _> =
        ends.filter(|((topic, id), end)| *end > start(*topic, *id)).collect();
    format!("{ends:?}")
}
