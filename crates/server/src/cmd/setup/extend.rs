//! `hotfire cluster generate`, `add-group`, `add-gateway` and `add-alias`.

use clap::Args;

use super::directory::ClusterDirectory;
use super::generator::{self, GeneratorOptions};
use super::host::Host;
use super::layout::{self, GATEWAY_PORT};
use super::plan::{Planner, Purpose};
use super::report::Report;
use super::unlisted;
use crate::cmd::common::contexts::Contexts;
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
    #[arg(long)]
    offline: bool,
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
    let first = cluster.layout.first_broker().to_owned();
    let groups = &mut cluster.layout.groups;
    let mut ports = layout::broker_names().zip(GATEWAY_PORT..).filter(|(name, _)| *name > first);
    let repeated = ports.clone().find(|(name, _)| groups.get(name) == Some(&group));
    let (name, port) = repeated
        .or_else(|| ports.find(|(name, _)| !groups.contains_key(name)))
        .ok_or_else(|| Failure::new("all names up to broker-z are in use").usage_error())?;
    if groups.insert(name.clone(), group).is_none() {
        cluster.layout.check()?;
        unlisted::require_unused_name(&cluster, &name, args.offline).await?;
    }
    let mut join = format!("hotfire broker join {name}");
    let contexts = Contexts::load()?;
    let context = &cluster.layout.name;
    if contexts.contexts.contains_key(context) && contexts.current.as_ref() != Some(context) {
        join = format!("{join} --context {}", escape::shell_word(context));
    }
    generator::run(&mut cluster, Purpose::Change, options.validity, |cluster, mut report| {
        if !cluster.layout.gateways.is_empty() {
            report.notes.push(format!("Open port {port} of the gateways, which serves {name}."));
        }
        report.next = Some(join);
        report.broker = Some(name);
        report.print(options.json)
    })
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
