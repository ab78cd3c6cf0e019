//! Checks a store by reading the log once and comparing all other files with it.

use std::sync::atomic::{AtomicU64, Ordering};

use message::record::{Checksum, View};
use runtime::Disk;

use super::error::InspectError;
use super::finding::{Finding, Findings, Kind, Severity};
use super::index::Index;
use super::json;
use super::queues::{BrokenQueue, Queues};
use super::survey::Survey;
use super::trust::{Page, Trust};
use super::walk::{Bad, Cause, Step, Walk};
use crate::deleted::Deleted;

/// The options of a check.
#[derive(Clone, Copy, Debug, Default)]
pub struct CheckOptions {
    /// The number of slots in an IndexFile (RocketMQ's `maxHashSlotNum`), for files whose length
    /// does not imply it.
    pub index_slots: Option<u64>,
}

/// Statistics about the readable contents of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of CommitLog segments.
    pub log_files: u64,
    /// The offset of the first record.
    pub log_start: u64,
    /// The end offset of the last record.
    pub log_end: u64,
    /// The number of complete records, without state records.
    pub records: u64,
    /// The total length of the records in bytes.
    pub record_bytes: u64,
    /// The number of ConsumeQueues.
    pub queues: u64,
    /// The number of ConsumeQueue files.
    pub queue_files: u64,
    /// The number of queue entries whose record exists.
    pub queue_entries: u64,
    /// The number of filler entries and of queue entries whose record retention has deleted.
    pub queue_entries_gone: u64,
    /// The number of IndexFiles.
    pub index_files: u64,
    /// The number of index entries whose record exists.
    pub index_entries: u64,
    /// The number of index entries whose record retention has deleted.
    pub index_entries_gone: u64,
    /// The log offset that hotfire's checkpoint covers, if there is a valid checkpoint.
    pub durable_to: Option<u64>,
    /// The store times of the first and the last record, in ms.
    pub times: Option<[u64; 2]>,
}

/// The result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Statistics about the store's contents.
    pub summary: Summary,
    /// The problems and notes that the check found.
    pub findings: Findings,
    pub(super) broken_queues: Vec<BrokenQueue>,
    pub(super) is_log_unreadable: bool,
    pub(super) is_index_unreadable: bool,
}

impl Report {
    /// Returns true if no finding has error severity.
    pub fn is_sound(&self) -> bool {
        self.findings.count(Severity::Error) == 0
    }

    pub(super) fn add(
        &mut self,
        severity: Severity,
        kind: Kind,
        (file, at): (String, Option<u64>),
        what: impl Into<String>,
    ) {
        self.findings.add(Finding { severity, kind, file, at, what: what.into() });
    }
}

/// Checks a whole store without modifying it. `done` reports progress as the number of log bytes
/// read, out of [`Survey::log_bytes`].
///
/// # Errors
/// Returns an [`InspectError`] if the checkpoint cannot be read. Other read errors are reported
/// as findings.
pub async fn check(
    disk: &Disk,
    survey: &Survey,
    options: CheckOptions,
    done: &AtomicU64,
) -> Result<Report, InspectError> {
    let mut report = Report::default();
    // Read the checkpoint before the log, so that the log of a running store never appears shorter
    // than its checkpoint.
    let page = check_page(disk, survey, &mut report).await?;
    let trust = Trust { page, unclean: survey.unclean };
    check_names(survey, &mut report);
    check_configs(disk, survey, &mut report).await;
    let add = |severity, kind, path, cause| report.add(severity, kind, (path, None), cause);
    super::snapshot::check(disk, &survey.layout, add).await;
    let log_start = survey.log.first().map_or(0, |segment| segment.base);
    // A corrupt `deleted.json` has already been reported by `check_configs`.
    let deleted = Deleted::read(disk, &survey.layout.deleted()).await.unwrap_or_default();
    let mut pass = Pass {
        trust,
        queues: Queues::new(disk, survey, deleted, trust, log_start),
        index: Index::new(disk, &survey.indexes, options.index_slots, trust, log_start),
        walk: Walk::new(disk, &survey.log, log_start),
        last_ms: 0,
        report,
    };
    pass.report.summary.log_files = survey.log.len() as u64;
    pass.report.summary.log_start = log_start;
    pass.report.summary.durable_to = page.mark.map(|mark| mark.durable_to);
    while pass.step().await {
        done.store(pass.walk.at().saturating_sub(log_start), Ordering::Relaxed);
    }
    Ok(pass.finish().await)
}

