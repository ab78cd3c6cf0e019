//! Offline repairs that need no information beyond the store itself.
//!
//! *Invariant:* a repair never modifies the contents of the CommitLog. It only removes empty files
//! and derived files, which the next startup rebuilds. A torn log tail is left to recovery.

use runtime::Disk;

use super::check::{Report, check_json};
use super::error::InspectError;
use super::finding::{Kind, Severity};
use super::survey::Survey;
use crate::checkpoint::MARK_AT;
use crate::layout::join;
use crate::state_files;

/// A repair action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Removes the files, in reverse order.
    Remove(Vec<String>),
    /// Keeps RocketMQ's times in the checkpoint and drops hotfire's mark.
    DropMark(String),
    /// Replaces the first file with the contents of the second.
    Restore(String, String),
    /// Lets the next startup replace the snapshot in this directory with the exports in `config/`.
    ImportExports(String),
}

/// A repair action and its justification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The action to perform.
    pub remedy: Remedy,
    /// A description of the action's target.
    pub what: String,
    /// A one-sentence reason for the action.
    pub why: &'static str,
    /// The number of bytes that the action removes.
    pub bytes: u64,
}

/// The actions that a repair would perform, and the problems that it cannot fix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The actions, in execution order.
    pub steps: Vec<Step>,
    /// The problems that the repair does not fix, each with the reason.
    pub left: Vec<String>,
    /// The data that hotfire's next startup rebuilds, because the steps remove it or it is already
    /// missing.
    pub awaited: Vec<String>,
}

impl Plan {
    /// Plans the repairs for the findings in `report`.
    pub async fn of(disk: &Disk, survey: &Survey, report: &Report) -> Self {
        let mut plan = Self::default();
        plan.remove_empty(survey);
        plan.drop_mark(survey, report);
        plan.restore_configs(disk, survey).await;
        if report.findings.has(Severity::Error, Kind::SnapshotLost) {
            let directory = join(survey.layout.root(), state_files::DIRECTORY);
            let why = "no generation is valid; the next startup uses config/ and the log instead";
            plan.add(Remedy::ImportExports(directory.clone()), directory, why, 0);
        }
        let log_errors = report.is_log_unreadable
            || report
                .findings
                .groups()
                .any(|(severity, kind, _)| severity == Severity::Error && is_of_log(kind));
        plan.rebuild_queues(survey, report, log_errors);
        plan.rebuild_index(survey, report, log_errors);
        if report.findings.has(Severity::Error, Kind::PlaceTwice) {
            let text = "two records have the same queue offset: see \"Conflicting queue offsets\" \
                in docs/operate/upgrading.md";
            plan.left.push(text.into());
        }
        if log_errors {
            let text = "the CommitLog is corrupt: restore the segment from a backup or replica; \
                        this tool never modifies the log";
            plan.left.push(text.into());
        }
        plan
    }

    fn add(&mut self, remedy: Remedy, what: impl Into<String>, why: &'static str, bytes: u64) {
        self.steps.push(Step { remedy, what: what.into(), why, bytes });
    }

    fn remove_empty(&mut self, survey: &Survey) {
        for path in &survey.empty {
            let why = "the file is empty because its creation was interrupted";
            self.add(Remedy::Remove(vec![path.clone()]), path, why, 0);
        }
    }

    fn drop_mark(&mut self, survey: &Survey, report: &Report) {
        if report.findings.has(Severity::Warning, Kind::CheckpointVoid) {
            let path = survey.layout.checkpoint();
            let why = "the mark has an invalid checksum and cannot be used";
            self.add(Remedy::DropMark(path), "hotfire's mark in the checkpoint", why, 0);
        }
    }

    async fn restore_configs(&mut self, disk: &Disk, survey: &Survey) {
        for (path, [current, backup]) in survey.config_pairs() {
            let Some(backup) = backup else { continue };
            if let Some(current) = current
                && reads(disk, &current.name).await
            {
                continue;
            }
            if reads(disk, &backup.name).await {
                let why = "the file is missing or invalid, and its .bak is valid";
                self.add(Remedy::Restore(path.to_owned(), backup.name.clone()), path, why, 0);
            } else {
                self.left.push(format!("{path}: neither it nor its .bak is valid; recreate it"));
            }
        }
    }

