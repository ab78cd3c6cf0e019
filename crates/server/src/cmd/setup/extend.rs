//! `hotfire cluster generate`, `add-group`, `add-gateway` and `add-alias`.

use std::time::Duration;

use clap::Args;

use super::directory::ClusterDirectory;
use super::generator::{self, GeneratorOptions};
use super::host::Host;
use super::layout::{self, GATEWAY_PORT};
use super::plan::{Planner, Purpose};
use super::report::Report;
use super::standby::{self, NewStandby};
use super::{admission, unlisted};
use crate::cmd::common::contexts::{self, Contexts};
use crate::cmd::common::tool::Tool;
use crate::failure::Failure;
use crate::term::{escape, output};

/// Arguments of `cluster generate`.
#[derive(Debug, Args)]
pub(crate) struct GenerateArgs {
    #[command(flatten)]
    options: GeneratorOptions,
    /// Show the changes without writing them
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `cluster add-group`.
#[derive(Debug, Args)]
pub(crate) struct AddGroupArgs {
    #[command(flatten)]
    options: GeneratorOptions,
    /// Names or IP addresses of the new hosts, usually three or five
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<Host>,
    /// Continue without verifying at the name servers that the new broker name is unused
    #[arg(long, conflicts_with = "standby")]
    offline: bool,
    /// Give the group these one, three or five hosts at the standby site, and wait until they replicate.
    /// Required in a cluster with a standby
    #[arg(long, value_name = "HOST", num_args = 1..)]
    standby: Vec<Host>,
    /// With --standby, wait this long for the nodes to start, and again for each to catch up
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = text::duration)]
    timeout: Duration,
}

/// Arguments of `cluster add-gateway`.
#[derive(Debug, Args)]
pub(crate) struct AddGatewayArgs {
    #[command(flatten)]
    options: GeneratorOptions,
    /// Name or IP address of the gateway's host
    #[arg(value_name = "HOST")]
    host: Host,
    /// Trust gateways that connect from this IP address or CIDR block. Required if the gateway has a
    /// host name. Can be repeated [default: the gateway's address]
    #[arg(long, alias = "gateway-source", value_name = "ADDRESS", value_parser = layout::source)]
    source: Vec<String>,
}

/// Arguments of `cluster add-alias`.
#[derive(Debug, Args)]
pub(crate) struct AddAliasArgs {
    #[command(flatten)]
    options: GeneratorOptions,
    /// Name or IP address that clients connect to
    #[arg(value_name = "ALIAS")]
    alias: Host,
}

/// Applies the operator's edits of `cluster.json`.
pub(crate) fn generate(args: &GenerateArgs) -> Result<(), Failure> {
    let GeneratorOptions { validity, json, .. } = args.options;
    let purpose = Purpose::Reconcile;
    let mut cluster = ClusterDirectory::open(&args.options.directory)?;
    if args.dry_run {
        let report =
            Report::new(&cluster, &Planner { cluster: &cluster, purpose, validity }.plan()?);
        report.print_warnings();
        output::status("dry run: no file was written");
        return report.print(json);
    }
    generator::run(&mut cluster, purpose, validity, |cluster, report| {
        if cluster
            .record
            .base
            .as_ref()
            .is_some_and(|base| base.layout.nodes != cluster.layout.nodes)
        {
            cluster.update_contexts()?;
        }
        report.print(json)
    })
}

