//! The faults, their rates and the speed of one run.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use md5::{Digest, Md5};
use serde::Serialize;

/// A kind of injected fault. If several kinds select a message, the first kind applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum FaultKind {
    /// Stores the message twice.
    Duplicate,
    /// Stores the message, and responds with SYSTEM_ERROR.
    UnknownOutcome,
    /// Stores the message, and does not respond.
    LostResponse,
    /// Stores the message, and responds with FLUSH_DISK_TIMEOUT.
    WeakAck,
    /// Drops the producer's first commit or rollback.
    LostCommit,
    /// Checks the transaction before it acknowledges the half message.
    EarlyCheck,
    /// Drops the first POP acknowledgement.
    LostAck,
    /// Lists a phantom consumer for a second, and drops oneway commits meanwhile.
    Rebalance,
    /// Requests that the leader is stopped.
    Failover,
    /// Rejects the send and the client's own retries, without storing the message.
    RejectedSend,
}

/// The rotations from which a seed selects its kinds. Any 20 consecutive seeds combine each fault of
/// sends with each occasional fault. `WeakAck` is absent, because it fails only the tests that check
/// the send status.
const SEND_KINDS: [FaultKind; 4] = [
    FaultKind::UnknownOutcome,
    FaultKind::Duplicate,
    FaultKind::LostResponse,
    FaultKind::RejectedSend,
];
const TRANSACTION_KINDS: [FaultKind; 2] = [FaultKind::LostCommit, FaultKind::EarlyCheck];
const OCCASIONAL_KINDS: [Option<FaultKind>; 5] =
    [Some(FaultKind::Failover), None, Some(FaultKind::LostAck), None, Some(FaultKind::Rebalance)];

/// Returns the item for `seed`, so that consecutive seeds get consecutive items.
pub(super) fn rotate<T: Copy>(items: &[T], seed: u64) -> Option<T> {
    seed.checked_rem(items.len() as u64).map(|index| items[index as usize])
}

impl FaultKind {
    /// All kinds, in order of precedence.
    pub const ALL: &[FaultKind] = &[
        Self::Duplicate,
        Self::UnknownOutcome,
        Self::LostResponse,
        Self::WeakAck,
        Self::LostCommit,
        Self::EarlyCheck,
        Self::LostAck,
        Self::Rebalance,
        Self::Failover,
        Self::RejectedSend,
    ];

    /// Returns the name on the command line and in the report.
    pub fn name(self) -> &'static str {
        match self {
            Self::Duplicate => "duplicate",
            Self::UnknownOutcome => "unknown-outcome",
            Self::LostResponse => "lost-response",
            Self::WeakAck => "weak-ack",
            Self::LostCommit => "lost-commit",
            Self::EarlyCheck => "early-check",
            Self::LostAck => "lost-ack",
            Self::Rebalance => "rebalance",
            Self::Failover => "failover",
            Self::RejectedSend => "rejected-send",
        }
    }

    pub(super) fn default_percent(self) -> u8 {
        if matches!(self, Self::Rebalance | Self::Failover) { 10 } else { 30 }
    }

    /// Hashes the arguments, with the same result on every platform.
    pub(super) fn draw(self, seed: u64, number: u64) -> u32 {
        let digest = Md5::digest(format!("{seed} {self} {number}"));
        u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.pad(self.name())
    }
}

/// The reason why a plan is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PlanError {
    /// No fault has this name.
    #[error("unknown fault {0:?}; use none, or a list of {names}", names = kind_names())]
    UnknownKind(String),
    /// A list contains this kind twice.
    #[error("the fault {0} is listed twice")]
    RepeatedKind(FaultKind),
    /// The rate is not a percentage.
    #[error("invalid rate {0:?}; use a whole number from 0 to 100")]
    Rate(String),
    /// The speed is out of range.
    #[error("invalid speed {0}; use a whole number from 1 to {max}", max = Plan::SPEED_MAX)]
    Speed(u32),
}

fn kind_names() -> String {
    Vec::from_iter(FaultKind::ALL.iter().map(|kind| kind.name())).join(", ")
}

/// The enabled faults and their rates, written as `duplicate,lost-commit=100` or `none`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults(BTreeMap<FaultKind, u8>);

