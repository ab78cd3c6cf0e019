//! Writes all directories of a cluster.
//!
//! A run plans every file before it writes any. It then saves the list of changes, the inputs and
//! the hosts' files, and clears the list after reporting it. Any later run completes an interrupted
//! run, and reports its changes too.

use std::path::PathBuf;

use clap::Args;

use super::authority::Validity;
use super::directory::ClusterDirectory;
use super::files;
use super::plan::{Planner, Purpose};
use super::report::Report;
use crate::failure::Failure;

/// The arguments that the generator's commands share.
#[derive(Debug, Args)]
pub(super) struct GeneratorOptions {
    /// Directory that `hotfire cluster init` wrote
    #[arg(value_name = "DIR")]
    pub(super) directory: PathBuf,
    #[command(flatten)]
    pub(super) validity: Validity,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(super) json: bool,
}

/// Updates the directories, prints the warnings, and passes the changes to `publish`.
pub(super) fn run(
    cluster: &mut ClusterDirectory,
    purpose: Purpose,
    validity: Validity,
    publish: impl FnOnce(&ClusterDirectory, Report) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let plans = Planner { cluster: &*cluster, purpose, validity }.plan()?;
    cluster.record.pending =
        plans.iter().map(|plan| (plan.server.directory(), plan.update.clone())).collect();
    let cluster = &*cluster;
    let write = || {
        cluster.save()?;
        for plan in &plans {
            files::update_directory(&plan.path, &plan.contents)?;
        }
        let mut report = Report::new(cluster, &plans);
        if let Some(old) = cluster.left_name_servers() {
            report.notes.push(format!("After the restarts, clients of {old} find no broker."));
            if cluster.restore_context(old)? {
                let name = &cluster.layout.name;
                report.notes.push(format!("The context {name} now uses the new name servers."));
            }
        }
        report.print_warnings();
        publish(cluster, report)?;
        cluster.complete()
    };
    write().map_err(|failure| failure.or_remedy("correct the cause, and repeat the command"))
}
