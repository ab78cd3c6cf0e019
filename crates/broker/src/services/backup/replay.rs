//! Examines the records of a restore, to find the offset of `--until` and the final manifest.

use message::record::views;
use message::{TransactionType, topic};
use state::{Change, Record, State, change};
use store::Part;

use crate::services::tier::needed_objects;

/// The result of the records that have been restored so far.
pub(super) struct Replay {
    /// Only the tier and the log start are maintained.
    state: State,
    /// The offset that the log must reach, because the snapshot can include the earlier records.
    position: u64,
    until_ms: Option<u64>,
    pub(super) last_record_ms: Option<u64>,
    /// The offset of the first record after `until_ms`, once it has been found.
    pub(super) stopped_at: Option<u64>,
}

impl Replay {
    /// Begins with the tier and the log start of the head at `position`.
    pub(super) fn new(
        tier: state::Tier,
        log_start: u64,
        position: u64,
        until_ms: Option<u64>,
    ) -> Self {
        let mut state = State::default();
        state.tier = tier;
        state.log_start = Some(log_start);
        Self { state, position, until_ms, last_record_ms: None, stopped_at: None }
    }

    /// Examines the next part of the log, and returns it without the records after `until_ms`.
    pub(super) fn accept(&mut self, part: Part) -> Part {
        let Part::Records { from, bytes, .. } = &part else { return part };
        let mut offset = *from;
        for (view, record) in views(bytes).map_while(Result::ok) {
            let time_ms = view.store_timestamp;
            if offset >= self.position && self.until_ms.is_some_and(|until_ms| time_ms > until_ms) {
                self.stopped_at = Some(offset);
                let bytes = bytes.slice(..(offset - from) as usize);
                return Part::Records { from: *from, bytes, next: offset };
            }
            if view.topic == topic::STATE
                && view.sys_flag.transaction() == TransactionType::Prepared
            {
                // The broker reports an unreadable record when it starts.
                let changes = change::decode(view.body).unwrap_or_default();
                for change in changes.iter().filter(|change| affects_objects(change)) {
                    self.state.apply(&Record::new(change, offset, time_ms));
                }
            }
            self.last_record_ms = Some(time_ms);
            offset += record.len() as u64;
        }
        part
    }

    /// Returns the directory that the restored log records.
    pub(super) fn directory(&self) -> Option<&str> {
        self.state.tier.directory.as_deref()
    }

    /// Returns the indexes and packs of the released segments. A local segment can be packed again.
    pub(super) fn needed_objects(&self) -> Vec<String> {
        let mut state = self.state.clone();
        state.tier.segments.retain(|base, _| Some(*base) < self.state.log_start);
        needed_objects(&state)
    }
}

fn affects_objects(change: &Change) -> bool {
    use Change::{Release, TierAdd, TierDirectory, TierDrop};
    matches!(change, TierAdd(_) | TierDrop { .. } | TierDirectory { .. } | Release { .. })
}
