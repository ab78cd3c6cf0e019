//! The manual's procedures. Each starts and ends with a healthy cluster.
//!
//! A procedure that disrupts the cluster calls [`Deployment::recover_from`]. Otherwise, any warning
//! or failed send during the procedure fails the test.

use anyhow::{Context, Result, ensure};

use super::deployment::Deployment;
use super::logs::Disruption;
use super::{advice, filter_change, full_disks, generated, rehearsal, sites};
use crate::harness::wait;
use crate::reference::cli::{SETUP, capture};
use crate::reference::cluster::{BROKER_NAME, DEFINITION_FILE, random_secret};
use crate::reference::host::{self, Host};
use crate::reference::teams::{Account, SHOP, TEAMS, TRAVEL};

/// Applies the definition without moving the applications' keys to an added group.
const APPLY: [&str; 4] = ["apply", DEFINITION_FILE, "--yes", "--keep-fifo-placement"];

pub(super) type Procedure = (&'static str, fn(&mut Deployment<'_>) -> Result<()>);

pub(super) const PROCEDURES: &[Procedure] = &[
    ("restart", restart),
    ("kill-leader", kill_leader),
    ("transfer-leader", transfer_leader),
    ("replace-host", replace_host),
    ("renew-certificates", renew_certificates),
    ("rotate-key", rotate_key),
    ("rotate-operator-key", rotate_operator_key),
    ("rotate-secret", generated::rotate_secret),
    ("rotate-ca", generated::rotate_ca),
    ("add-group", generated::add_group),
    ("add-gateway", generated::add_gateway),
    ("add-alias", generated::add_alias),
    ("grant-permission", grant_permission),
    ("pause-group", pause_group),
    ("change-filter", filter_change::run),
    ("rehearse-restore", rehearsal::run),
    ("change-sites", sites::run),
    ("fill-disks", full_disks::run),
];

fn restart(deployment: &mut Deployment<'_>) -> Result<()> {
    deployment.cluster.restart(|host| !host.is_gateway())?;
    deployment.recover_from(Disruption::Graceful)?;
    // The application has the address of only one gateway.
    deployment.cluster.restart(Host::is_gateway)?;
    deployment.recover_from(Disruption::Outage)
}

fn kill_leader(deployment: &mut Deployment<'_>) -> Result<()> {
    let leader = deployment.cluster.leader()?;
    deployment.cluster.nodes[leader].kill()?;
    deployment.await_traffic()?;
    deployment.await_finding("replica-out-of-sync")?;
    deployment.cluster.nodes[leader].start(&deployment.cluster.cli)?;
    deployment.recover_from(Disruption::Outage)
}

fn transfer_leader(deployment: &mut Deployment<'_>) -> Result<()> {
    let cluster = &deployment.cluster;
    let successor = (cluster.leader()? + 1) % cluster.nodes.len();
    cluster.cli.run(&["replica", "transfer", BROKER_NAME, &format!("n{successor}")])?;
    deployment.recover_from(Disruption::Outage)?;
    ensure!(deployment.cluster.leader()? == successor, "n{successor} is not the leader");
    Ok(())
}

/// Loses a machine, and replaces it with the commands that the finding recommends.
fn replace_host(deployment: &mut Deployment<'_>) -> Result<()> {
    let lost = deployment.rng.usize(..deployment.cluster.nodes.len());
    deployment.cluster.nodes[lost].kill()?;
    deployment.await_traffic()?;
    let fix = deployment.await_finding("replica-out-of-sync")?;

    let cluster = &mut deployment.cluster;
    let ip = cluster.subnet.next_ip();
    let mut commands = advice::commands(&cluster.cli, &fix, &[("DIR", SETUP), ("NEW_HOST", &ip)])?;
    let mut replacement = cluster.harness.spawn("replacement", &mut commands[0])?;
    replacement.await_ready(|| Ok(cluster.cli.setup_path(&ip).exists()))?;
    cluster.nodes[lost] = cluster.start_node(&ip, &cluster.cli.setup_path(&ip))?;
    replacement.await_success(wait::TIMEOUT)?;
    // The command for a manual setup requests the same membership, so it must succeed too.
    for alternative in &mut commands[1..] {
        capture(alternative)?;
    }
    // The nodes keep their outdated files, because they must follow the membership without them.
    for gateway in cluster.hosts().filter(|host| host.is_gateway()) {
        gateway.copy_again("gateway.conf")?;
    }
    cluster.restart(Host::is_gateway)?;
    deployment.recover_from(Disruption::Outage)
}

