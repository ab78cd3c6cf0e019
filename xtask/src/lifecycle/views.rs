//! Compares the operator's views of the cluster: the command line, the consoles and the metrics.

use std::collections::BTreeSet;
use std::net::ToSocketAddrs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::application::Application;
use crate::harness::http;
use crate::reference::cli::capture;
use crate::reference::cluster::Reference;
use crate::reference::host::Host;
use crate::reference::teams::Account;

/// Returns the findings of `cluster check`. Fails unless the console and the metrics of every running
/// node agree with them, and with the processes that run.
pub(super) fn agreed_findings(cluster: &Reference<'_>) -> Result<Vec<Value>> {
    let findings = cluster.cli.query(&["cluster", "check"])?;
    let expected = BTreeSet::from_iter(findings.iter().map(identify));
    let leader = &cluster.nodes[cluster.leader()?];
    let running = Vec::from_iter(cluster.nodes.iter().filter(|node| node.is_running()));
    let mut exported = BTreeSet::new();
    let kinds = BTreeSet::from_iter(findings.iter().filter_map(|finding| finding["kind"].as_str()));
    let is_original =
        |address: &&str| cluster.added.iter().all(|host| host.broker_address() != *address);
    for node in cluster.hosts().filter(|host| host.is_running() && !host.is_gateway()) {
        let ip = &node.ip;
        let overview = console(cluster, node, Account::Operator, "overview")?;
        ensure!(overview["complete"] == true, "the overview of {ip} is incomplete");
        let alerts = items(&overview["alerts"])?;
        let shown = BTreeSet::from_iter(alerts.iter().map(|alert| identify(&alert["finding"])));
        ensure!(
            shown == expected,
            "`cluster check` reports {expected:?}, but the console of {ip} shows {}",
            overview["alerts"]
        );
        let leaders = items(&overview["brokers"])?.iter().filter(|row| row["role"] == "leader");
        let leaders =
            Vec::from_iter(leaders.filter_map(|row| row["address"].as_str()).filter(is_original));
        ensure!(
            leaders == [leader.broker_address()],
            "the console of {ip} shows the leaders {leaders:?}"
        );

        let checked = Metrics(capture(&mut console_request(cluster, node, "metrics"))?);
        let alerting = checked.finding_kinds("hotfire_cluster_findings");
        ensure!(
            checked.0.contains("\nhotfire_cluster_check_complete 1\n") && alerting == kinds,
            "`cluster check` reports {kinds:?}, but the console of {ip} exports {}",
            checked.0
        );
    }
    for node in &running {
        let ip = &node.ip;
        let metrics = Metrics::scrape(node)?;
        let is_leader = *ip == leader.ip;
        ensure!(
            metrics.sum("hotfire_leader", "")? == usize::from(is_leader),
            "{ip} exports the wrong role"
        );
        if is_leader {
            let in_sync = metrics.sum("hotfire_replica_in_sync", "")?;
            ensure!(in_sync + 1 == running.len(), "{ip} exports {in_sync} followers in sync");
        }
        for name in ["hotfire_findings", "hotfire_group_findings"] {
            exported.extend(metrics.finding_kinds(name).into_iter().map(str::to_owned));
        }
    }
    if kinds.contains("standby-lagging") {
        // The check reports the standby's name servers with their site. A replica cannot recognise them.
        exported.remove("namesrv-unreachable");
    }
    // A replica exports only the findings about itself and its consumer groups.
    ensure!(
        exported.iter().all(|kind| kinds.contains(kind.as_str())),
        "`cluster check` reports {expected:?}, but the metrics have {exported:?}"
    );
    Ok(findings)
}

