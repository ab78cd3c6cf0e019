//! The rules that determine whether a member is complete and which terms its process may lead, as
//! pure functions. The caller persists the [`PersistentState`] that they change.
//!
//! *Invariant:* a term is led only by the process whose report won the election, and only once.

use crate::counters::Counters;
use crate::decision::{Decision, Report};
use crate::raft_storage::PersistentState;
use crate::startup::{ElectionRecord, Verdict};

impl PersistentState {
    /// Returns the fields that show whether the last run may have lost acknowledged messages.
    pub fn evidence(&self) -> ElectionRecord {
        ElectionRecord {
            is_complete: self.is_complete,
            is_closed: self.is_closed,
            boot_id: self.boot_id.clone(),
        }
    }
}

/// Updates the state at startup. The member becomes incomplete if it may have lost acknowledged
/// messages, and never leads a term that an earlier process knew.
pub(crate) fn record_startup(
    persistent: &mut PersistentState,
    verdict: Verdict,
    boot_id: Option<String>,
) {
    persistent.is_complete &= verdict.may_lack_acknowledged.is_none();
    (persistent.is_closed, persistent.boot_id) = (false, boot_id);
    persistent.led = persistent.led.max(persistent.decision.term);
}

/// The election state of one process of a member. A restart discards it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Process {
    /// The id of the member.
    member: u64,
    /// See [`Report::process`].
    id: u64,
    /// The latest term that an earlier process of this member may have led. This process declines
    /// all terms up to and including it.
    declined_through: u64,
    /// The last term that this process saw without a leader, and therefore reported for.
    pub(crate) reported: u64,
    /// See [`Report::is_unverified`].
    pub(crate) is_unverified: bool,
    /// See [`Report::startup`].
    pub(crate) startup: Option<Counters>,
}

impl Process {
    /// Creates the state of a process that has just loaded `persistent`.
    pub(crate) fn new(member: u64, id: u64, persistent: &PersistentState) -> Self {
        let declined_through = persistent.decision.term;
        let startup = (!persistent.is_new).then(|| persistent.counters(id));
        Self { member, id, declined_through, reported: 0, is_unverified: true, startup }
    }

    /// Returns a report without the fields that describe the broker and the Raft node.
    pub(crate) fn report(&self, persistent: &PersistentState) -> Report {
        let Decision { term, leader, .. } = persistent.decision;
        Report {
            term,
            declines: leader == Some(self.member) && term <= self.declined_through,
            is_complete: persistent.is_complete,
            process: self.id,
            is_unverified: self.is_unverified,
            startup: self.startup,
            is_restored: persistent.backup.is_some(),
            ..Report::default()
        }
    }

    /// Declines all terms up to and including `term`.
    pub(crate) fn decline_through(&mut self, persistent: &mut PersistentState, term: u64) {
        persistent.led = persistent.led.max(term);
        self.declined_through = self.declined_through.max(term);
    }

    /// Declines the current term if this member was elected on the report of another process. That
    /// process may have had a longer log, and may already have written the term's epoch. Returns
    /// true if the term was declined.
    pub(crate) fn decline_unless_reported(&mut self, persistent: &mut PersistentState) -> bool {
        let Decision { term, leader, process, .. } = persistent.decision;
        let has_reported = match process {
            // An older version made the decision.
            0 => self.reported == term,
            process => process == self.id,
        };
        let declines = leader == Some(self.member) && !has_reported;
        if leader.is_none() {
            self.reported = term;
        } else if declines {
            self.decline_through(persistent, term);
        }
        declines
    }

    /// Starts to lead the current term, and returns that term. Returns `None` if this member is not
    /// elected, or has already led or declined the term.
    pub(crate) fn begin_leading(
        &mut self,
        persistent: &mut PersistentState,
        wall_ms: u64,
    ) -> Option<u64> {
        let Decision { term, leader, .. } = persistent.decision;
        if leader != Some(self.member) || term <= persistent.led {
            return None;
        }
        persistent.led = term;
        self.mark_complete(persistent, wall_ms);
        Some(term)
    }

    /// Records that this member has every acknowledged message.
    pub(crate) fn mark_complete(&mut self, persistent: &mut PersistentState, wall_ms: u64) {
        if self.is_unverified {
            // The clock lets a replaced disk pass the counter that an absent peer remembers.
            persistent.starts = wall_ms.max(persistent.starts + 1);
        }
        (persistent.is_complete, self.is_unverified, self.startup) = (true, false, None);
    }
}