struct Pass<'a> {
    trust: Trust,
    walk: Walk<'a>,
    queues: Queues<'a>,
    index: Index<'a>,
    /// The store time of the last record, in ms.
    last_ms: u64,
    report: Report,
}

impl Pass<'_> {
    /// Checks the next record of the log. Returns false at the end of the log.
    async fn step(&mut self) -> bool {
        let at = self.walk.at();
        match self.walk.step().await {
            Step::End => return false,
            Step::Blank => {}
            Step::Bad(bad) => return self.bad(at, &bad),
            Step::Record(record) => match View::parse(&record) {
                Ok(view) => return self.record(&view, view.checksum(&record)).await,
                // This is not expected, because the walk has already parsed the record.
                Err(error) => {
                    let bad = Bad { cause: error.into(), next: None, residue: None };
                    return self.bad(at, &bad);
                }
            },
        }
        self.report.summary.log_end = self.walk.at();
        true
    }

    async fn record(&mut self, view: &View<'_>, checksum: Checksum) -> bool {
        let (at, time) = (view.physical_offset.0, view.store_timestamp);
        let torn = checksum == Checksum::Absent && view.properties.contains(&0);
        let is_whole = view.crc_holds() && checksum != Checksum::Mismatch;
        if (torn || !is_whole) && !self.trust.covers_record(at, self.last_ms) {
            // This is a record that an unclean shutdown left half written.
            self.tail(at, "the record there is torn").await;
            return false;
        }
        let location = |walk: &Walk<'_>| {
            let (file, byte) = walk.file_of(at);
            (file, Some(byte))
        };
        let message =
            || format!("{}/{} queue offset {}", view.topic, view.queue_id, view.queue_offset);
        if !is_whole {
            let part = if view.crc_holds() { "record" } else { "body" };
            let what = format!(
                "the {part} of {} at log offset {at} does not match its checksum",
                message()
            );
            self.report.add(Severity::Error, Kind::LogCrc, location(&self.walk), what);
        }
        if checksum == Checksum::Mismatch {
            // The record's queue, keys and time are unknown.
            self.report.summary.log_end = at + u64::from(view.store_size);
            return true;
        }
        if torn {
            let what =
                format!("the properties of {} at log offset {at} contain zero bytes", message());
            self.report.add(Severity::Warning, Kind::LogProperties, location(&self.walk), what);
        }
        if time < self.last_ms {
            let back = self.last_ms - time;
            let what = format!(
                "{} at log offset {at} is {back} ms older than the previous record",
                message()
            );
            self.report.add(Severity::Warning, Kind::LogTime, location(&self.walk), what);
        }
        self.last_ms = time;
        let summary = &mut self.report.summary;
        summary.records += u64::from(view.topic != message::topic::STATE);
        summary.record_bytes += u64::from(view.store_size);
        summary.log_end = at + u64::from(view.store_size);
        summary.times = Some([summary.times.map_or(time, |[first, _]| first), time]);
        self.queues.record(view, &mut self.report.findings).await;
        self.index.record(view, &mut self.report.findings).await;
        true
    }

    /// Reports invalid data at `at`. Returns true if the log continues after it.
    fn bad(&mut self, at: u64, bad: &Bad) -> bool {
        let (file, byte) = self.walk.file_of(at);
        let location = (file, Some(byte));
        let covered = self.trust.covers_record(at, self.last_ms);
        self.report.is_log_unreadable |= matches!(bad.cause, Cause::Disk(_));
        let Some(next) = bad.next else {
            return self.ends(at, bad, location);
        };
        let cause = &bad.cause;
        // Startup never truncates the log because of a read error.
        if !covered && !matches!(cause, Cause::Disk(_)) {
            let what = format!(
                "the log ends at offset {at} ({cause}) and the next startup truncates it there, \
                 although a valid record follows at {next}"
            );
            self.report.add(Severity::Warning, Kind::LogTail, location, what);
            return false;
        }
        let lost = next - at;
        let what = format!("offset {at}: {cause}; {lost} bytes are lost, up to offset {next}");
        self.report.add(Severity::Error, kind_of(cause), location, what);
        true
    }

    /// Reports the end of the log at `at`, after which no record follows. Always returns false.
    fn ends(&mut self, at: u64, bad: &Bad, location: (String, Option<u64>)) -> bool {
        let cause = &bad.cause;
        let checkpointed = self.trust.page.mark.is_some_and(|mark| at < mark.committed_to);
        if checkpointed || matches!(cause, Cause::Disk(_)) {
            let what = format!("offset {at}: {cause}; no record follows");
            self.report.add(Severity::Error, kind_of(cause), location, what);
        } else if let Some(residue) = bad.residue {
            let (severity, kind) = match self.trust.unclean {
                true => (Severity::Note, Kind::LogTail),
                false => (Severity::Warning, Kind::LogResidue),
            };
            let what =
                format!("the log ends at offset {at} ({cause}); nonzero bytes follow at {residue}");
            self.report.add(severity, kind, location, what);
        }
        false
    }

    /// Reports a torn record at `at` that ends the log.
    async fn tail(&mut self, at: u64, cause: &str) {
        let (next, _) = self.walk.search(self.walk.at().saturating_sub(1)).await;
        let (file, byte) = self.walk.file_of(at);
        let (severity, more) = match next {
            Some(next) => (
                Severity::Warning,
                format!(
                    " and the next startup truncates it there, although a record follows at {next}"
                ),
            ),
            None => (Severity::Note, String::new()),
        };
        let what = format!("the log ends at offset {at} ({cause}){more}");
        self.report.add(severity, Kind::LogTail, (file, Some(byte)), what);
    }

    async fn finish(mut self) -> Report {
        self.queues.finish(&mut self.report.findings).await;
        self.index.finish(&mut self.report.findings).await;
        self.check_ends();
        self.report.is_index_unreadable = self.index.is_unreadable;
        self.report.broken_queues = self.queues.broken();
        let (queues, index) = (&self.queues.counts, self.index.counts);
        let summary = &mut self.report.summary;
        summary.log_end = summary.log_end.max(summary.log_start);
        (summary.queues, summary.queue_files) = (queues.queues, queues.files);
        (summary.queue_entries, summary.queue_entries_gone) = (queues.entries, queues.gone);
        (summary.index_files, summary.index_entries) = (index.files, index.entries);
        summary.index_entries_gone = index.gone;
        self.report
    }

    /// Compares the checkpoint with the end of the log.
    fn check_ends(&mut self) {
        let Summary { log_start, log_end, records, .. } = self.report.summary;
        let end = log_end.max(log_start);
        let page = self.trust.page;
        let file = || ("checkpoint".to_owned(), None);
        if let Some(mark) = page.mark {
            let to = mark.durable_to;
            if end < mark.committed_to {
                let to = mark.committed_to;
                let what = format!(
                    "the checkpoint covers offset {to}, but the last valid record ends at {end}"
                );
                self.report.add(Severity::Error, Kind::LogShort, file(), what);
            } else if to < end && !self.trust.unclean {
                let what =
                    format!("the next startup rereads the {} bytes after offset {to}", end - to);
                self.report.add(Severity::Note, Kind::LogBehind, file(), what);
            }
        }
        for (name, time) in ["physic", "logics", "index"].iter().zip(page.times) {
            if records > 0 && time > self.last_ms {
                let newest = self.last_ms;
                let what =
                    format!("the {name} time is {time}, but the newest record's time is {newest}");
                self.report.add(Severity::Warning, Kind::CheckpointAhead, file(), what);
            }
        }
    }
}