/// Adds a replica group under the first unused name after that of the first group. Running gateways
/// open the ports of those names by themselves.
pub(crate) async fn add_group(args: &AddGroupArgs) -> Result<(), Failure> {
    let options = &args.options;
    let group = layout::new_group(&args.hosts)?;
    let mut cluster = ClusterDirectory::open(&options.directory)?;
    let sites = sites_of_new_group(&cluster, &args.standby).await?;
    let first = cluster.layout.first_broker().to_owned();
    let groups = &mut cluster.layout.groups;
    let mut ports = layout::broker_names().zip(GATEWAY_PORT..).filter(|(name, _)| *name > first);
    // A repeated command finds the standby hosts after the others.
    let is_same = |listed: &layout::Group| {
        listed.iter().take(group.len()).eq(&group)
            && (sites.is_some() || listed.len() == group.len())
    };
    let repeated = ports.clone().find(|(name, _)| groups.get(name).is_some_and(is_same));
    let (name, port) = repeated
        .or_else(|| ports.find(|(name, _)| !groups.contains_key(name)))
        .ok_or_else(|| Failure::new("all names up to broker-z are in use").usage_error())?;
    let is_new = !groups.contains_key(&name);
    groups.entry(name.clone()).or_insert(group);
    // The first files omit the standby, because a new group makes every listed member a voter.
    let mut with_standby = None;
    if let Some((active, standby)) = &sites {
        args.hosts
            .iter()
            .filter(|_| is_new)
            .for_each(|host| cluster.layout.sites.assign(host, active));
        let mut layout = cluster.layout.clone();
        let nodes = standby::list_hosts(&mut layout, &name, standby, &args.standby)?;
        layout.check()?;
        with_standby = Some((standby, layout, nodes));
    }
    if is_new {
        cluster.layout.check()?;
        unlisted::require_unused_name(&cluster, &name, args.offline).await?;
    }
    let mut join = format!("hotfire broker join {name}");
    let contexts = Contexts::load()?;
    let context = &cluster.layout.name;
    if contexts.contexts.contains_key(context) && contexts.current.as_ref() != Some(context) {
        join = format!("{join} --context {}", escape::shell_word(context));
    }
    let mut remaining = Report::default();
    generator::run(&mut cluster, Purpose::Change, options.validity, |cluster, mut report| {
        if !cluster.layout.gateways.is_empty() {
            report.notes.push(format!("Open port {port} of the gateways, which serves {name}."));
        }
        report.broker = Some(name.clone());
        if with_standby.is_none() {
            report.next = Some(join);
            return report.print(options.json);
        }
        report.instructions().iter().for_each(|line| output::status(line));
        report.changes.retain(|change| change.role != "node" || !args.hosts.contains(&change.host));
        report.next = Some(join);
        remaining = report;
        Ok(())
    })?;
    let Some((site, layout, nodes)) = with_standby else { return Ok(()) };
    // The second run continues from the files that the first run has written.
    drop(cluster);
    let mut cluster = ClusterDirectory::open(&options.directory)?;
    let namesrv = layout.namesrv();
    cluster.layout = layout;
    let standby = NewStandby { site, nodes, timeout: args.timeout, earlier: remaining };
    standby.admit(&mut cluster, namesrv, options).await
}

/// Returns the active site and the standby site, or `None` in a cluster without a standby.
async fn sites_of_new_group(
    cluster: &ClusterDirectory,
    standby_hosts: &[Host],
) -> Result<Option<(String, String)>, Failure> {
    let layout = &cluster.layout;
    match (layout.sites.has_standby(), standby_hosts.is_empty()) {
        (false, true) => return Ok(None),
        (false, false) => {
            return Err(Failure::new("the cluster has no standby")
                .remedy("omit --standby, or run `hotfire cluster add-standby` first")
                .usage_error());
        }
        (true, true) => {
            return Err(Failure::new("the new group needs hosts at the standby site too")
                .remedy("list them after --standby")
                .usage_error());
        }
        (true, false) => {
            standby::require_site_size(standby_hosts.len(), &["the new group".to_owned()])?
        }
    }
    contexts::select_with_tls(cluster.prepare_context()?)?;
    let tool = Tool::start(Some(layout.namesrv()))?;
    let active = admission::active_site(&tool, layout, layout.first_broker()).await;
    tool.client.shutdown().await;
    let active = active?;
    Ok(layout.sites.other(&active).map(|standby| (active.clone(), standby.to_owned())))
}

/// Adds a gateway, and lets the brokers trust its source address.
pub(crate) fn add_gateway(args: &AddGatewayArgs) -> Result<(), Failure> {
    let AddGatewayArgs { options, host, source } = args;
    let mut cluster = ClusterDirectory::open(&options.directory)?;
    cluster.layout.trust_gateway(host, source, "--source")?;
    if !cluster.layout.gateways.contains(host) {
        cluster.layout.gateways.push(host.clone());
    }
    generator::run(&mut cluster, Purpose::Change, options.validity, |_, report| {
        report.print(options.json)
    })
}

/// Adds a name to every certificate.
pub(crate) fn add_alias(args: &AddAliasArgs) -> Result<(), Failure> {
    let AddAliasArgs { options, alias } = args;
    let mut cluster = ClusterDirectory::open(&options.directory)?;
    if !cluster.layout.aliases.contains(alias) {
        cluster.layout.aliases.push(alias.clone());
    }
    generator::run(&mut cluster, Purpose::Change, options.validity, |_, report| {
        report.print(options.json)
    })
}
