//! Tracks the commit and rollback requests for half messages, and their acknowledgements.

use std::collections::BTreeMap;

use crate::history::{Event, What};
use crate::identity::Identity;

/// The start or the acknowledgement of a commit or rollback.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decision {
    /// The index of the event in the history.
    pub(super) event: usize,
    /// The time of the event in ms of true time.
    pub(super) at_ms: u64,
    /// True for a commit, false for a rollback.
    pub(super) commits: bool,
}

/// All commits and rollbacks of a run, by half message.
#[derive(Debug, Default)]
pub(super) struct Decisions {
    /// The requests that clients started to send.
    pub(super) begun: BTreeMap<Identity, Vec<Decision>>,
    /// The requests that a broker acknowledged as resolving the transaction.
    pub(super) standing: BTreeMap<Identity, Vec<Decision>>,
}

impl Decisions {
    /// Records `event` if it starts or acknowledges a commit or rollback.
    pub(super) fn note(&mut self, event: &Event) {
        let (id, commits, is_answer) = match &event.what {
            What::Deciding { id, commits } => (id, *commits, false),
            What::Decided { id, commits, is_first: true } => (id, *commits, true),
            _ => return,
        };
        let decision = Decision { event: event.index, at_ms: event.at_ms, commits };
        let all = if is_answer { &mut self.standing } else { &mut self.begun };
        all.entry(*id).or_default().push(decision);
    }

    /// Returns when the first commit (or rollback, if `commits` is false) of `id` started, in ms of
    /// true time.
    pub(super) fn begun_ms(&self, id: Identity, commits: bool) -> Option<u64> {
        let begun = self.begun.get(&id)?;
        begun.iter().find(|decision| decision.commits == commits).map(|decision| decision.at_ms)
    }
}
