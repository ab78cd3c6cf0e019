//! Adds a standby for two broker names, switches to it and back, loses the active site, and lets that
//! site return. The standby remains, so the later procedures must include it.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::deployment::Deployment;
use super::generated::{self, text};
use super::history::History;
use super::logs::Disruption;
use super::{advice, views};
use crate::harness::wait;
use crate::reference::cli::SETUP;
use crate::reference::cluster::Reference;
use crate::reference::host::Host;

pub(super) fn run(deployment: &mut Deployment<'_>) -> Result<()> {
    add_standby(deployment).context("failed to add the standby")?;
    for site in ["west", "main"] {
        switch(deployment, site).with_context(|| format!("failed to switch to {site}"))?;
    }
    let unreplicated = lose_active_site(deployment).context("failed to take over")?;
    return_old_site(deployment, &unreplicated).context("the old site failed to return")?;
    switch(deployment, "main").context("failed to switch back after the takeover")
}

fn add_standby(deployment: &mut Deployment<'_>) -> Result<()> {
    let cluster = &mut deployment.cluster;
    let count = active_nodes(cluster).count();
    let ips = Vec::from_iter((0..count).map(|_| cluster.subnet.next_ip()));
    generated::admit(deployment, "add-standby", &[], "--site=west", &ips)?;
    // The gRPC application needs the endpoints of both sites.
    for application in &mut deployment.applications {
        application.restart(&deployment.cluster)?;
    }
    deployment.recover_from(Disruption::Outage)?;
    if count == deployment.cluster.nodes.len() { generated::add_group(deployment) } else { Ok(()) }
}

fn switch(deployment: &mut Deployment<'_>, site: &str) -> Result<()> {
    deployment.cluster.cli.run(&["cluster", "switch", SETUP, site])?;
    exchange_sites(&mut deployment.cluster);
    deployment.recover_from(Disruption::Outage)?;
    deployment.verify()
}

/// Stops the standby, and then loses the active site. Returns the topics and bodies of the ordered
/// messages that only the lost site has.
fn lose_active_site(deployment: &mut Deployment<'_>) -> Result<Vec<(String, String)>> {
    let replicated = deployment.histories()?;
    deployment.await_traffic()?;
    let takeover = ["cluster", "switch", SETUP, "west", "--accept-loss", "--yes"];
    ensure!(deployment.cluster.cli.run(&takeover).is_err(), "the standby replaced a running site");

    deployment.cluster.standby.iter_mut().try_for_each(Host::kill)?;
    let before_loss = deployment.histories()?;
    deployment.await_finding("standby-lagging")?;
    let findings = views::agreed_findings(&deployment.cluster)?;
    ensure!(findings.len() == 1, "the standby's outage has several findings: {findings:?}");
    deployment.await_traffic()?;
    deployment.check_sends().context("the active site depends on its standby")?;

    let cluster = &mut deployment.cluster;
    active_nodes(cluster).try_for_each(Host::kill)?;
    cluster.standby.iter_mut().try_for_each(|node| node.start(&cluster.cli))?;
    let fix = wait::until_ok("the advice to take over", || {
        let findings = cluster.cli.query(&["cluster", "check"])?;
        let mut fixes = findings.iter().filter_map(|finding| finding["fix"].as_str());
        let fix = fixes.find(|fix| fix.contains("cluster switch"));
        fix.map(str::to_owned).with_context(|| format!("the findings are {findings:?}"))
    })?;
    let mut unreplicated = Vec::new();
    for (index, application) in deployment.applications.iter_mut().enumerate() {
        let history = application.history()?;
        application.lost = history.acknowledged_since(&replicated[index]);
        let topic = application.team.ordered_topic();
        let bodies = later_ordered_bodies(&history, &before_loss[index]);
        unreplicated.extend(bodies.into_iter().map(|body| (topic.clone(), body)));
    }
    advice::follow(
        &cluster.cli,
        &fix,
        &[("DIR", SETUP), ("--accept-loss", "--accept-loss --yes")],
    )?;
    exchange_sites(cluster);
    // The running consumers are ahead of the new log, and must skip none of its messages.
    deployment.await_traffic()?;
    deployment.await_traffic()?;
    deployment.await_finding("standby-lagging")?;
    Ok(unreplicated)
}

/// Returns the ordered messages that were sent after `earlier`. The next one may have been in flight.
fn later_ordered_bodies(history: &History, earlier: &History) -> Vec<String> {
    history.ordered_bodies().split_off(earlier.ordered_bodies().len()).into_iter().skip(1).collect()
}

/// Starts the old site, which must report the `unreplicated` messages, and then ends all findings.
fn return_old_site(
    deployment: &mut Deployment<'_>,
    unreplicated: &[(String, String)],
) -> Result<()> {
    let cluster = &mut deployment.cluster;
    cluster.standby.iter_mut().try_for_each(|node| node.start(&cluster.cli))?;
    wait::until_ok("the old site to catch up", || {
        cluster.cli.run(&["cluster", "switch", SETUP, "main", "--dry-run"])
    })?;
    deployment.await_finding("data-set-aside")?;
    let cluster = &deployment.cluster;
    let mut set_aside = BTreeSet::new();
    for node in &cluster.standby {
        for directory in fs::read_dir(node.directory.join("data/set-aside"))? {
            let path = directory?.path();
            for message in cluster.cli.query(&["store", "dump", &path.to_string_lossy()])? {
                let field = |name: &str| message[name].as_str().unwrap_or_default().to_owned();
                set_aside.insert((field("topic"), field("body")));
            }
            fs::remove_dir_all(path)?;
        }
    }
    ensure!(!unreplicated.is_empty(), "the takeover lost no message");
    let missing = Vec::from_iter(unreplicated.iter().filter(|lost| !set_aside.contains(*lost)));
    ensure!(missing.is_empty(), "these messages were not set aside: {missing:?}");

    for backup in cluster.cli.query(&["tier", "status"])? {
        let broker = text(&backup["broker"])?;
        for history in backup["otherHistories"].as_array().into_iter().flatten().map(Value::as_str)
        {
            let history = history.context("a history has no id")?;
            cluster.cli.run(&["tier", "delete-history", broker, history, "--force", "--yes"])?;
        }
        cluster.cli.run(&["broker", "end-lost-tail", broker, "--yes"])?;
    }
    deployment.recover_from(Disruption::Takeover)
}

fn active_nodes<'c, 'a>(cluster: &'c mut Reference<'a>) -> impl Iterator<Item = &'c mut Host<'a>> {
    cluster.nodes.iter_mut().chain(&mut cluster.added).filter(|host| !host.is_gateway())
}

/// Records that the standby has become the active site.
fn exchange_sites(cluster: &mut Reference<'_>) {
    let mut standby = std::mem::take(&mut cluster.standby);
    active_nodes(cluster).zip(&mut standby).for_each(|(one, other)| std::mem::swap(one, other));
    cluster.standby = standby;
}
