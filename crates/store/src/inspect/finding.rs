//! The findings of a check: their kinds, severities and locations.

use std::collections::BTreeMap;

/// The maximum number of findings kept per kind. Further findings are only counted.
pub const FINDINGS_PER_KIND_MAX: usize = 20;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Informational. The next startup handles it, or no action is needed.
    Note,
    /// The store is in an unexpected state, but no message is lost or misplaced.
    Warning,
    /// The files are inconsistent, so messages are lost, corrupt or cannot be found.
    Error,
}

impl Severity {
    /// Returns the lowercase name of the severity.
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

/// The category of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "`Kind::row` describes each variant")]
pub enum Kind {
    Unread,
    LogMissing,
    LogRecord,
    LogPosition,
    LogCrc,
    LogProperties,
    LogShort,
    LogTail,
    LogResidue,
    LogBehind,
    LogLength,
    LogTime,
    PlaceGap,
    PlaceTwice,
    QueueMissing,
    QueueEntry,
    QueueTags,
    QueueDangling,
    QueueFile,
    IndexFile,
    IndexHeader,
    IndexChain,
    IndexEntry,
    IndexMissing,
    IndexLayout,
    CheckpointVoid,
    CheckpointAhead,
    CheckpointAbsent,
    Unclean,
    ConfigText,
    ConfigMissing,
    SnapshotFile,
    SnapshotLost,
    EmptyFile,
    Unchecked,
    Foreign,
}

const RESTORE: &str = "restore the segment from a backup, or promote a slave; startup never \
     truncates durable data. In a replica group, use an empty store if the others cannot repair it";
const REBUILD_QUEUES: &str = "`hotfire store repair` removes the ConsumeQueue, and hotfire \
     rebuilds it from the CommitLog at the next startup";
const REBUILD_INDEX: &str = "`hotfire store repair` removes the index, and hotfire rebuilds it \
     from the CommitLog at the next startup";
const NEXT_START: &str = "no action needed: the next startup handles it";

impl Kind {
    /// Returns the kind's machine-readable name, its description and its remedy.
    fn row(self) -> [&'static str; 3] {
        match self {
            Self::Unread => [
                "unread",
                "data that cannot be read from the disk",
                "check the disk; `hotfire store repair` rebuilds an unreadable ConsumeQueue or \
                 index, and the broker repairs or quarantines an unreadable CommitLog range",
            ],
            Self::LogMissing => ["log-missing", "a CommitLog segment is missing", RESTORE],
            Self::LogRecord => ["log-record", "invalid data where a record is expected", RESTORE],
            Self::LogPosition => ["log-position", "a record with the wrong offset field", RESTORE],
            Self::LogCrc => ["log-crc", "a body that does not match its checksum", RESTORE],
            Self::LogProperties => [
                "log-properties",
                "zero bytes in the properties, which indicate a torn write",
                "compare with a backup or replica; the checksum covers only the body",
            ],
            Self::LogShort => {
                ["log-short", "the CommitLog ends before the checkpointed offset", RESTORE]
            }
            Self::LogTail => [
                "log-tail",
                "an unclean shutdown left partial data after the last valid record",
                "no action needed: the next startup truncates the log there and zeroes the rest",
            ],
            Self::LogResidue => [
                "log-residue",
                "nonzero bytes after the end of the CommitLog",
                "hotfire zeroes them at the next startup; RocketMQ may read them as messages",
            ],
            Self::LogBehind => {
                ["log-behind", "the CommitLog extends beyond the checkpointed offset", NEXT_START]
            }
            Self::LogLength => [
                "log-length",
                "CommitLog segments of different lengths",
                "hotfire reads them; RocketMQ refuses to start with them",
            ],
            Self::LogTime => [
                "log-time",
                "a store time earlier than that of the previous record",
                "the clock stepped back, or stale records reappeared; searches by time are \
                 inexact in this range",
            ],
            Self::PlaceGap => [
                "place-gap",
                "queue offsets without a record in the CommitLog",
                "messages are missing between the two offsets; check the CommitLog for corruption",
            ],
            Self::PlaceTwice => [
                "place-twice",
                "two records with the same queue offset",
                "only one of them can be consumed; `hotfire store dump` shows both",
            ],
            Self::QueueMissing => {
                ["queue-missing", "records without their ConsumeQueue entry", REBUILD_QUEUES]
            }
            Self::QueueEntry => [
                "queue-entry",
                "a ConsumeQueue entry that does not match its record",
                REBUILD_QUEUES,
            ],
            Self::QueueTags => [
                "queue-tags",
                "a tags code that does not match its record",
                "the message may be filtered or delayed incorrectly; `hotfire store repair` \
                 rebuilds the queue",
            ],
            Self::QueueDangling => {
                ["queue-dangling", "a ConsumeQueue entry without a record", REBUILD_QUEUES]
            }
            Self::QueueFile => {
                ["queue-file", "a misaligned or noncontiguous ConsumeQueue file", REBUILD_QUEUES]
            }
            Self::IndexFile => {
                ["index-file", "an IndexFile inconsistent with the others", REBUILD_INDEX]
            }
            Self::IndexHeader => {
                ["index-header", "an IndexFile's header contradicts its entries", REBUILD_INDEX]
            }
            Self::IndexChain => ["index-chain", "a broken chain in an IndexFile", REBUILD_INDEX],
            Self::IndexEntry => {
                ["index-entry", "an index entry whose record has no such key", REBUILD_INDEX]
            }
            Self::IndexMissing => ["index-missing", "keys missing from the index", REBUILD_INDEX],
            Self::IndexLayout => [
                "index-layout",
                "an IndexFile whose number of slots is unknown; it was not checked",
                "pass --index-slots with the broker's maxHashSlotNum",
            ],
            Self::CheckpointVoid => [
                "checkpoint-void",
                "a checkpoint with an invalid hotfire mark",
                "another broker has run on the store, or the file is corrupt; the next startup \
                 reads the whole CommitLog. `hotfire store repair` removes the mark",
            ],
            Self::CheckpointAhead => [
                "checkpoint-ahead",
                "a checkpoint that is ahead of the CommitLog",
                "check for a lost segment; RocketMQ would start its recovery too late in the log",
            ],
            Self::CheckpointAbsent => [
                "checkpoint-absent",
                "the checkpoint file is missing",
                "no action needed: the next startup reads the whole CommitLog",
            ],
            Self::Unclean => [
                "unclean",
                "the store was not shut down cleanly",
                "no action needed: the next startup runs recovery",
            ],
            Self::ConfigText => [
                "config-text",
                "a configuration file with invalid JSON or a wrong checksum",
                "`hotfire store repair` restores it from its .bak, if that is valid",
            ],
            Self::SnapshotFile => [
                "snapshot-file",
                "a corrupt or missing file of the metadata snapshot",
                "check the disk; the next startup uses a copy or the other generation",
            ],
            Self::SnapshotLost => [
                "snapshot-lost",
                "a metadata snapshot without a valid generation",
                "a replica fetches the snapshot; for a single broker, run `hotfire store repair`",
            ],
            Self::ConfigMissing => [
                "config-missing",
                "a missing configuration file that has a .bak",
                "`hotfire store repair` restores it",
            ],
            Self::EmptyFile => [
                "empty-file",
                "an empty file left by a crash during its creation",
                "harmless for hotfire, but RocketMQ refuses to start with it; `hotfire store \
                 repair` removes it",
            ],
            Self::Unchecked => {
                ["unchecked", "files that this tool does not check", "no action needed"]
            }
            Self::Foreign => [
                "foreign",
                "files that do not belong to a store",
                "move them out of the store unless you need them there; some prevent RocketMQ \
                 from starting",
            ],
        }
    }

