//! The one binary: command line, configuration and wiring.
//!
//! *Invariant:* nothing here knows how a message is stored, sent or served. It turns what the
//! operator wrote into the configuration of the packages below, opens this machine's doors for
//! them, and tells the operator what became of it.

#![expect(clippy::disallowed_methods, reason = "it faces the operator: files and the console")]

mod acl;
mod address;
mod admin;
mod bench;
mod broker_config;
mod cli;
mod colour;
mod config;
mod config_list;
mod console;
mod consume;
mod delayed;
mod dlq;
mod doctor;
mod drill;
mod failure;
mod lines;
mod logging;
mod machine;
mod members;
mod open_files;
mod output;
mod produce;
mod query;
mod recovering;
mod replicas;
mod serve;
mod store;
mod store_paths;
mod table;
mod tls_settings;
mod tool;
mod tx;

use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory, Parser};
use runtime_tokio::StopSignals;

use cli::{BenchCommand, BrokerArgs, Cli, Command, DrillCommand};
use failure::Failure;

/// How long the end of the process waits for a system call that nobody waits for.
const LEFTOVERS_MAX: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    let ended = match Cli::try_parse() {
        Ok(cli) => run(cli),
        Err(usage) => match output::written(usage.print()) {
            Ok(_) => return ExitCode::from(u8::try_from(usage.exit_code()).unwrap_or(2)),
            Err(failure) => Err(failure),
        },
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.tell(),
    }
}

fn run(cli: Cli) -> Result<(), Failure> {
    let has_settings = match &cli.command {
        Command::Standalone(_) | Command::Namesrv(_) => true,
        Command::Broker(args) => args.command.is_none(),
        _ => false,
    };
    let serves = has_settings || matches!(cli.command, Command::Console(_));
    let filter = cli.log.as_deref().unwrap_or(if serves { "info" } else { "warn" });
    logging::start(cli.log_format, filter)?;
    if cli.tls || cli.tls_config.is_some() {
        if has_settings {
            return Err(Failure::new("--tls is for tools").remedy(
                "servers have settings: --set tls.enable=true, or tls.server.mode=enforcing",
            ));
        }
        tls_settings::use_for_tools(cli.tls_config.as_deref())?;
    }
    let threads = tokio::runtime::Builder::new_multi_thread()
        .thread_name("hotfire")
        .enable_all()
        .build()
        .map_err(|error| Failure::from_error("cannot start the threads", &error))?;
    // On a worker, as everything else: what the main thread polls, the workers would be woken for.
    let command = threads.spawn(dispatch(cli.command));
    let ended = threads.block_on(command).unwrap_or_else(|error| {
        Err(Failure::from_error("a bug of hotfire ended the command", &error))
    });
    // A start that was interrupted may still read or write a file on a thread of its own.
    threads.shutdown_timeout(LEFTOVERS_MAX);
    ended
}

/// Writes the completions of a shell.
fn completion(shell: clap_complete::Shell) -> Result<(), Failure> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "hotfire", &mut text);
    output::write(&text).map(drop)
}

/// Writes a page for each command: `man hotfire-topic-list`.
fn manual(directory: &std::path::Path) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), directory));
    written.map_err(|error| {
        Failure::from_error(format!("cannot write to {}", directory.display()), &error)
    })
}

async fn dispatch(command: Command) -> Result<(), Failure> {
    // Before anything else: a server that is stopped while it starts ends cleanly, too.
    let stop = StopSignals::install;
    let stop = || stop().map_err(|error| Failure::from_error("cannot wait for signals", &error));
    match command {
        Command::Standalone(args) => serve::standalone(args, &stop()?).await,
        Command::Namesrv(args) => serve::namesrv(args, &stop()?).await,
        Command::Broker(BrokerArgs { command: Some(command), .. }) => admin::broker(command).await,
        Command::Broker(args) => serve::broker(args, &stop()?).await,
        Command::Console(args) => console::run(args, &stop()?).await,
        Command::Topic(command) => admin::topic(command).await,
        Command::Group(command) => admin::group(command).await,
        Command::Lag(args) => admin::lag(args).await,
        Command::Cluster(args) => admin::cluster(args).await,
        Command::Top(args) => admin::top(args).await,
        Command::Clients(args) => admin::clients(args).await,
        Command::Produce(args) => produce::run(args).await,
        Command::Consume(args) => consume::run(args).await,
        Command::Query(args) => query::run(args).await,
        Command::Delayed(command) => delayed::run(command).await,
        Command::Tx(command) => tx::run(command).await,
        Command::Dlq(command) => dlq::run(command).await,
        Command::Acl(command) => acl::run(command).await,
        Command::Replicas(args) => replicas::list(args).await,
        Command::Promote(args) => replicas::promote(args).await,
        Command::Bench(BenchCommand::Produce(args)) => bench::produce(args).await,
        Command::Bench(BenchCommand::Consume(args)) => bench::consume(args).await,
        Command::Bench(BenchCommand::Latency(args)) => bench::latency(args).await,
        Command::Bench(BenchCommand::Delay(args)) => bench::delay(args).await,
        Command::Bench(BenchCommand::Transactions(args)) => bench::transactions(args).await,
        Command::Store(command) => store::run(command).await,
        Command::Drill(DrillCommand::KillLeader(args)) => drill::kill_leader(args).await,
        Command::Doctor(args) => doctor::run(args).await,
        Command::Config(args) => config_list::run(&args),
        Command::Completion(args) => completion(args.shell),
        Command::Man(args) => manual(&args.directory),
    }
}
