//! `hotfire store`: inspects, repairs, restores and converts a store's files without a broker.

mod check;
mod directory;
mod dump;
mod import;
mod progress;
mod render;
mod repair;
mod resend;
mod restore;
mod rollback;

use clap::Subcommand;

use crate::failure::Failure;
use check::StoreCheckArgs;
use dump::StoreDumpArgs;
use import::StoreImportArgs;
use repair::StoreRepairArgs;
use resend::StoreResendArgs;
use restore::StoreRestoreArgs;
use rollback::StoreRollbackArgs;

/// Subcommands of `store`.
#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Verify that the CommitLog, ConsumeQueues, index, checkpoint and configuration files are
    /// consistent, without modifying them. Exit code: 0 valid, 1 errors found, 2 check could not
    /// run
    Check(StoreCheckArgs),
    /// Print stored messages in CommitLog order or in queue order
    Dump(StoreDumpArgs),
    /// Rebuild or remove files that are inconsistent with the CommitLog, after confirmation. The
    /// CommitLog is never modified
    Repair(StoreRepairArgs),
    /// Send the messages of a set-aside directory to their topics again
    Resend(StoreResendArgs),
    /// Rebuild an empty store from the backup in the broker's bucket (tierUrl)
    Restore(StoreRestoreArgs),
    /// Convert a store of RocketMQ's DLedger mode into a new store for hotfire. The source is never
    /// modified, and an interrupted import can be run again
    Import(StoreImportArgs),
    /// Prepare a stopped broker's store for RocketMQ, or report the data that RocketMQ would lose
    PrepareRollback(StoreRollbackArgs),
}

/// Runs a `store` subcommand.
pub(crate) async fn run(command: StoreCommand) -> Result<(), Failure> {
    match command {
        StoreCommand::Check(args) => check::run(args).await,
        StoreCommand::Dump(args) => dump::run(args).await,
        StoreCommand::Repair(args) => repair::run(args).await,
        StoreCommand::Resend(args) => resend::run(args).await,
        StoreCommand::Restore(args) => restore::run(args).await,
        StoreCommand::Import(args) => import::run(args).await,
        StoreCommand::PrepareRollback(args) => rollback::run(args).await,
    }
}
