//! `hotfire bench`: measures the throughput and latency of a cluster.
//!
//! Each connection is a pipeline in its own task, which keeps the load generator cheap compared
//! with the broker it measures. Each task records results in its own [`tally::Tally`], and the
//! tallies are merged at the end. Only the progress bar's counters are shared.

mod access;
mod args;
mod consume;
mod delay;
mod floor;
mod grpc;
mod pop;
mod produce;
mod progress;
mod report;
mod tally;
mod transactions;

use clap::Subcommand;

use crate::failure::Failure;
use crate::term::output;
use consume::BenchConsumeArgs;
use delay::BenchDelayArgs;
use produce::BenchProduceArgs;
use transactions::BenchTransactionsArgs;

/// Subcommands of `bench`.
#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure send throughput and latency, at maximum speed or at a fixed rate
    Produce(BenchProduceArgs),
    /// Measure read throughput by consuming a topic from the beginning
    Consume(BenchConsumeArgs),
    /// Measure POP throughput by receiving and acknowledging a topic's messages
    Pop(pop::BenchPopArgs),
    /// Measure end-to-end latency from producer to consumer at a fixed rate
    Latency(BenchProduceArgs),
    /// Measure how late delayed messages are delivered
    Delay(BenchDelayArgs),
    /// Measure transaction throughput by sending and committing half messages
    Transactions(BenchTransactionsArgs),
    /// Measure sends, or receives and acknowledgements, over gRPC
    Grpc(grpc::BenchGrpcArgs),
    /// Run a server that discards messages, to measure the cost of the network alone
    #[command(hide = true)]
    Floor(floor::BenchFloorArgs),
}

/// Runs a `bench` subcommand.
pub(crate) async fn run(command: BenchCommand) -> Result<(), Failure> {
    // Scripts read the floor's address from its first line, and the floor reports no measurement.
    if let Some(notice) = output::unoptimised_notice()
        && !matches!(command, BenchCommand::Floor(_))
    {
        output::status(notice);
    }
    match command {
        BenchCommand::Produce(args) => produce::run(args).await,
        BenchCommand::Consume(args) => consume::run(args).await,
        BenchCommand::Pop(args) => pop::run(args).await,
        BenchCommand::Latency(args) => delay::latency(args).await,
        BenchCommand::Delay(args) => delay::run(args).await,
        BenchCommand::Transactions(args) => transactions::run(args).await,
        BenchCommand::Grpc(args) => grpc::run(args).await,
        BenchCommand::Floor(args) => floor::run(args).await,
    }
}
