//! The procedures whose commands list the hosts that need a copy, a restart or a first start.
//!
//! They do only what the list requests, so an incomplete list fails the test.

use std::fs;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::deployment::Deployment;
use super::logs::Disruption;
use super::{advice, views};
use crate::harness::{http, wait};
use crate::reference::cli::{SETUP, capture};
use crate::reference::cluster::Reference;
use crate::reference::host::{CONSOLE_PORT, Host};
use crate::reference::teams::{Account, SHOP, TEAMS};

/// Adds a replica group, which the running applications must start to use.
pub(super) fn add_group(deployment: &mut Deployment<'_>) -> Result<()> {
    let ips = [(); 3].map(|()| deployment.cluster.subnet.next_ip());
    let report = if deployment.cluster.standby.is_empty() {
        change(deployment, "add-group", &[&ips[0], &ips[1], &ips[2]])?
    } else {
        let standby = [(); 3].map(|()| deployment.cluster.subnet.next_ip());
        admit(deployment, "add-group", &ips, "--standby", &standby)?
    };
    deployment.await_finding("broker-not-joined")?;
    let cluster = &deployment.cluster;
    advice::follow(&cluster.cli, &format!("`{} --yes`", text(&report["next"])?), &[])?;
    for team in TEAMS {
        wait::until_ok("a send to the new group", || {
            let leader = cluster.leader_address(text(&report["broker"])?)?;
            let node = cluster.hosts().find(|host| host.broker_address() == leader);
            views::check_stored(node.context("the leader is not a host")?, &team.plain_topic())
        })?;
    }
    deployment.recover_from(Disruption::Graceful)
}

pub(super) fn add_gateway(deployment: &mut Deployment<'_>) -> Result<()> {
    let ip = deployment.cluster.subnet.next_ip();
    // Linux gives every outgoing loopback connection this source address.
    change(deployment, "add-gateway", &[&ip, "--source", "127.0.0.1"])?;
    read_through_gateways(&deployment.cluster)
}

/// Adds a name, under which every console must present a valid certificate and serve its page.
pub(super) fn add_alias(deployment: &mut Deployment<'_>) -> Result<()> {
    let alias = "mq.example";
    change(deployment, "add-alias", &[alias])?;
    let cluster = &deployment.cluster;
    for node in cluster.hosts().filter(|host| !host.is_gateway()) {
        let mut curl = http::curl(&format!("https://{alias}:{CONSOLE_PORT}/login"));
        curl.args(["--connect-to", &format!("{alias}::{}:", node.ip)]);
        curl.arg("--cacert").arg(cluster.cli.ca_file());
        wait::until_ok("the console to accept the alias", || capture(&mut curl))?;
    }
    Ok(())
}

pub(super) fn rotate_secret(deployment: &mut Deployment<'_>) -> Result<()> {
    rotate(deployment, "rotate-secret", "cluster.secret", |_| Ok(()))?;
    deployment.recover_from(Disruption::Graceful)
}

/// Replaces the CA. Only the applications restart, to trust the new CA.
pub(super) fn rotate_ca(deployment: &mut Deployment<'_>) -> Result<()> {
    rotate(deployment, "rotate-ca", "ca.pem", |deployment| {
        let cluster = &deployment.cluster;
        deployment.applications.iter_mut().try_for_each(|application| application.restart(cluster))
    })?;
    read_through_gateways(&deployment.cluster)
}