impl Faults {
    /// Selects a fault of sends, a fault of transactions, and for some seeds a third kind, with their
    /// default rates. The selection can change between versions.
    pub fn from_seed(seed: u64) -> Self {
        let kinds = [
            rotate(&SEND_KINDS, seed),
            rotate(&TRANSACTION_KINDS, seed),
            rotate(&OCCASIONAL_KINDS, seed).flatten(),
        ];
        Self(kinds.into_iter().flatten().map(|kind| (kind, kind.default_percent())).collect())
    }

    /// Returns true if `kind` has a rate above zero.
    pub fn contains(&self, kind: FaultKind) -> bool {
        self.0.get(&kind).is_some_and(|percent| *percent > 0)
    }

    /// Returns each kind with its rate in percent, in order of precedence.
    pub(super) fn rates(&self) -> impl Iterator<Item = (FaultKind, u8)> {
        self.0.iter().map(|(kind, percent)| (*kind, *percent))
    }
}

impl FromStr for Faults {
    type Err = PlanError;

    fn from_str(list: &str) -> Result<Self, PlanError> {
        let mut faults = Self::default();
        if list.trim() == "none" {
            return Ok(faults);
        }
        for entry in list.split(',') {
            let (kind, percent) = parse_entry(entry)?;
            if faults.0.insert(kind, percent).is_some() {
                return Err(PlanError::RepeatedKind(kind));
            }
        }
        Ok(faults)
    }
}

fn parse_entry(entry: &str) -> Result<(FaultKind, u8), PlanError> {
    let parts = entry.split_once('=');
    let name = parts.map_or(entry, |(name, _)| name).trim();
    let kind = FaultKind::ALL.iter().copied().find(|kind| kind.name() == name);
    let kind = kind.ok_or_else(|| PlanError::UnknownKind(name.to_owned()))?;
    let Some((_, rate)) = parts else { return Ok((kind, kind.default_percent())) };
    match rate.trim().parse::<u8>() {
        Ok(percent @ 0..=100) => Ok((kind, percent)),
        _ => Err(PlanError::Rate(rate.to_owned())),
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return out.pad("none");
        }
        let entries = self.rates().map(|(kind, percent)| {
            if percent == kind.default_percent() {
                kind.to_string()
            } else {
                format!("{kind}={percent}")
            }
        });
        out.pad(&Vec::from_iter(entries).join(","))
    }
}

/// The seed, the faults and the speed of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    seed: u64,
    faults: Faults,
    speed: u32,
}

impl Plan {
    /// The highest speed.
    pub const SPEED_MAX: u32 = 100_000;

    /// Creates a plan with the faults that `seed` selects, at normal speed.
    pub fn new(seed: u64) -> Self {
        Self { seed, faults: Faults::from_seed(seed), speed: 1 }
    }

    /// Replaces the faults.
    #[must_use]
    pub fn with_faults(self, faults: Faults) -> Self {
        Self { faults, ..self }
    }

    /// Divides delays, retry backoffs and the waits for transaction checks by `speed`.
    ///
    /// # Errors
    /// Returns an error if `speed` is 0 or above [`Plan::SPEED_MAX`].
    pub fn with_speed(self, speed: u32) -> Result<Self, PlanError> {
        if !(1..=Self::SPEED_MAX).contains(&speed) {
            return Err(PlanError::Speed(speed));
        }
        Ok(Self { speed, ..self })
    }

    /// Returns the seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the faults.
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Returns the divisor of waits.
    pub fn speed(&self) -> u32 {
        self.speed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_faults_parse_to_the_same_faults() {
        for list in ["none", "duplicate,lost-commit=100", "weak-ack=0,failover"] {
            assert_eq!(list.parse::<Faults>().unwrap().to_string(), list);
        }
        for kind in FaultKind::ALL {
            assert_eq!(serde_json::to_value(kind).unwrap(), kind.name());
            let is_default = (0..20).any(|seed| Faults::from_seed(seed).contains(*kind));
            assert_eq!(is_default, *kind != FaultKind::WeakAck, "{kind}");
        }
    }

    #[test]
    fn invalid_plans_are_rejected() {
        for (list, error) in [
            ("", PlanError::UnknownKind(String::new())),
            ("none,duplicate", PlanError::UnknownKind("none".into())),
            ("duplicate=101", PlanError::Rate("101".into())),
            ("lost-ack,lost-ack=1", PlanError::RepeatedKind(FaultKind::LostAck)),
        ] {
            assert_eq!(list.parse::<Faults>(), Err(error));
        }
        for speed in [0, Plan::SPEED_MAX + 1] {
            assert_eq!(Plan::new(1).with_speed(speed), Err(PlanError::Speed(speed)));
        }
    }
}