    /// Returns the machine-readable name.
    pub fn name(self) -> &'static str {
        self.row()[0]
    }

    /// Returns a short description.
    pub fn title(self) -> &'static str {
        self.row()[1]
    }

    /// Returns the suggested remedy.
    pub fn remedy(self) -> &'static str {
        self.row()[2]
    }
}

/// One problem or note reported by a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The severity of the finding.
    pub severity: Severity,
    /// The category of the finding.
    pub kind: Kind,
    /// The affected file or directory, relative to the store's root.
    pub file: String,
    /// The affected byte position in the file, if any.
    pub at: Option<u64>,
    /// A one-sentence description of the problem.
    pub what: String,
}

/// All findings of one kind and severity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// The total number of findings.
    pub count: u64,
    /// The first findings, at most [`FINDINGS_PER_KIND_MAX`].
    pub kept: Vec<Finding>,
}

/// All findings of a check, most severe first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    groups: BTreeMap<(std::cmp::Reverse<Severity>, Kind), Group>,
}

impl Findings {
    pub(super) fn add(&mut self, finding: Finding) {
        let key = (std::cmp::Reverse(finding.severity), finding.kind);
        let group = self.groups.entry(key).or_default();
        group.count += 1;
        if group.kept.len() < FINDINGS_PER_KIND_MAX {
            group.kept.push(finding);
        }
    }

    /// Returns the findings grouped by severity, most severe first, and then by kind.
    pub fn groups(&self) -> impl Iterator<Item = (Severity, Kind, &Group)> {
        self.groups.iter().map(|((severity, kind), group)| (severity.0, *kind, group))
    }

    /// Returns the number of findings with `severity`.
    pub fn count(&self, severity: Severity) -> u64 {
        let of = self.groups().filter(|(found, ..)| *found == severity);
        of.map(|(.., group)| group.count).sum()
    }

    /// Returns true if there is a finding with this severity and kind.
    pub fn has(&self, severity: Severity, kind: Kind) -> bool {
        self.groups.contains_key(&(std::cmp::Reverse(severity), kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_beyond_the_limit_are_only_counted() {
        let mut findings = Findings::default();
        for at in 0..50 {
            let (severity, kind) = (Severity::Error, Kind::LogCrc);
            let file = "commitlog/0".to_owned();
            findings.add(Finding { severity, kind, file, at: Some(at), what: String::new() });
        }
        assert_eq!(findings.count(Severity::Error), 50);
        assert_eq!(findings.count(Severity::Note), 0);
        let (_, _, group) = findings.groups().next().unwrap();
        assert_eq!(group.kept.len(), FINDINGS_PER_KIND_MAX);
    }
}
