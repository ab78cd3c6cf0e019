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
#[expect(missing_docs, reason = "the table in `Kind::row` says what each one is")]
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
    EmptyFile,
    Unchecked,
    Foreign,
}

const RESTORE: &str = "restore the segment from a copy, or let a slave take over; a start cuts \
                       nothing that was durable";
const REBUILD_QUEUES: &str = "`hotfire store repair` removes the ConsumeQueue; the next start of \
                              hotfire fills it again from the CommitLog";
const REBUILD_INDEX: &str = "`hotfire store repair` removes the index; the next start of hotfire \
                             builds it again from the CommitLog";
const NEXT_START: &str = "nothing to do: the next start deals with it";

impl Kind {
    /// Returns the kind's machine-readable name, its description and its remedy.
    fn row(self) -> [&'static str; 3] {
        match self {
            Self::Unread => ["unread", "what the disk refuses to read", "check the disk"],
            Self::LogMissing => ["log-missing", "a CommitLog segment is missing", RESTORE],
            Self::LogRecord => ["log-record", "no record where one should stand", RESTORE],
            Self::LogPosition => ["log-position", "a record says it stands elsewhere", RESTORE],
            Self::LogCrc => ["log-crc", "a body without the checksum it was stored with", RESTORE],
            Self::LogProperties => [
                "log-properties",
                "zero bytes in properties, as a tear leaves them",
                "compare with a copy; the checksum covers the body alone",
            ],
            Self::LogShort => {
                ["log-short", "the CommitLog ends before what the checkpoint vouches for", RESTORE]
            }
            Self::LogTail => [
                "log-tail",
                "behind the last whole record something was left by an unclean end",
                "nothing to do: the next start ends the log there and zeroes what is behind",
            ],
            Self::LogResidue => [
                "log-residue",
                "bytes behind the end of the CommitLog",
                "the next start of hotfire zeroes them; RocketMQ may read them as messages again",
            ],
            Self::LogBehind => [
                "log-behind",
                "the CommitLog goes on behind what the checkpoint vouches for",
                NEXT_START,
            ],
            Self::LogLength => [
                "log-length",
                "CommitLog segments of different lengths",
                "hotfire reads them; RocketMQ refuses to start with them",
            ],
            Self::LogTime => [
                "log-time",
                "a store time before that of the record before",
                "the machine's clock stepped back, or old records came back to life; searches by \
                 time are inexact there",
            ],
            Self::PlaceGap => [
                "place-gap",
                "places of a queue that no record in the CommitLog has",
                "messages are missing between the two: look for damage in the CommitLog",
            ],
            Self::PlaceTwice => [
                "place-twice",
                "a place of a queue that two records have",
                "only one of them can be consumed; `hotfire store dump` shows both",
            ],
            Self::QueueMissing => {
                ["queue-missing", "records without their ConsumeQueue entry", REBUILD_QUEUES]
            }
            Self::QueueEntry => {
                ["queue-entry", "a ConsumeQueue entry that is not its record's", REBUILD_QUEUES]
            }
            Self::QueueTags => [
                "queue-tags",
                "a tags code that is not the record's",
                "filters and delays go wrong for it; `hotfire store repair` rebuilds the queue",
            ],
            Self::QueueDangling => {
                ["queue-dangling", "a ConsumeQueue entry without a record", REBUILD_QUEUES]
            }
            Self::QueueFile => {
                ["queue-file", "a ConsumeQueue file that does not fit the others", REBUILD_QUEUES]
            }
            Self::IndexFile => {
                ["index-file", "an IndexFile that does not fit the others", REBUILD_INDEX]
            }
            Self::IndexHeader => {
                ["index-header", "an IndexFile's header contradicts its entries", REBUILD_INDEX]
            }
            Self::IndexChain => ["index-chain", "a broken chain in an IndexFile", REBUILD_INDEX],
            Self::IndexEntry => {
                ["index-entry", "an index entry whose record has no such key", REBUILD_INDEX]
            }
            Self::IndexMissing => {
                ["index-missing", "keys that the index does not have", REBUILD_INDEX]
            }
            Self::IndexLayout => [
                "index-layout",
                "an IndexFile whose number of slots is unknown; it was not checked",
                "give --index-slots N, the broker's maxHashSlotNum",
            ],
            Self::CheckpointVoid => [
                "checkpoint-void",
                "a checkpoint whose mark does not hold",
                "another broker ran in between, or it is damaged; the next start reads the whole \
                 CommitLog. `hotfire store repair` drops the mark",
            ],
            Self::CheckpointAhead => [
                "checkpoint-ahead",
                "a checkpoint that is ahead of the CommitLog",
                "look for a lost segment; RocketMQ would recover from too late a place",
            ],
            Self::CheckpointAbsent => [
                "checkpoint-absent",
                "no checkpoint vouches for anything",
                "nothing to do: the next start reads the whole CommitLog",
            ],
            Self::Unclean => [
                "unclean",
                "the store was not shut down cleanly",
                "nothing to do: the next start recovers",
            ],
            Self::ConfigText => [
                "config-text",
                "a configuration file that is no JSON",
                "`hotfire store repair` restores it from .bak, if that one reads",
            ],
            Self::ConfigMissing => [
                "config-missing",
                "a configuration file of which only the .bak is there",
                "`hotfire store repair` restores it",
            ],
            Self::EmptyFile => [
                "empty-file",
                "a file without bytes, the rest of a creation that was cut short",
                "nothing to do for hotfire; RocketMQ refuses to start with it: `hotfire store \
                 repair` removes it",
            ],
            Self::Unchecked => ["unchecked", "files that are not checked here", "nothing to do"],
            Self::Foreign => [
                "foreign",
                "files that do not belong to a store",
                "move them away if they are not yours; RocketMQ refuses to start with some",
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