fn kind_of(cause: &Cause) -> Kind {
    match cause {
        Cause::Position(_) => Kind::LogPosition,
        Cause::Disk(_) => Kind::Unread,
        Cause::Zeros | Cause::Record(_) | Cause::Blank { .. } | Cause::Outside => Kind::LogRecord,
    }
}

async fn check_page(
    disk: &Disk,
    survey: &Survey,
    report: &mut Report,
) -> Result<Page, InspectError> {
    let path = survey.layout.checkpoint();
    let location = || (path.clone(), None);
    let page = match disk.read(&path).await {
        Ok(page) => Page::read(&page),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let what = "the file does not exist";
            report.add(Severity::Note, Kind::CheckpointAbsent, location(), what);
            return Ok(Page::default());
        }
        Err(error) => return Err(InspectError::disk(&path, error)),
    };
    if page.is_void {
        let what = "hotfire's mark has an invalid checksum";
        report.add(Severity::Warning, Kind::CheckpointVoid, location(), what);
    }
    Ok(page)
}

/// Reports the findings that follow from file names and lengths alone.
fn check_names(survey: &Survey, report: &mut Report) {
    if survey.unclean {
        let location = (survey.layout.abort(), None);
        let what = "the abort file exists: the broker is running or was killed";
        report.add(Severity::Note, Kind::Unclean, location, what);
    }
    if survey.has_ring {
        let what = "the newest messages may exist only in this file (directIo); if no broker is \
                    running, start and stop hotfire before dumping the store or opening it with \
                    RocketMQ";
        report.add(Severity::Warning, Kind::Unclean, (survey.layout.ring(), None), what);
    }
    for pair in survey.log.windows(2) {
        let (end, next) = (pair[0].end(), pair[1].base);
        let location = (pair[1].path.clone(), None);
        if end != next {
            let what = format!("the segment starts at {next}, but the previous one ends at {end}");
            report.add(Severity::Error, Kind::LogMissing, location, what);
        } else if pair[0].len != pair[1].len {
            let what = format!(
                "the segment has {} bytes, but the previous one has {}",
                pair[1].len, pair[0].len
            );
            report.add(Severity::Warning, Kind::LogLength, location, what);
        }
    }
    for path in &survey.empty {
        report.add(Severity::Note, Kind::EmptyFile, (path.clone(), None), "the file is empty");
    }
    for path in &survey.foreign {
        let what = "the name is not that of any store file";
        report.add(Severity::Note, Kind::Foreign, (path.clone(), None), what);
    }
    for path in &survey.unchecked {
        let what = "the file is temporary or belongs to another RocketMQ version";
        report.add(Severity::Note, Kind::Unchecked, (path.clone(), None), what);
    }
}

