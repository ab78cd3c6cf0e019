//! The description of one fault to inject.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use workloads::monitor::Device;
use workloads::scenario::NemesisKind;

use crate::target::Target;

/// One fault to inject. Each kind of fault uses only some of the parameters; the others are zero
/// and are not serialized.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Strike {
    /// The injection time, relative to the start of the fault phase.
    #[serde(rename = "at_ms", with = "ms")]
    pub at: Duration,
    /// The kind of fault.
    pub kind: NemesisKind,
    /// The name of the target node.
    pub node: String,
    /// Whether the fault instead targets the current leader of that node's replica group.
    #[serde(default, skip_serializing_if = "is_false")]
    pub at_leader: bool,
    /// The time until the fault is undone, if it is reversible.
    #[serde(rename = "lasts_ms", with = "ms")]
    pub lasts: Duration,
    /// If not 0, the fault hits the same node again this long after its next startup, in ms.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub again_ms: u64,
    /// The size of a wall clock jump, in ms.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub by_ms: i64,
    /// The clock drift, in parts per million.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub drift_ppm: i64,
    /// The number of disk operations that fail, or of pages that are misdirected.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub count: u64,
    /// The number of disk operations before the crash, or before the second crash.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub operations: u64,
    /// The factor by which the disk slows down. 0 stalls the disk completely.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub slower: u64,
    /// The percentage of operations that fail.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub percent: u64,
    /// The added or minimum delay, in ms.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delay_ms: u64,
    /// The bandwidth of a link in bytes per second, the size of a slow reader's reads, or the minimum
    /// capacity to which a nearly full disk shrinks.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub bytes: u64,
    /// Selects one of the candidates, such as disk locations, that exist when the fault is
    /// injected.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub place: u64,
    /// The disk state that triggers the fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub danger: Option<Danger>,
    /// The failing device. The default is a hung disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<Device>,
    /// A path fragment that selects the affected files.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub files: String,
    /// The direction of a one-way partition. If true, the node cannot send; if false, it cannot
    /// receive.
    #[serde(default, skip_serializing_if = "is_false")]
    pub outwards: bool,
    /// Whether the page is evicted from the page cache immediately, so that the next read comes
    /// from the device.
    #[serde(default, skip_serializing_if = "is_false")]
    pub uncached: bool,
    /// Whether the other brokers of the group also restart, or have the same fault.
    #[serde(default, skip_serializing_if = "is_false")]
    pub whole_group: bool,
    /// The `sometimes!` probe that triggers the fault.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub probe: String,
    /// If not 0, this `at_probe` fault branches the run: the history is unchanged up to the probe,
    /// where this value reseeds the random streams. The probe is counted from the start of the
    /// fault phase.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub branch: u64,
    /// The name of the task that starts late.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub task: String,
    /// An operator's mistake in the files of earlier versions, which is read as a `kind`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mistake: Option<Mistake>,
    /// Whether all faults end after this `at_probe` fault, so that no later restart repairs its effect.
    #[serde(default, skip_serializing_if = "is_false")]
    pub heals: bool,
    /// The target that the fault had in the recorded run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Target>,
    /// The fault's position in the plan, which the runner sets in order to record the target.
    #[serde(skip)]
    pub index: Option<usize>,
    /// All parameters encoded in one number, as in file format 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    amount: Option<i64>,
}

/// The kind of an operator's mistake in the files of earlier versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Mistake {
    /// The keys of the configuration file.
    Settings,
    /// The stores of the run.
    Stores,
    /// The methods of the admin client that change a cluster.
    Commands,
    /// The links, ports, disks, clocks and bucket permissions.
    Devices,
    /// The settings and the steps of a restore, which ends the run.
    Restore,
}

/// A disk state in which a crash is especially likely to expose a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Danger {
    /// A file is fsynced, but its directory entry is not durable yet.
    Unnamed,
    /// A metadata table has just been renamed over its previous version.
    TableReplaced,
    /// A checkpoint is being written.
    Checkpoint,
    /// A CommitLog file has just been created.
    NewLogFile,
}

impl Strike {
    /// Creates a fault whose parameters are all zero.
    pub fn new(at: Duration, kind: NemesisKind, node: String, lasts: Duration) -> Self {
        Self {
            at,
            kind,
            node,
            at_leader: false,
            lasts,
            again_ms: 0,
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
            device: None,
            files: String::new(),
            outwards: false,
            uncached: false,
            whole_group: false,
            probe: String::new(),
            branch: 0,
            task: String::new(),
            mistake: None,
            heals: false,
            target: None,
            index: None,
            amount: None,
        }
    }

    /// Returns the path of the file that the fault hit in the recorded run.
    pub fn recorded_file(&self) -> Option<&str> {
        self.target.as_ref()?.file.as_deref()
    }

    /// Sets the fault's parameters by decoding them from one number. Files of format 1 use this
    /// encoding. The generator also uses it, so that existing seeds keep producing the same runs.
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
        strike.kind = match strike.mistake.take() {
            Some(Mistake::Settings) => NemesisKind::WrongSettings,
            Some(Mistake::Stores) => NemesisKind::WrongStore,
            Some(Mistake::Commands) => NemesisKind::MisusedCommands,
            Some(Mistake::Devices) => NemesisKind::StalledDisk,
            Some(Mistake::Restore) | None => strike.kind,
        };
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

/// Serializes a duration as a whole number of milliseconds.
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
    fn format_1_amounts_are_decoded() {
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
    fn a_target_round_trips_through_toml() {
        let target = "target = { file = 'store/a', damage = { kind = 'zero_sector', offset = 3 } }";
        let fault = read("lose_files", 7, target);
        assert_eq!(fault.recorded_file(), Some("store/a"));
        assert_eq!(toml::from_str::<Strike>(&toml::to_string(&fault).unwrap()).unwrap(), fault);
    }

    #[test]
    fn a_mistake_of_an_earlier_file_becomes_a_kind() {
        let strike = read("stop", 7, "mistake = \"stores\"");
        assert_eq!((strike.kind, strike.mistake), (NemesisKind::WrongStore, None));
    }

    #[test]
    fn parameters_are_serialized_by_name() {
        let cut = read("one_way", 7, "outwards = true");
        let text = toml::to_string(&cut).expect("a fault is serializable");
        assert!(text.contains("outwards = true") && !text.contains("amount"), "{text}");
        assert_eq!(toml::from_str::<Strike>(&text).expect("the output parses"), cut);
        assert!(toml::from_str::<Strike>(&format!("{text}bytess = 4\n")).is_err());
    }
}