/// Installs certificates that expire soon, and renews them as the finding recommends.
fn renew_certificates(deployment: &mut Deployment<'_>) -> Result<()> {
    let cluster = &deployment.cluster;
    let distribute = || cluster.hosts().try_for_each(|host| host.copy_again("node.pem"));
    cluster.cli.run(&["cluster", "renew", SETUP, "--days", "10"])?;
    distribute()?;
    let fix = deployment.await_finding("certificate-expiring")?;
    advice::follow(&cluster.cli, &fix, &[("DIR", SETUP)])?;
    distribute()
}

/// Replaces the key of a running application, which fails until it restarts with the new key.
fn rotate_key(deployment: &mut Deployment<'_>) -> Result<()> {
    let cluster = &deployment.cluster;
    let application = &mut deployment.applications[deployment.rng.usize(..TEAMS.len())];
    let account = application.account();
    let failures = application.history()?.failures.len();
    cluster.save_key(account, &random_secret())?;
    cluster.cli.run(&APPLY)?;
    wait::until("the old key to be rejected", wait::TIMEOUT, || {
        Ok(application.history()?.failures.len() > failures)
    })?;
    application.restart(cluster)?;
    deployment.recover_from(Disruption::Denied(account))
}

/// Replaces the only administrator's key, with a command that signs with the old key.
fn rotate_operator_key(deployment: &mut Deployment<'_>) -> Result<()> {
    let cluster = &deployment.cluster;
    let key = random_secret();
    host::write_private(&cluster.cli.directory.join("next.key"), &key)?;
    cluster.cli.run(&[
        "account",
        "update",
        &Account::Operator.name(),
        "--secret-file",
        "next.key",
    ])?;
    ensure!(cluster.cli.run(&["account", "list"]).is_err(), "the old key still works");
    cluster.save_key(Account::Operator, &key)?;
    deployment.has_changed_operator_key = true;
    deployment.recover_from(Disruption::Denied(Account::Operator))
}

/// Lets a lead read another team's topic as the denial recommends, and revokes that with `apply`.
fn grant_permission(deployment: &mut Deployment<'_>) -> Result<()> {
    let cli = &deployment.cluster.cli;
    let lead = Account::Lead(SHOP);
    let topic = TRAVEL.ordered_topic();
    let read = || capture(&mut cli.command(lead, &["consume", "--topic", &topic, "--last", "1"]));
    let denial = read().err().context("a lead can read another team's topic")?;
    advice::follow(cli, &denial.to_string(), &[])?;
    ensure!(!read()?.is_empty(), "the lead received no message after the grant");
    cli.run(&APPLY)?;
    ensure!(read().is_err(), "the revoked permission still works");
    deployment.recover_from(Disruption::Denied(lead))
}

/// Pauses a group as its team's lead, and resumes it as the finding recommends.
fn pause_group(deployment: &mut Deployment<'_>) -> Result<()> {
    let cli = &deployment.cluster.cli;
    let team = TEAMS[deployment.rng.usize(..TEAMS.len())];
    let pause = ["group", "update", &team.ordered_group(), "--enabled=false"];
    capture(&mut cli.command(Account::Lead(team), &pause))?;
    advice::follow(cli, &deployment.await_finding("group-paused")?, &[])
}
