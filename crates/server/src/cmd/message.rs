//! `hotfire message`: finds a message, or delivers it again.

use clap::Subcommand;

use super::query::{self, QueryArgs};
use super::redeliver::{self, RedeliverArgs};
use crate::failure::Failure;

/// Subcommands of `message`.
#[derive(Debug, Subcommand)]
pub(crate) enum MessageCommand {
    /// Find messages by ID or key, and show their status in each group
    Query(QueryArgs),
    /// Deliver a stored message again, to a single consumer group
    Redeliver(RedeliverArgs),
}

/// Runs a `message` subcommand.
pub(crate) async fn run(command: MessageCommand) -> Result<(), Failure> {
    match command {
        MessageCommand::Query(args) => query::run(args).await,
        MessageCommand::Redeliver(args) => redeliver::run(args).await,
    }
}