/// Runs the steps of a rotation, and checks that no node's `file` retains the old value.
fn rotate(
    deployment: &mut Deployment<'_>,
    command: &str,
    file: &str,
    after_preparing: fn(&mut Deployment<'_>) -> Result<()>,
) -> Result<()> {
    let read = |host: &Host<'_>| fs::read_to_string(host.directory.join(file));
    let old = read(&deployment.cluster.nodes[0])?;
    let timeout = format!("--timeout={}s", wait::TIMEOUT.as_secs());
    change(deployment, command, &["prepare", &timeout])?;
    after_preparing(deployment)?;
    for step in ["switch", "finish"] {
        deployment.await_traffic()?;
        change(deployment, command, &[step, &timeout])?;
    }
    for node in deployment.cluster.hosts().filter(|host| !host.is_gateway()) {
        ensure!(!read(node)?.contains(old.trim()), "{} still has the old {file}", node.ip);
    }
    Ok(())
}

/// Runs `hotfire cluster COMMAND DIR ARGUMENTS`, performs the listed changes, and returns its report.
fn change(deployment: &mut Deployment<'_>, command: &str, arguments: &[&str]) -> Result<Value> {
    let output = deployment
        .cluster
        .cli
        .run(&[&["cluster", command, SETUP, "--json"], arguments].concat())?;
    perform(deployment, &output)
}

/// Runs `hotfire cluster COMMAND DIR ACTIVE OPTION STANDBY`, and starts the new nodes for which it waits.
/// Then performs the listed changes, and returns its report.
pub(super) fn admit(
    deployment: &mut Deployment<'_>,
    command: &str,
    active: &[String],
    option: &str,
    standby: &[String],
) -> Result<Value> {
    let cluster = &mut deployment.cluster;
    let mut line = cluster.cli.command(Account::Operator, &["cluster", command, SETUP, "--json"]);
    let mut process =
        cluster.harness.spawn_piped(command, line.args(active).arg(option).args(standby))?;
    let lines = process.take_lines();
    for ip in active.iter().chain(standby) {
        let log = cluster.harness.log_path(command);
        let request = format!("Copy {SETUP}/{ip} to");
        process.await_ready(|| Ok(fs::read_to_string(&log)?.contains(&request)))?;
        let node = cluster.start_node(ip, &cluster.cli.setup_path(ip))?;
        if standby.contains(ip) { &mut cluster.standby } else { &mut cluster.added }.push(node);
    }
    process.await_success(wait::TIMEOUT)?;
    perform(deployment, &lines.recv()?)
}

fn perform(deployment: &mut Deployment<'_>, output: &str) -> Result<Value> {
    let report: Value = serde_json::from_str(output)?;
    for change in views::items(&report["changes"])? {
        let cluster = &mut deployment.cluster;
        let ip = text(&change["host"])?;
        let action = text(&change["action"])?;
        if action == "start" {
            let source = cluster.cli.directory.join(text(&change["directory"])?);
            let host = cluster.start_node(ip, &source)?;
            cluster.added.push(host);
            continue;
        }
        for file in views::items(&change["files"])? {
            find(cluster, ip)?.copy_again(text(file)?)?;
        }
        match action {
            "copy" => {}
            "restart" => cluster.restart(|host| host.ip == ip)?,
            _ => bail!("unknown action in {change}"),
        }
        // The application has the address of only this gateway.
        if action == "restart" && ip == cluster.gateway.ip {
            deployment.recover_from(Disruption::Outage)?;
        }
    }
    Ok(report)
}

/// Reads a message over a new connection to each gateway.
fn read_through_gateways(cluster: &Reference<'_>) -> Result<()> {
    let lead = Account::Lead(SHOP);
    for gateway in cluster.hosts().filter(|host| host.is_gateway()) {
        let mut consume = cluster.cli.command(lead, &["consume", "--context", &lead.name()]);
        consume.args([
            "-n",
            &gateway.gateway_address(),
            "--topic",
            &SHOP.plain_topic(),
            "--last=1",
        ]);
        let bodies = wait::until_ok("the gateway to serve", || capture(&mut consume))?;
        ensure!(!bodies.is_empty(), "the gateway {} returned no message", gateway.ip);
    }
    Ok(())
}

fn find<'c, 'a>(cluster: &'c Reference<'a>, ip: &str) -> Result<&'c Host<'a>> {
    cluster.hosts().find(|host| host.ip == ip).with_context(|| format!("{ip} is not a host"))
}

pub(super) fn text(value: &Value) -> Result<&str> {
    value.as_str().with_context(|| format!("expected a string, but got {value}"))
}
