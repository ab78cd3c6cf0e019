//! `hotfire drill`: injects a failure into a temporary cluster and measures the impact on clients.

mod cluster;
mod kill_leader;
mod lose_site;

use clap::Subcommand;

use crate::failure::Failure;

/// Subcommands of `drill`.
#[derive(Debug, Subcommand)]
pub(crate) enum DrillCommand {
    /// Kill the leader of a replica group while sending messages, and measure how long sends are
    /// unavailable
    KillLeader(kill_leader::DrillArgs),
    /// Kill all voters of a replica group while sending messages, let its standby take over, and
    /// measure the pause and the loss
    LoseSite(lose_site::LoseSiteArgs),
}

/// Runs a `drill` subcommand.
pub(crate) async fn run(command: DrillCommand) -> Result<(), Failure> {
    match command {
        DrillCommand::KillLeader(args) => kill_leader::run(args).await,
        DrillCommand::LoseSite(args) => lose_site::run(&args).await,
    }
}
