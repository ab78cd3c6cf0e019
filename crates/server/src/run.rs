//! The entry point of the `hotfire` command: parses the arguments, sets up logging and the tokio
//! runtime, and dispatches the subcommand.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use crate::cli::{self, Cli, Command};
use crate::cmd;
use crate::cmd::bench::BenchCommand;
use crate::cmd::broker::BrokerArgs;
use crate::cmd::common::contexts::ConnectionOptions;
use crate::cmd::replica::ReplicaCommand;
use crate::failure::Failure;
use crate::node::control::Control;
use crate::node::tls;
use crate::term::logging::LogFormat;
use crate::term::{logging, output, prompt};

/// How long the exiting process waits for abandoned blocking system calls.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of sockets that a worker takes from the kernel at a time. It takes more only
/// after it has polled each of their tasks twice. With tokio's defaults, a thousand busy connections
/// overflow the worker's queue, and the tasks that overflow wait several times longer than the rest.
const IO_EVENTS_MAX: usize = 64;

/// Runs the `hotfire` command with the arguments of this process, and returns its exit code.
///
/// This function exists for the binary and is not a stable API.
pub fn run_cli() -> ExitCode {
    let arguments = match cmd::scripts::translate(std::env::args_os().collect()) {
        Ok(arguments) => arguments,
        Err(failure) => return failure.report(),
    };
    let result = match cli::parse(&arguments) {
        Ok(cli) => run(cli),
        Err(usage) => match output::written(usage.print()) {
            Ok(_) => return ExitCode::from(u8::try_from(usage.exit_code()).unwrap_or(2)),
            Err(failure) => Err(failure),
        },
    };
    logging::release();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn run(mut cli: Cli) -> Result<(), Failure> {
    if let Command::Node(args) = &mut cli.command
        && let Some(gateway) = cmd::node::enter(args)?
    {
        let invalid =
            |error: clap::Error| Failure::from_error("failed to start the gateway", &error);
        cli.command = cli::parse(&gateway).map_err(invalid)?.command;
    }
    let has_settings = match &cli.command {
        Command::Standalone(_) | Command::Namesrv(_) => true,
        Command::Broker(args) => args.command.is_none(),
        Command::Gateway(_) | Command::Node(_) => true,
        _ => false,
    };
    let is_server = has_settings || matches!(cli.command, Command::Console(_));
    let filter = cli.log.as_deref().unwrap_or(match &cli.command {
        // Replicas disconnect in every run with failovers, which is not the application's problem.
        Command::Chaos(_) => "warn,ha=error,gateway::leader=error",
        // The command reports the denial that stops its consumer.
        Command::Consume(_) => "warn,hotfire_client::applications::consumer::assignment=off",
        _ if is_server => "info",
        _ => "warn",
    });
    logging::start(cli.log_format, filter)?;
    let has_default_log = cli.log.is_none() && cli.log_format == LogFormat::Plain;
    if has_default_log && matches!(cli.command, Command::Standalone(_)) {
        logging::hold();
    }
    if cli.is_client {
        let endpoint = match &cli.command {
            Command::Bench(BenchCommand::Grpc(args)) => args.endpoint.clone(),
            _ => None,
        };
        let Cli { namesrv, context, tls, tls_config, .. } = cli;
        let selected = ConnectionOptions { namesrv, endpoint, context, tls, tls_config }.apply()?;
        if let Some(name) = selected {
            if std::io::stderr().is_terminal() {
                output::status(&format!("using context {name}"));
            }
            prompt::name_context(name);
        }
    } else if cli.tls || cli.tls_config.is_some() {
        if has_settings {
            return Err(Failure::new("--tls and --tls-config apply only to client commands")
                .remedy(
                    "for a server, use --set tls.enable=true or --set tls.server.mode=enforcing",
                ));
        }
        tls::use_for_tools(cli.tls_config.as_deref())?;
    }
    let threads = tokio::runtime::Builder::new_multi_thread()
        .thread_name("hotfire")
        .enable_all()
        .max_io_events_per_tick(IO_EVENTS_MAX)
        .event_interval(2 * IO_EVENTS_MAX as u32)
        .build()
        .map_err(|error| Failure::from_error("failed to start the worker threads", &error))?;
    // Run the command on a worker. Polling it on the main thread would cause cross-thread wakeups.
    let command = threads.spawn(dispatch(cli.command));
    let result = threads.block_on(command).unwrap_or_else(|error| {
        Err(Failure::from_error("the command panicked; this is a bug in hotfire", &error))
    });
    // An interrupted startup may still be reading or writing a file on a blocking thread.
    threads.shutdown_timeout(EXIT_TIMEOUT);
    result
}

async fn dispatch(command: Command) -> Result<(), Failure> {
    // Servers install their signal handlers first, so that a signal during startup also causes a
    // graceful shutdown.
    let signals = Control::from_signals;
    match command {
        Command::Standalone(args) => cmd::standalone::run(args, &signals()?).await,
        Command::Namesrv(args) => cmd::namesrv::run(args, &signals()?).await,
        Command::Broker(BrokerArgs { command: Some(command), .. }) => {
            cmd::broker::administer(command).await
        }
        Command::Broker(args) => cmd::broker::run(args, &signals()?).await,
        Command::Gateway(args) => cmd::gateway::run(args, &signals()?).await,
        Command::Console(args) => cmd::console::run(args, &signals()?).await,
        Command::Node(args) => cmd::node::run(args, &signals()?).await,
        Command::Topic(command) => cmd::topic::run(command).await,
        Command::Group(command) => cmd::group::run(command).await,
        Command::Apply(args) => cmd::apply::run(args).await,
        Command::Export(args) => cmd::apply::export(args).await,
        Command::Import(args) => cmd::apply::import(args).await,
        Command::Lag(args) => cmd::lag::run(args).await,
        Command::Cluster(args) => cmd::cluster::run(args).await,
        Command::Top(args) => cmd::top::run(args).await,
        Command::Clients(args) => cmd::clients::run(args).await,
        Command::Produce(args) => cmd::produce::run(args).await,
        Command::Consume(args) => cmd::consume::run(args).await,
        Command::Message(command) => cmd::message::run(command).await,
        Command::Query(args) => cmd::query::run(args).await,
        Command::Redeliver(args) => cmd::redeliver::run(args).await,
        Command::Delayed(command) => cmd::delayed::run(command).await,
        Command::Tx(command) => cmd::tx::run(command).await,
        Command::Dlq(command) => cmd::dlq::run(command).await,
        Command::Account(command) => cmd::account::run(command).await,
        Command::Acl(command) => cmd::acl::run(command).await,
        Command::Quota(command) => cmd::quota::run(command).await,
        Command::Replica(command) => cmd::replica::run(command).await,
        Command::Replicas(args) => cmd::replicas::run(args).await,
        Command::Promote(args) => cmd::replica::run(ReplicaCommand::Promote(args)).await,
        Command::Tier(command) => cmd::tier::run(command).await,
        Command::Bench(command) => cmd::bench::run(command).await,
        Command::Store(command) => cmd::store::run(command).await,
        Command::Chaos(args) => cmd::chaos::run(args, &signals()?).await,
        Command::Drill(command) => cmd::drill::run(command).await,
        Command::Doctor(args) => cmd::doctor::run(args).await,
        Command::Config(args) => cmd::config::run(&args).await,
        Command::Completion(args) => cmd::completion::run(&args, cli::definition()).await,
        Command::Context(command) => cmd::context::run(command),
        Command::Version(args) => cmd::version::run(&args),
        Command::Man(args) => cmd::man::run(&args, cli::definition()),
        Command::Reference(args) => cmd::reference::run(args, cli::definition()).await,
    }
}