    fn rebuild_queues(&mut self, survey: &Survey, report: &Report, log_errors: bool) {
        for broken in &report.broken_queues {
            let name = format!("consumequeue/{}/{}", broken.topic, broken.queue_id);
            if log_errors {
                self.left.push(format!("{name}: restore the CommitLog first"));
                continue;
            }
            if !broken.is_in_log {
                // A rebuild without any record would restart the queue at offset 0, far below its
                // consumers' offsets.
                let text = "the CommitLog has no message from which to recover its offsets";
                self.left.push(format!("{name}: {text}"));
                continue;
            }
            let files = survey
                .queues
                .iter()
                .find(|files| files.topic == broken.topic && files.queue_id == broken.queue_id);
            let Some(files) = files else { continue };
            let name = files.directory.clone();
            self.awaited.push(name.clone());
            if files.segments.is_empty() {
                continue;
            }
            let bytes = files.segments.iter().map(|segment| segment.len).sum();
            let paths = files.segments.iter().map(|segment| segment.path.clone()).collect();
            let why =
                "the queue is invalid or unreadable; the next startup rebuilds it from the log";
            self.add(Remedy::Remove(paths), name, why, bytes);
        }
    }

    fn rebuild_index(&mut self, survey: &Survey, report: &Report, log_errors: bool) {
        use Kind::{IndexChain, IndexEntry, IndexFile, IndexHeader, IndexMissing};
        let is_broken = [IndexChain, IndexEntry, IndexFile, IndexHeader, IndexMissing]
            .iter()
            .any(|kind| report.findings.has(Severity::Error, *kind));
        if !is_broken && !report.is_index_unreadable {
            return;
        }
        if log_errors {
            self.left.push("index: restore the CommitLog first".into());
            return;
        }
        self.awaited.push("index".into());
        let bytes = survey.indexes.iter().map(|file| file.len).sum();
        let paths = survey.indexes.iter().map(|file| file.name.clone()).collect();
        let why = "the index is invalid or unreadable; the next startup rebuilds it from the log";
        self.add(Remedy::Remove(paths), "index", why, bytes);
    }
}

/// Executes `plan`. Each step is durable before the next, so the repair can be rerun after a crash.
/// The caller must hold the store's lock.
///
/// # Errors
/// Returns an [`InspectError`] if an I/O operation fails. The earlier steps remain in effect.
pub async fn repair(disk: &Disk, plan: &Plan) -> Result<(), InspectError> {
    for step in &plan.steps {
        match &step.remedy {
            Remedy::Remove(paths) => {
                // Remove the newest file first, so that a crash leaves no gap between files.
                for path in paths.iter().rev() {
                    remove(disk, path).await.map_err(|error| InspectError::disk(path, error))?;
                }
            }
            Remedy::DropMark(path) => {
                let failed = |error| InspectError::disk(path, error);
                let mut page = disk.read(path).await.map_err(failed)?.to_vec();
                let len = page.len().min(MARK_AT);
                page[len..].fill(0);
                disk.replace(path, &page).await.map_err(failed)?;
            }
            Remedy::ImportExports(directory) => {
                let allowed = state_files::allow_import(disk, directory).await;
                allowed.map_err(|error| InspectError::disk(directory, error))?;
            }
            Remedy::Restore(path, from) => {
                let failed = |error| InspectError::disk(path, error);
                let text = disk.read(from).await.map_err(failed)?;
                // The invalid file may be a manual edit.
                if let Ok(invalid) = disk.read(path).await {
                    disk.replace(&format!("{path}.damaged"), &invalid).await.map_err(failed)?;
                }
                disk.replace(path, &text).await.map_err(failed)?;
            }
        }
    }
    Ok(())
}

async fn remove(disk: &Disk, path: &str) -> std::io::Result<()> {
    disk.remove_file(path).await?;
    disk.sync_dir(path.rsplit_once('/').map_or("", |(directory, _)| directory)).await
}

async fn reads(disk: &Disk, path: &str) -> bool {
    disk.read(path).await.is_ok_and(|text| check_json(&text).is_ok())
}

fn is_of_log(kind: Kind) -> bool {
    use Kind::{LogCrc, LogMissing, LogPosition, LogRecord, LogShort};
    matches!(kind, LogCrc | LogMissing | LogPosition | LogRecord | LogShort)
}
