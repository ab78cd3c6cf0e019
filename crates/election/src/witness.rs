//! Recognises a peer whose disk was rolled back to a snapshot.
//!
//! Such a disk keeps its file identities, so the member itself sees an ordinary restart. Each
//! member therefore remembers the progress of its peers, and compares it with their next startup.

use crate::counters::{Counters, Verdict, Witnessed};
use crate::decision::Report;
use crate::node::{Election, Output};
use crate::raft_storage::PersistentState;

impl Election {
    /// Returns true if `peer` had progressed beyond the counters of its `startup`, or had stored
    /// committed records beyond `log_end`.
    pub(crate) fn has_regressed(&self, peer: u64, startup: Counters, log_end: Option<u64>) -> bool {
        self.witnessed.get(&peer).is_some_and(|Witnessed { counters, commit_point }| {
            counters.process != startup.process
                && (startup.starts < counters.starts
                    || startup.raft_term < counters.raft_term
                    || startup.applied < counters.applied
                    || log_end.is_some_and(|end| end < *commit_point))
        })
    }

    /// Checks and remembers the progress in a peer's report. Returns a verdict if the peer needs one.
    pub(crate) fn witness(&mut self, peer: u64, report: &Report) -> Option<Verdict> {
        // An incomplete member already knows that its log may be shorter.
        let log_end = report.position.filter(|_| report.is_complete).map(|it| it.end);
        if report.startup.is_some_and(|it| self.has_regressed(peer, it, log_end)) {
            return Some(Verdict::Restored(report.process));
        }
        let Some(counters) = report.counters else {
            self.witnessed.remove(&peer);
            return None;
        };
        // The earlier process stays on record until the log can be compared as well.
        let end = report.position?.end;
        let known = self.witnessed.entry(peer).or_default();
        self.has_unsaved_starts |= known.counters.starts != counters.starts;
        let commit_point = known.commit_point.max(report.commit_point).min(end);
        *known = Witnessed { counters, commit_point };
        report.startup.map(|it| Verdict::Consistent(it.process))
    }

    /// Applies the verdict on this process in a peer's report.
    pub(crate) fn accept_verdict(&mut self, peer: u64, report: &Report) {
        let Some(Counters { process, .. }) = self.process.startup else { return };
        if report.verdict == Some(Verdict::Restored(process)) {
            tracing::warn!(
                peer,
                "a peer has seen a later state of this store, so the store was restored or has \
                 lost data; this member votes again once it has caught up"
            );
            self.discard_state();
        } else if report.verdict == Some(Verdict::Consistent(process)) || report.counters.is_none()
        {
            // An older version reports no counters and sends no verdict.
            self.checked_by.insert(peer);
        }
    }

    /// Returns the only leaders that the broker may follow, or `None` if it may follow any leader.
    /// A restarted member waits for the leader's verdict, because it may have forgotten a later term.
    pub fn permitted_leaders(&self) -> Option<Vec<u64>> {
        self.process.startup.map(|_| self.checked_by.iter().copied().collect())
    }

    /// Saves new start counters of the peers. The leader and the Raft leader save them only with
    /// their next write, because a slow write would delay their heartbeats.
    pub(crate) fn save_witnessed(&mut self) {
        let is_follower = !self.is_coordinator() && self.now.broker.leader_term.is_none();
        if self.has_unsaved_starts && is_follower && !self.is_new {
            let file = self.file(self.saved.clone());
            self.outputs.push(Output::TryPersist(file));
        }
    }

    /// Returns the contents of the election file for `state`.
    pub(crate) fn file(&mut self, state: PersistentState) -> PersistentState {
        self.has_unsaved_starts = false;
        PersistentState { witnessed: self.witnessed.clone(), ..state }
    }
}
