//! The rehearsal of a group restore beside the running cluster, which must not notice it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};

use super::deployment::Deployment;
use super::logs::Disruption;
use super::views;
use crate::harness::wait;
use crate::reference::bucket::Bucket;
use crate::reference::cli::capture;
use crate::reference::cluster::{self, BROKER_NAME, Reference};
use crate::reference::host::Host;
use crate::reference::teams::{Account, SHOP, TEAMS};

/// The manual's command that removes a backup's references to its node.
const DETACH: &str =
    "rm -rf node.id namesrv config/accountHistory.json* config/appliedChanges.json*";

pub(super) fn run(deployment: &mut Deployment<'_>) -> Result<()> {
    commit_addresses(&mut deployment.cluster)?;
    deployment.recover_from(Disruption::Outage)?;
    let backed_up = deployment.histories()?;
    let backup = back_up_follower(&mut deployment.cluster)?;
    deployment.recover_from(Disruption::Outage)?;
    let epoch = views::epoch(&deployment.cluster)?;

    let ips = [(); 3].map(|()| deployment.cluster.subnet.next_ip());
    let cluster = &deployment.cluster;
    let name = format!("rehearsal-{}", ips[0]);
    let bucket = cluster.bucket.copy(cluster.harness)?;
    let _nodes = restore(cluster, &name, &ips, &backup, &bucket)?;
    if deployment.has_changed_operator_key {
        let namesrv = ips.map(|ip| format!("{ip}:9876")).join(";");
        let mut add =
            cluster.cli.command(Account::Operator, &["context", "add", &name, "-n", &namesrv]);
        add.args(["--tls-config", &format!("{name}/operator/client.toml")]);
        add.args(["--access-key", &Account::Operator.name(), "--secret-file"]);
        capture(add.arg(cluster.cli.secret_file(Account::Operator)))?;
    }
    let on_copy =
        |arguments: &[&str]| cluster.cli.run(&[&["--context", &name], arguments].concat());
    wait::until_ok("the restored group", || on_copy(&["cluster", "check"]))?;
    for (team, history) in TEAMS.into_iter().zip(backed_up) {
        let topic = team.ordered_topic();
        let restored = on_copy(&["consume", "--topic", &topic, "--from=first", "--until-end"])?;
        for body in history.ordered_bodies() {
            ensure!(restored.lines().any(|line| line == body), "the copy of {topic} lacks {body}");
        }
    }

    // The application would fail if this deletion reached the original cluster.
    on_copy(&["topic", "delete", &SHOP.ordered_topic(), "--yes"])?;
    deployment.verify()?;
    ensure!(views::epoch(&deployment.cluster)? == epoch, "the rehearsal caused an election");
    Ok(())
}

/// Adds and removes a learner, because stored addresses apply only after a membership change.
fn commit_addresses(cluster: &mut Reference<'_>) -> Result<()> {
    let learner = format!("n9-{}:40911", cluster.subnet.next_ip());
    cluster.cli.run(&["replica", "add", BROKER_NAME, &learner, "--learner"])?;
    cluster.cli.run(&["replica", "remove", BROKER_NAME, "n9"])?;
    Ok(())
}

/// Stops a follower, copies its store, and starts it again.
fn back_up_follower(cluster: &mut Reference<'_>) -> Result<PathBuf> {
    let backup = cluster.harness.scratch().join("backup");
    let follower = (cluster.leader()? + 1) % cluster.nodes.len();
    let node = &mut cluster.nodes[follower];
    node.stop()?;
    capture(Command::new("cp").arg("-aT").arg(node.directory.join("data")).arg(&backup))?;
    node.start(&cluster.cli)?;
    Ok(backup)
}

/// Starts a new cluster with the context `name`. Its first node receives the backup.
fn restore<'a>(
    original: &Reference<'a>,
    name: &str,
    ips: &[String; 3],
    backup: &Path,
    bucket: &Bucket<'_>,
) -> Result<Vec<Host<'a>>> {
    let cli = &original.cli;
    cli.run(&["cluster", "init", &ips[0], &ips[1], &ips[2], "--out", name])?;
    let setup = cli.directory.join(name);
    capture(Command::new("sh").args(["-c", DETACH]).current_dir(backup))?;
    std::fs::rename(backup, setup.join(&ips[0]).join("data"))?;
    let start = |ip: &String| {
        let source = setup.join(ip);
        cluster::add_settings(&source, bucket, &[])?;
        original.start_node(ip, &source)
    };
    ips.iter().map(start).collect()
}