/// Fails unless the metrics and the team lead's console show the application's consumers and sends.
pub(super) fn check_application(
    cluster: &Reference<'_>,
    application: &Application<'_>,
) -> Result<()> {
    let team = application.team;
    let leader = &cluster.nodes[cluster.leader()?];
    let minimum = application.history()?.ordered_bodies().len();
    let metrics = Metrics::scrape(leader)?;
    let topic = team.ordered_topic();
    let stored = metrics.stored(&topic)?;
    ensure!(stored >= minimum, "the metrics count {stored} of the {minimum} messages of {topic}");

    let groups = console(cluster, leader, Account::Lead(team), "groups")?;
    for group in [team.concurrent_group(), team.ordered_group()] {
        let row = items(&groups["items"])?.iter().find(|row| row["name"] == group);
        let shown = &row.with_context(|| format!("the console lacks {group}"))?["consumers"];
        let label = format!("consumer_group=\"{group}\"");
        let exported = metrics.sum("rocketmq_consumer_connections", &label)?;
        ensure!(
            *shown == 1 && exported == 1,
            "{group} has one consumer, but the console shows {shown} and the metrics {exported}"
        );
    }
    Ok(())
}

/// Fails unless `hotfire cluster` lists each gateway once.
pub(super) fn check_gateways(cluster: &Reference<'_>) -> Result<()> {
    let listed = cluster.cli.run(&["cluster", "--gateways", "--json"])?;
    for address in cluster.hosts().filter(|host| host.is_gateway()).map(Host::gateway_address) {
        // A gateway reports its listen address, even if it has a host name.
        let resolved = address.to_socket_addrs()?.next();
        let address = resolved.with_context(|| format!("failed to resolve {address}"))?.to_string();
        let count = listed.lines().filter(|line| line.contains(&address)).count();
        ensure!(count == 1, "expected the gateway {address} once in: {listed}");
    }
    Ok(())
}

/// Fails unless the leader `node` has stored a message of `topic`.
pub(super) fn check_stored(node: &Host<'_>, topic: &str) -> Result<()> {
    ensure!(Metrics::scrape(node)?.stored(topic)? > 0, "{} has no message of {topic}", node.ip);
    Ok(())
}

/// Returns the leader's epoch, which every election changes.
pub(super) fn epoch(cluster: &Reference<'_>) -> Result<usize> {
    Metrics::scrape(&cluster.nodes[cluster.leader()?])?.sum("hotfire_epoch", "")
}

fn identify(finding: &Value) -> String {
    ["kind", "broker", "name"].map(|field| finding[field].as_str().unwrap_or("-")).join(" ")
}

pub(super) fn items(list: &Value) -> Result<&Vec<Value>> {
    list.as_array().with_context(|| format!("expected a list, but got {list}"))
}

fn console(
    cluster: &Reference<'_>,
    node: &Host<'_>,
    account: Account,
    page: &str,
) -> Result<Value> {
    let login = format!("{}:{}", account.name(), cluster.cli.secret(account)?);
    let mut curl = console_request(cluster, node, &format!("api/v1/{page}"));
    Ok(serde_json::from_str(&capture(curl.args(["--user", &login]))?)?)
}

fn console_request(cluster: &Reference<'_>, node: &Host<'_>, path: &str) -> Command {
    let mut curl = http::curl(&format!("{}/{path}", node.console_url()));
    curl.arg("--cacert").arg(cluster.cli.ca_file());
    curl
}

/// One scrape in Prometheus's text format.
struct Metrics(String);

impl Metrics {
    fn scrape(node: &Host<'_>) -> Result<Self> {
        capture(&mut http::curl(&node.metrics_url())).map(Self)
    }

    /// Returns the labels and the value of each series of a metric.
    fn series(&self, name: &str) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .lines()
            .filter_map(move |line| line.strip_prefix(name)?.strip_prefix('{')?.rsplit_once("} "))
    }

    /// Adds the series whose labels contain `label`. Fails if there is none.
    fn sum(&self, name: &str, label: &str) -> Result<usize> {
        let series = Vec::from_iter(self.series(name).filter(|(labels, _)| labels.contains(label)));
        ensure!(!series.is_empty(), "the metrics lack {name}{{{label}}}");
        series.iter().map(|(_, value)| Ok(value.parse::<usize>()?)).sum()
    }

    fn stored(&self, topic: &str) -> Result<usize> {
        self.sum("rocketmq_producer_offset", &format!("topic=\"{topic}\""))
    }

    fn finding_kinds<'a>(&'a self, name: &'a str) -> BTreeSet<&'a str> {
        let active = self.series(name).filter(|(_, value)| *value != "0");
        active.filter_map(|(labels, _)| labels.split_once("kind=\"")?.1.split('"').next()).collect()
    }
}
