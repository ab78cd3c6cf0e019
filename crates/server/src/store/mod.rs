//! `hotfire store`: inspects and repairs a store's files without a broker.

mod check;
mod dump;
mod place;
mod progress;
mod render;
mod repair;

use crate::cli::StoreCommand;
use crate::failure::Failure;

/// Runs a `store` subcommand.
pub(crate) async fn run(command: StoreCommand) -> Result<(), Failure> {
    match command {
        StoreCommand::Check(args) => check::run(args).await,
        StoreCommand::Dump(args) => dump::run(args).await,
        StoreCommand::Repair(args) => repair::run(args).await,
    }
}
