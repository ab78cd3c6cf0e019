//! `cargo sim`: runs the cluster in the simulator, checks the invariants, and reports, replays and
//! shrinks failures.

#![expect(
    clippy::disallowed_methods,
    reason = "the runner is a developer tool that uses real processes, files and time"
)]

mod allocator;
mod branch;
mod capsule;
mod cli;
mod combine;
mod coverage;
mod density;
mod determinism;
mod directed;
mod double_run;
mod entry;
mod error;
mod failure;
mod fingerprint;
mod fold;
mod host;
mod job;
mod lines;
mod log_filter;
mod meter;
mod mutant_builder;
mod mutant_cache;
mod mutant_file;
mod mutant_runners;
mod mutant_search;
mod mutant_site;
mod mutants;
mod outcome;
mod output;
mod pairs;
mod planted;
mod pool;
mod process;
mod process_group;
mod recording;
mod replay;
mod report;
mod run;
mod schedule;
mod score;
mod search;
mod seed;
mod seed_order;
mod seeds;
mod shrink;
mod sink;
mod table;
mod test_index;
mod timeline;
mod totals;
mod variant;

use std::io::ErrorKind;
use std::process::ExitCode;

use clap::Parser;

use crate::cli::{Cli, Command};
use crate::error::RunnerError;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

fn main() -> ExitCode {
    match execute(Cli::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error @ RunnerError::CanaryMissed(_)) => {
            eprintln!("{error}");
            ExitCode::from(3)
        }
        // Shells report this code for SIGPIPE. Success would hide a failing seed.
        Err(RunnerError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {
            ExitCode::from(141)
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Executes the subcommand and returns true if it succeeded.
fn execute(cli: Cli) -> Result<bool, RunnerError> {
    match cli.command {
        Command::Run(options) => run::run(&options),
        Command::Branch(options) => branch::run(&options),
        Command::Replay(options) => replay::replay(&options),
        Command::Capsule(options) => capsule::save(&options),
        Command::Timeline(options) => timeline::timeline(&options),
        Command::Shrink(options) => shrink::shrink(&options),
        Command::Seeds(options) => seeds::check(&options),
        Command::CheckDeterminism(options) => determinism::check(&options),
        Command::Merge(options) => report::merge(&options),
        Command::Coverage(options) => coverage::coverage(&options),
        Command::Mutants(options) => mutants::run(&options),
        Command::Planted(options) => planted::run(&options),
        Command::Scenarios => {
            let rows: Vec<Vec<String>> = job::scenarios()
                .iter()
                .map(|scenario| vec![scenario.name.clone(), scenario.title.clone()])
                .collect();
            table::align(&rows).iter().for_each(|line| println!("{line}"));
            Ok(true)
        }
        Command::One(options) => seed::one(&options),
    }
}
