//! The reference cluster: the deployment that the manual recommends, started with its commands.
//!
//! Three nodes and a gateway run with SYNC_FLUSH, TLS, ACL, deduplication and a bucket. Automatic
//! creation is off, and two teams share the cluster. Features that pass their own tests can still
//! fail together, so the guides, the browser tour and the life-cycle test all use this cluster.

pub(crate) mod bucket;
pub(crate) mod cli;
pub(crate) mod cluster;
mod description;
pub(crate) mod host;
pub(crate) mod teams;

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, bail};

use self::cluster::Reference;
use self::teams::{Account, TEAMS};
use crate::harness::Harness;
use crate::harness::process::Process;
use crate::script;

/// Runs `cargo xtask reference [--set KEY=VALUE]... [-- COMMAND...]`.
pub(crate) fn run(mut arguments: &[&str]) -> Result<()> {
    let mut settings = Vec::new();
    while let ["--set", setting, rest @ ..] = arguments {
        settings.push(*setting);
        arguments = rest;
    }
    match arguments {
        [] => Harness::run(|harness| serve(Reference::start(harness, &settings)?)),
        ["--", program, arguments @ ..] => {
            Harness::run(|harness| exec(&Reference::start(harness, &settings)?, program, arguments))
        }
        _ => bail!("usage: cargo xtask reference [--set KEY=VALUE]... [-- COMMAND...]"),
    }
}

/// Runs a command with the operator's context and the cluster's description.
fn exec(cluster: &Reference<'_>, program: &str, arguments: &[&str]) -> Result<()> {
    let path = cluster.harness.scratch().join("reference.json");
    fs::write(&path, format!("{:#}\n", description::describe(cluster)?))?;
    let mut command = script::command(cluster.harness, program, arguments)?;
    cluster.cli.set_environment(&mut command, Account::Operator);
    command.env("HOTFIRE_REFERENCE", path);
    cluster.harness.spawn_unlogged(program, &mut command)?.await_success(Duration::MAX)
}

/// Starts traffic, prints the addresses and logins, and waits until the task is interrupted.
fn serve(cluster: Reference<'_>) -> Result<()> {
    let _traffic = start_traffic(&cluster)?;
    for node in &cluster.nodes {
        println!("console   {}/ (process {})", node.console_url(), node.pid()?);
    }
    println!("gateway   {}", cluster.gateway_address());
    println!("gRPC      {}", cluster.grpc_endpoints());
    println!("CA        {}", cluster.cli.ca_file().display());
    println!("logs      {}", cluster.harness.scratch().display());
    for account in Account::all() {
        println!("login     {:<12} {}", account.name(), cluster.cli.secret(account)?);
    }
    println!("Each login also has a context. In another terminal:");
    println!(
        "  XDG_CONFIG_HOME={} {} --context shop-lead lag",
        cluster.cli.config_home().display(),
        cluster.cli.binary.display()
    );
    println!("Press Ctrl-C to stop the cluster and delete its files.");
    loop {
        std::thread::park();
    }
}

/// Starts a producer and a consumer for each team, which run until they are dropped.
pub(crate) fn start_traffic<'a>(cluster: &Reference<'a>) -> Result<Vec<Process<'a>>> {
    let mut processes = Vec::new();
    for team in TEAMS {
        let account = Account::Application(team);
        let topic = team.plain_topic();
        let group = team.concurrent_group();
        let mut producer = cluster.cli.command(account, &["bench", "produce", "--topic", &topic]);
        producer.args(["--rate=20", "--size=300", "--connections=1", "--duration=24h"]);
        processes.push(cluster.harness.spawn(&topic, &mut producer)?);
        let mut consumer = cluster.cli.command(account, &["consume", "--topic", &topic]);
        consumer.args(["--group", &group, "--from=first"]).stdout(Stdio::null());
        processes.push(cluster.harness.spawn_unlogged(&group, &mut consumer)?);
    }
    Ok(processes)
}
