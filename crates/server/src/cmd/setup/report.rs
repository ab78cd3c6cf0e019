//! Reports which hosts need a copy, a restart or their first startup.

use std::collections::BTreeSet;
use std::path::Path;

use serde::Serialize;
use server_config::properties::values;

use super::directory::ClusterDirectory;
use super::files::{BROKER_CONF, read_optional};
use super::host::Host;
use super::layout::LAYOUT;
use super::plan::Plan;
use super::record::{Action, Update};
use super::unlisted;
use crate::failure::Failure;
use crate::term::{escape, output};

/// The result of a run. Its fields are the output of `--json`.
#[derive(Default, Serialize)]
pub(super) struct Report {
    pub(super) changes: Vec<Change>,
    warnings: Vec<String>,
    /// The command's own instructions.
    pub(super) notes: Vec<String>,
    /// The command to run after the hosts have their changes.
    pub(super) next: Option<String>,
    /// The name of a new replica group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) broker: Option<String>,
}

#[derive(Serialize)]
pub(super) struct Change {
    pub(super) host: Host,
    pub(super) role: &'static str,
    pub(super) directory: String,
    pub(super) files: BTreeSet<String>,
    action: Action,
    /// The files that the settings of a new node name, and that its directory lacks.
    #[serde(rename = "missingFiles", skip_serializing_if = "Vec::is_empty")]
    missing_files: Vec<String>,
}

impl Report {
    pub(super) fn new(cluster: &ClusterDirectory, plans: &[Plan]) -> Self {
        let mut report = Self::default();
        for field in cluster.layout.unknown.keys() {
            report.warnings.push(format!("the field {field:?} of {LAYOUT} has no effect"));
        }
        for plan in plans {
            report.warnings.extend_from_slice(&plan.warnings);
            let Update { files, action } = plan.update.clone();
            if action == Action::Start || !files.is_empty() {
                let host = plan.server.host.clone();
                let role = if plan.server.is_node() { "node" } else { "gateway" };
                let directory = plan.path.display().to_string();
                let missing_files =
                    if action == Action::Start { missing_files(&plan.path) } else { Vec::new() };
                report.changes.push(Change { host, role, directory, files, action, missing_files });
            }
        }
        // The check that follows a restart fails while a new group has not joined.
        report.changes.sort_by_key(|change| change.action == Action::Start);
        for path in unlisted::directories(cluster) {
            report.warnings.push(format!(
                "{} is not in {LAYOUT}, so it gets no updates; list its host there, or move it \
                 aside if the host is retired",
                path.display()
            ));
        }
        report
    }

    /// Adds the steps of an earlier run of the same command.
    pub(super) fn prepend(&mut self, earlier: Self) {
        self.changes.splice(..0, earlier.changes);
        self.notes.splice(..0, earlier.notes);
        self.next = earlier.next;
        self.broker = earlier.broker;
    }

    pub(super) fn print_warnings(&self) {
        self.warnings.iter().for_each(|warning| output::warn(warning));
    }

    /// Returns the operator's steps in order.
    pub(super) fn instructions(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.changes.iter().map(Change::instruction));
        if self.changes.iter().filter(|change| change.action == Action::Restart).count() > 1 {
            lines.push("After each restart, wait until `hotfire cluster check` passes.".to_owned());
        }
        lines.extend_from_slice(&self.notes);
        lines.extend(self.next.iter().map(|command| format!("Then run `{command}`.")));
        lines
    }

    pub(super) fn print(&self, is_json: bool) -> Result<(), Failure> {
        let mut lines = Vec::from_iter(self.instructions().iter().map(|line| escape::line(line)));
        if is_json {
            lines = vec![serde_json::json!(self).to_string()];
        } else if self.changes.is_empty() {
            lines.insert(0, "no changes since the last command".to_owned());
        }
        output::write((lines.join("\n") + "\n").as_bytes()).map(drop)
    }
}

/// Returns the files that the broker of `directory` needs for its bucket, unless a copy of the directory
/// includes them. The generator cannot write those files.
pub(super) fn missing_files(directory: &Path) -> Vec<String> {
    let text = read_optional(&directory.join(BROKER_CONF)).ok().flatten().unwrap_or_default();
    let Ok(settings) = values(BROKER_CONF, &text) else { return Vec::new() };
    let is_included = |file: &str| Path::new(file).is_relative() && directory.join(file).exists();
    let named = ["tierCredentialsFile", "tierCaFile"].iter().filter_map(|key| settings.get(*key));
    named.filter(|file| !file.is_empty() && !is_included(file)).cloned().collect()
}

impl Change {
    fn instruction(&self) -> String {
        let Self { host, role, directory, files, action, missing_files } = self;
        let paths =
            Vec::from_iter(files.iter().map(|file| format!("{directory}/{file}"))).join(" and ");
        match action {
            Action::Copy => format!("Copy {paths} to {host}."),
            Action::Restart => format!("Copy {paths} to {host}, and restart that {role}."),
            Action::Start if !missing_files.is_empty() => format!(
                "Copy {directory} to {host}, add {} from another host, and run it with `hotfire node`.",
                missing_files.join(" and ")
            ),
            Action::Start => format!("Copy {directory} to {host}, and run it with `hotfire node`."),
        }
    }
}
