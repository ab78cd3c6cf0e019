//! Passes the changes that a leader has encoded to its own applier, which then need not decode them.
//!
//! *Invariant:* the applier receives the changes only for an equal record body, so a role change or
//! a truncation cannot make it apply anything that differs from its log.

use std::collections::VecDeque;

use state::Change;

/// The maximum total length of the bodies. The applier decodes the records beyond this limit.
const LEN_MAX: usize = 1 << 20;

/// The contents of the leader's unapplied records, in log order.
#[derive(Default)]
pub(crate) struct AppendedChanges {
    records: VecDeque<Appended>,
    /// The total length of the bodies.
    len: usize,
}

struct Appended {
    end: u64,
    body: Vec<u8>,
    changes: Vec<Change>,
}

impl AppendedChanges {
    /// Keeps the `changes` of the record with this `body` that ends at `end`.
    pub(crate) fn push(&mut self, end: u64, body: Vec<u8>, changes: Vec<Change>) {
        // Other changes are rare, and some have fields that their encoding omits.
        let is_exact = |change: &Change| matches!(change, Change::Pop(_) | Change::Commit(_));
        if self.len + body.len() <= LEN_MAX && changes.iter().all(is_exact) {
            self.len += body.len();
            self.records.push_back(Appended { end, body, changes });
        }
    }

    /// Returns the changes of the record with this `body` that ends at `end`, if they were kept.
    pub(super) fn take(&mut self, end: u64, body: &[u8]) -> Option<Vec<Change>> {
        while let Some(record) = self.records.pop_front_if(|record| record.end <= end) {
            self.len -= record.body.len();
            if record.body == body {
                runtime::sometimes!("broker: a leader applied a record without decoding it");
                runtime::sim_assert!(
                    state::change::decode(body).as_ref() == Ok(&record.changes),
                    "the record of {:?} decodes to other changes",
                    record.changes
                );
                return Some(record.changes);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use state::GroupOffset;

    use super::*;

    #[test]
    fn changes_are_returned_only_for_their_own_body_and_within_the_limit() {
        let commit = |offset| vec![Change::Commit(GroupOffset::new("T", "g", 0, offset))];
        let mut appended = AppendedChanges::default();
        appended.push(10, b"truncated".into(), commit(1));
        appended.push(20, b"kept".into(), commit(2));
        appended.push(30, vec![0; LEN_MAX], commit(3));
        assert_eq!(appended.take(10, b"from the next leader"), None);
        assert_eq!(appended.take(20, b"kept"), Some(commit(2)));
        assert_eq!(appended.len, 0);
    }
}
