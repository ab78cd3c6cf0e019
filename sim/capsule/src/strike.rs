//! A fault on paper.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use workloads::scenario::NemesisKind;

/// One fault that is going to strike. Of the parameters a kind uses those that say so; the others
/// are zero, and are not written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Strike {
    /// When, from the start of the fault phase.
    #[serde(rename = "at_ms", with = "ms")]
    pub at: Duration,
    /// What.
    pub kind: NemesisKind,
    /// Whom: the name of a node.
    pub node: String,
    /// Whether it hits whoever leads that node's broker name at that moment instead.
    #[serde(default, skip_serializing_if = "is_false")]
    pub at_leader: bool,
    /// How long until it is undone, for what can be.
    #[serde(rename = "lasts_ms", with = "ms")]
    pub lasts: Duration,
    /// By how much the wall clock jumps, in ms.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub by_ms: i64,
    /// By how much the clock runs fast, in millionths.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub drift_ppm: i64,
    /// How many operations of the disk fail, or pages go astray.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub count: u64,
    /// How many operations of the disk pass before it strikes, or strikes again.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub operations: u64,
    /// How many times slower the disk is; 0 is one that does not answer at all.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub slower: u64,
    /// How many of a hundred go wrong.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub percent: u64,
    /// How much later everything arrives, or at least arrives, in ms.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delay_ms: u64,
    /// Bytes a second that a way carries, or that a reader takes at a time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub bytes: u64,
    /// Where on the disk: a number that picks one of the places there are when it strikes.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub place: u64,
    /// Which state of the disk it waits for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub danger: Option<Danger>,
    /// A part of the paths of the files that it is about.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub files: String,
    /// Whether it is the node that is not heard; otherwise it does not hear.
    #[serde(default, skip_serializing_if = "is_false")]
    pub outwards: bool,
    /// Whether the kernel forgets the page at once, so that the next read sees the device.
    #[serde(default, skip_serializing_if = "is_false")]
    pub uncached: bool,
    /// Whether the other brokers of the group also restart.
    #[serde(default, skip_serializing_if = "is_false")]
    pub whole_group: bool,
    /// The `sometimes!` probe that triggers the fault.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub probe: String,
    /// All parameters in one number, as files of format 1 have them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    amount: Option<i64>,
}

/// A state of a disk in which a crash finds more than in others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Danger {
    /// A file is synced, and its name is not durable yet.
    Unnamed,
    /// A table has just taken the place of its last version.
    TableReplaced,
    /// A checkpoint is being written.
    Checkpoint,
    /// A file of the log was made.
    NewLogFile,
}

impl Strike {
    /// A fault whose parameters are all zero.
    pub fn new(at: Duration, kind: NemesisKind, node: String, lasts: Duration) -> Self {
        Self {
            at,
            kind,
            node,
            at_leader: false,
            lasts,
            by_ms: 0,
            drift_ppm: 0,
            count: 0,
            operations: 0,
            slower: 0,
            percent: 0,
            delay_ms: 0,
            bytes: 0,
            place: 0,
            danger: None,
            files: String::new(),
            outwards: false,
            uncached: false,
            whole_group: false,
            probe: String::new(),
            amount: None,
        }
    }

    /// The same with its parameters taken out of one number: so files of format 1 have them, and so
    /// they are drawn, that a seed means the run that it always meant.
    #[must_use]
    pub fn with_amount(mut self, amount: i64) -> Self {
        let number = amount.unsigned_abs();
        let one_of = |number: u64, of: [u64; 3]| of[(number % 3) as usize];
        match self.kind {
            NemesisKind::ClockJump | NemesisKind::ClockSkew | NemesisKind::ReplaceMachine => {
                self.by_ms = amount;
            }
            NemesisKind::ClockDrift => self.drift_ppm = amount,
            NemesisKind::SyncError | NemesisKind::RemoveError => self.count = number,
            NemesisKind::MisdirectedWrite => {
                self.uncached = number.is_multiple_of(2);
                self.count = 1 + number / 2 % 3;
            }
            NemesisKind::KillInRecovery
            | NemesisKind::PowerFailInRecovery
            | NemesisKind::PowerFailAmid => self.operations = number,
            NemesisKind::SlowDisk if number.is_multiple_of(2) => self.slower = 0,
            NemesisKind::SlowDisk | NemesisKind::SlowStart => self.slower = number,
            NemesisKind::WritebackError | NemesisKind::ReadError | NemesisKind::WriteError => {
                self.percent = one_of(number, [2, 20, 90]);
            }
            NemesisKind::Loss => self.percent = one_of(number, [2, 5, 20]),
            NemesisKind::Refuse | NemesisKind::AcceptError => {
                self.percent = one_of(number, [30, 70, 100]);
            }
            NemesisKind::Clog => self.delay_ms = one_of(number, [200, 2_000, 20_000]),
            NemesisKind::Latency => self.delay_ms = one_of(number, [1, 5, 20]),
            NemesisKind::Bandwidth => self.bytes = one_of(number, [5_000, 20_000, 200_000]),
            NemesisKind::SlowReader => {
                self.bytes = one_of(number, [64, 512, 4_096]);
                self.delay_ms = one_of(number / 3, [1, 10, 50]);
            }
            NemesisKind::BitRot | NemesisKind::BadSector => self.place = number,
            NemesisKind::OneWay => self.outwards = self.at.as_millis().is_multiple_of(2),
            _ => {}
        }
        self
    }
}

impl Serialize for Strike {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Strike::serialize(self, to)
    }
}

impl<'de> Deserialize<'de> for Strike {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut strike = Strike::deserialize(from)?;
        Ok(match strike.amount.take() {
            Some(amount) => strike.with_amount(amount),
            None => strike,
        })
    }
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}

fn is_false(value: &bool) -> bool {
    !value
}

/// Durations of whole milliseconds, written as numbers.
mod ms {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(value: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(value.as_millis() as u64)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        u64::deserialize(from).map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(kind: &str, at_ms: u64, rest: &str) -> Strike {
        let head = format!("at_ms = {at_ms}\nkind = \"{kind}\"\nnode = \"n\"\nlasts_ms = 5\n");
        toml::from_str(&(head + rest)).unwrap_or_else(|error| panic!("{kind}: {error}"))
    }

    #[test]
    fn a_file_of_format_1_means_what_it_meant() {
        let jump = read("clock_jump", 7, "amount = -9");
        assert_eq!((jump.by_ms, jump.amount), (-9, None));
        assert_eq!(read("slow_disk", 7, "amount = 8").slower, 0);
        assert_eq!(read("slow_disk", 7, "amount = 9").slower, 9);
        assert!(read("one_way", 8, "amount = 0").outwards);
        assert!(!read("one_way", 7, "amount = 0").outwards);
        let slow = read("slow_reader", 7, "amount = 4");
        assert_eq!((slow.bytes, slow.delay_ms), (512, 10));
    }

    #[test]
    fn parameters_have_names_in_files_and_no_parity() {
        let cut = read("one_way", 7, "outwards = true");
        let text = toml::to_string(&cut).expect("it is plain data");
        assert!(text.contains("outwards = true") && !text.contains("amount"), "{text}");
        assert_eq!(toml::from_str::<Strike>(&text).expect("its own text"), cut);
        assert!(toml::from_str::<Strike>(&format!("{text}bytess = 4\n")).is_err());
    }
}
