//! The sequence of runs, each with its own broker, command and report.

use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};

use tokio::task::block_in_place;

use super::args::ChaosArgs;
use super::process;
use super::summary::{Ending, FaultCounts, Summary, plan_options};
use crate::cmd::apply::InitialDefinitions;
use crate::config::address::reachable;
use crate::failure::Failure;
use crate::node::control::Control;
use crate::node::embedded::Standalone;
use crate::term::output;

/// The bound of a random seed, which keeps it short enough to type.
const RANDOM_SEEDS: u64 = 1_000_000;
/// The variables of RocketMQ's clients, of Spring Boot and of Spring Cloud Stream.
const NAMESRV_VARIABLES: [&str; 3] =
    ["NAMESRV_ADDR", "ROCKETMQ_NAME_SERVER", "SPRING_CLOUD_STREAM_ROCKETMQ_BINDER_NAMESERVER"];
const GRPC_VARIABLE: &str = "HOTFIRE_GRPC_ADDR";

/// Runs the command until it fails or has passed all runs.
pub(crate) async fn run(args: ChaosArgs, control: &Control) -> Result<(), Failure> {
    let builder = args.server()?;
    args.check_report()?;
    let definitions = args.import.as_deref().map(InitialDefinitions::read).transpose();
    let definitions = definitions.map_err(Failure::usage_error)?;
    write_report(&args, "").map_err(Failure::usage_error)?;
    let first_seed =
        args.seed.unwrap_or_else(|| RandomState::new().hash_one("seed") % RANDOM_SEEDS);
    let mut total = FaultCounts::default();
    for index in 0..args.runs {
        let plan = args.plan(first_seed.wrapping_add(u64::from(index)))?;
        if !args.json {
            // The seed must be in the log even if the command hangs and its CI job is killed.
            output::status(&format!("run {} of {}: {}", index + 1, args.runs, plan_options(&plan)));
        }
        let server = block_in_place(|| builder.clone().chaos(plan.clone()).launch())?;
        if let Some(definitions) = &definitions {
            definitions.create(reachable(&server.direct_namesrv_addr().to_string())).await?;
        }
        let ending = serve(&args.command, environment(&server), control).await?;
        let report = block_in_place(|| server.finish_chaos()).expect("the server has a plan");
        let stopped = block_in_place(|| server.shutdown());

        let summary = Summary { plan, report, ending, is_strict: args.strict };
        let lines = if args.json { vec![summary.json().to_string()] } else { summary.lines() };
        for line in &lines {
            output::status(line);
        }
        write_report(&args, &summary.report.to_json_lines())?;
        stopped.map_err(|error| Failure::from_error("the temporary broker failed", &error))?;
        let (status, _) = summary.verdict();
        if status != 0 {
            return Err(Failure::already_reported().exit_code(status));
        }
        total.add(&summary);
    }
    if args.runs > 1 && !args.json {
        output::status(&format!("all {} runs passed; injected: {total}", args.runs));
    }
    Ok(())
}

/// Returns the variables that direct clients to the server.
fn environment(server: &Standalone) -> Vec<(&'static str, String)> {
    let namesrv = reachable(&server.namesrv_addr().to_string());
    let mut variables = Vec::from(NAMESRV_VARIABLES.map(|name| (name, namesrv.clone())));
    variables.extend(server.grpc_addr().map(|grpc| (GRPC_VARIABLE, reachable(&grpc.to_string()))));
    variables
}

/// Runs the command. Without a command, prints the variables and waits for a stop signal.
async fn serve(
    words: &[OsString],
    variables: Vec<(&'static str, String)>,
    control: &Control,
) -> Result<Ending, Failure> {
    let Some((program, arguments)) = words.split_first() else {
        let lines: Vec<String> =
            variables.iter().map(|(name, value)| format!("export {name}={value}")).collect();
        output::announce(&lines);
        control.stop_requested().await;
        return Ok(Ending::Stopped);
    };
    if let Some(status) = process::interruption(control).await {
        return Ok(Ending::Interrupted(status));
    }
    let mut command = process::command(program);
    // Inherited values would direct the command to another cluster.
    command.env_remove("HOTFIRE_CONTEXT").env_remove(GRPC_VARIABLE);
    command.args(arguments).envs(variables);
    let status = process::run(command, control).await?;
    Ok(match process::interruption(control).await {
        Some(signalled) if status == 0 => Ending::Interrupted(signalled),
        Some(_) => Ending::Interrupted(status),
        None => Ending::Exited(status),
    })
}

fn write_report(args: &ChaosArgs, lines: &str) -> Result<(), Failure> {
    let Some(path) = &args.report else { return Ok(()) };
    std::fs::write(path, lines).map_err(|error| {
        Failure::from_error(format!("failed to write the report {}", path.display()), &error)
    })
}