async fn check_configs(disk: &Disk, survey: &Survey, report: &mut Report) {
    for (path, [current, backup]) in survey.config_pairs() {
        let readable = |entry: Option<String>| async move {
            let path = entry?;
            Some(match disk.read(&path).await {
                Ok(text) => check_json(&text).and_then(|()| check_lease_file(&text, survey)),
                Err(error) => Err(error.to_string()),
            })
        };
        let location = || (path.to_owned(), None);
        let saved = readable(backup.map(|entry| entry.name.clone())).await;
        // An update renames the file to its .bak before it renames the new file into place.
        let is_updating =
            saved == Some(Ok(())) && survey.unchecked.contains(&format!("{path}.tmp"));
        let saved = match &saved {
            Some(Ok(())) => "its .bak is valid",
            Some(Err(_)) => "its .bak is also invalid",
            None => "there is no .bak",
        };
        match readable(current.map(|entry| entry.name.clone())).await {
            Some(Ok(())) => {}
            Some(Err(why)) => {
                let what = format!("{why}; {saved}");
                report.add(Severity::Error, Kind::ConfigText, location(), what);
            }
            None if is_updating => {
                let what = "an update was interrupted; the next startup reads the .bak";
                report.add(Severity::Note, Kind::ConfigMissing, location(), what);
            }
            None => {
                let what = format!("the file does not exist; {saved}");
                report.add(Severity::Error, Kind::ConfigMissing, location(), what);
            }
        }
    }
}

/// Checks the syntax of a JSON file, and its checksum if it has one.
pub(super) fn check_json(text: &[u8]) -> Result<(), String> {
    json::check(text)?;
    crate::checked_file::verify(text).map(drop).map_err(|cause| cause.to_string())
}

/// Checks that the lease file to which a table refers, or its backup, exists.
fn check_lease_file(table: &[u8], survey: &Survey) -> Result<(), String> {
    let table = String::from_utf8_lossy(table);
    let name = table.split_once(r#""leaseFile":""#).and_then(|(_, rest)| rest.split_once('"'));
    let name = name.filter(|(name, _)| *name != crate::state_files::OMITTED_LEASES);
    let Some((name, _)) = name else { return Ok(()) };
    let is_table = survey.config_pairs().into_iter().any(|(path, _)| path.ends_with(name));
    match is_table || survey.unchecked.iter().any(|path| path.contains(name)) {
        true => Ok(()),
        false => Err(format!("its lease file {name} is missing")),
    }
}
