//! The two sites of a replica group, and the operations that have moved the group between them.

/// A replica group with a standby, and its operations. All times are in ms of true time.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Sites {
    /// The broker name.
    pub broker: String,
    /// The nodes of the second site, which begins as the standby.
    pub second: Vec<String>,
    /// The start and the end of each planned switch.
    pub switches: Vec<(u64, u64)>,
    /// When the first takeover began.
    pub takeover_ms: Option<u64>,
    /// The time of the last replicated record, as the takeover has reported it, or 0 if it was unknown.
    pub reported_ms: u64,
    /// The sends at the active site during an outage of the standby.
    pub probes: Vec<StandbyProbe>,
}

/// A send at the active site while only the standby or its link had a fault.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StandbyProbe {
    /// The fault of the standby.
    pub fault: &'static str,
    /// The duration of the send in ms, or its error.
    pub result: Result<u64, String>,
}

impl StandbyProbe {
    /// Creates the probe.
    pub fn new(fault: &'static str, result: Result<u64, String>) -> Self {
        Self { fault, result }
    }
}

impl Sites {
    /// Returns true if the copies on `nodes` can have been a quorum at `at_ms`. The first site has three
    /// voters, and a takeover begins with one.
    pub(crate) fn may_be_quorum<'a>(
        &self,
        nodes: impl Iterator<Item = &'a String>,
        at_ms: u64,
    ) -> bool {
        let has_switched = self.switches.iter().any(|(began_ms, _)| *began_ms <= at_ms);
        let has_taken_over = self.takeover_ms.is_some_and(|began_ms| began_ms <= at_ms);
        let voters =
            nodes.filter(|node| has_switched || has_taken_over || !self.second.contains(node));
        let may_be_alone = has_taken_over || has_switched && self.second.len() == 1;
        voters.count() >= if may_be_alone { 1 } else { 2 }
    }
}
