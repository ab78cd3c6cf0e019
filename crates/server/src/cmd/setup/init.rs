//! `hotfire cluster init`: writes the directories of a new cluster, without contacting its hosts.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use super::authority::Validity;
use super::directory::ClusterDirectory;
use super::host::Host;
use super::layout::{self, GATEWAY_PORT, LAYOUT, Layout, OPERATOR};
use super::old_cluster::{self, OldCluster, Relaxation};
use super::plan::Purpose;
use super::sites::{self, Sites};
use super::{files, generator};
use crate::cmd::account::secret;
use crate::cmd::common::contexts::{Context, Contexts};
use crate::cmd::context::context_name;
use crate::failure::Failure;
use crate::term::{escape, output};

/// Arguments of `cluster init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Names or IP addresses of the hosts, usually three or five
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<Host>,
    /// Write the files to this new or empty directory
    #[arg(long, value_name = "DIR", default_value = "hotfire-cluster")]
    out: PathBuf,
    /// Save the context under this name [default: the name of the directory]
    #[arg(long, value_parser = context_name)]
    name: Option<String>,
    /// Join the running RocketMQ cluster that has these name servers. If it has ACL, set
    /// HOTFIRE_ACCESS_KEY and HOTFIRE_SECRET_KEY to its administrator's account
    #[arg(long, value_name = "HOST:PORT[;…]", value_parser = layout::name_servers)]
    join: Option<String>,
    /// Join the cluster with this name. Required if the name servers have several clusters
    #[arg(long, value_name = "NAME", requires = "join")]
    cluster: Option<String>,
    /// Give the site of these hosts this name, which `cluster switch` uses once the cluster has a
    /// standby [default: main]
    #[arg(long, value_name = "NAME", value_parser = sites::name)]
    site: Option<String>,
    /// Also accept clients without TLS. The servers still connect to each other with TLS
    #[arg(long)]
    allow_plaintext: bool,
    /// Turn off the automatic creation of topics and consumer groups, so that a mistyped name fails
    #[arg(long)]
    no_auto_create: bool,
    /// Also prepare a gateway on this host. Can be repeated
    #[arg(long, value_name = "HOST")]
    gateway: Vec<Host>,
    /// Trust gateways that connect from this IP address or CIDR block. Required if a gateway has a
    /// host name. Can be repeated [default: the addresses in --gateway]
    #[arg(long, value_name = "ADDRESS", requires = "gateway", value_parser = layout::source)]
    gateway_source: Vec<String>,
    /// Add this name or address, such as a load balancer's, to every certificate. Can be repeated
    #[arg(long, value_name = "HOST")]
    alias: Vec<Host>,
    #[command(flatten)]
    validity: Validity,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// Validates the arguments, writes the directories and saves the context.
pub(crate) async fn run(args: &InitArgs) -> Result<(), Failure> {
    let mut layout = plan(args).map_err(Failure::usage_error)?;
    let mut joined_account = None;
    if let Some(namesrv) = &args.join {
        let old = OldCluster::read(namesrv, args.cluster.as_deref()).await?;
        old.apply(&mut layout)?;
        joined_account = old.account;
    }
    let interrupted = ClusterDirectory::open(&args.out).ok().filter(|cluster| {
        let repeated = Layout { id: cluster.layout.id.clone(), ..layout.clone() };
        cluster.record.base.is_none() && cluster.layout == repeated
    });
    let name = layout.name.clone();
    let mut cluster = match interrupted {
        Some(cluster) => cluster,
        None => {
            check_empty(&args.out).map_err(Failure::usage_error)?;
            ClusterDirectory::new(&args.out, layout)?
        }
    };
    // A node can have only one account with that name.
    if let Some(account) = joined_account.as_ref().filter(|account| account.access_key == OPERATOR)
    {
        cluster.operator_secret.clone_from(&account.secret_key);
    }
    cluster.joined_account = joined_account;
    let is_own = |saved: &Context| match &cluster.joined_account {
        Some(account) => {
            saved.secret_key.as_ref() == Some(&account.secret_key)
                && cluster.layout.join.as_ref() == Some(&saved.namesrv)
        }
        None => saved.secret_key.as_ref() == Some(&cluster.operator_secret),
    };
    let mut contexts = Contexts::load()?;
    // The existing context can contain the only key of a running cluster.
    if let Some(saved) = contexts.contexts.get(&name)
        && !is_own(saved)
    {
        return Err(Failure::new(format!("the context {name} already exists"))
            .remedy(format!("pass another --name, or run `hotfire context delete {name}`"))
            .usage_error());
    }
    let is_selected = *contexts.current.get_or_insert_with(|| name.clone()) == name;
    generator::run(&mut cluster, Purpose::Change, args.validity, |cluster, _| {
        contexts.contexts.insert(name, cluster.initial_context()?);
        contexts.save()
    })?;
    for variable in ["HOTFIRE_CONTEXT", "NAMESRV_ADDR", "HOTFIRE_ACCESS_KEY"] {
        let is_saved = variable == "HOTFIRE_ACCESS_KEY" && cluster.joined_account.is_some();
        if !is_saved && std::env::var_os(variable).is_some_and(|value| !value.is_empty()) {
            output::warn(&format!("{variable} is set and overrides the context; unset it"));
        }
    }
    output::write(report(args, &cluster, is_selected).as_bytes()).map(drop)
}

fn plan(args: &InitArgs) -> Result<Layout, Failure> {
    let directory = args.out.file_name().unwrap_or_default().to_string_lossy();
    let name = context_name(args.name.as_deref().unwrap_or(&directory)).map_err(|cause| {
        Failure::new("failed to name the context after the directory")
            .because(cause)
            .remedy("pass --name")
    })?;
    let mut layout = Layout {
        name,
        id: secret::generate()?,
        nodes: layout::new_group(&args.hosts)?,
        sites: Sites::new(args.site.clone()),
        gateway_auto_add_brokers: true,
        aliases: args.alias.clone(),
        allow_plaintext: args.allow_plaintext,
        ..Layout::default()
    };
    for host in &args.gateway {
        layout.trust_gateway(host, &args.gateway_source, "--gateway-source")?;
        layout.gateways.push(host.clone());
    }
    // The value is not in the template, so that `cluster generate` leaves older clusters unchanged.
    layout.settings.insert("diskSpaceKeepUnconsumed".to_owned(), true.into());
    if args.no_auto_create {
        for key in ["autoCreateTopicEnable", "autoCreateSubscriptionGroup"] {
            layout.settings.insert(key.to_owned(), false.into());
        }
    }
    layout.check()?;
    Ok(layout)
}

fn check_empty(root: &Path) -> Result<(), Failure> {
    let remedy = match root.join(OPERATOR).exists() {
        true => "pass another --out; to change that cluster, see `hotfire cluster --help`",
        false => "pass another --out, or empty the directory",
    };
    match std::fs::read_dir(root)
        .map(|entries| entries.flatten().all(|entry| files::is_staged(&entry)))
    {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::new(format!("{} is not empty", root.display())).remedy(remedy)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => {
            Err(Failure::from_error(format!("failed to list {}", root.display()), &error))
        }
    }
}

fn report(args: &InitArgs, cluster: &ClusterDirectory, is_selected: bool) -> String {
    let layout = &cluster.layout;
    let relaxed = old_cluster::relaxations(layout, cluster.joined_account.as_ref());
    let name = &layout.name;
    let path = |directory: &str| args.out.join(directory).display().to_string();
    let directories =
        Vec::from_iter(layout.servers().iter().map(|server| path(&server.directory())));
    let gateways = Vec::from_iter(layout.gateways.iter().map(|host| host.with_port(GATEWAY_PORT)));
    let operator = path(OPERATOR);
    if args.json {
        let mut object = json!({
            "context": name,
            "selected": is_selected,
            "namesrv": layout.namesrv(),
            "gateways": gateways,
            "directories": directories,
            "operator": operator,
            "goRemoting": go_advice(layout),
        });
        if layout.join.is_some() {
            object["broker"] = json!(layout.first_broker());
            object["cluster"] = json!(layout.settings.get(old_cluster::CLUSTER_NAME));
            object["relaxed"] = json!(relaxed);
        }
        return format!("{object}\n");
    }
    let option = if is_selected { String::new() } else { format!(" --context {name}") };
    let address = if gateways.is_empty() { layout.namesrv() } else { gateways.join(";") };
    let mut lines = vec![
        format!("wrote {} and saved the context {name}", args.out.display()),
        "Next, copy each directory to its host, and run it there:".to_owned(),
    ];
    lines.extend(directories.iter().map(|directory| format!("  hotfire node {directory}")));
    lines.push("Then, on this machine:".to_owned());
    if let Some(old) = &layout.join {
        lines.extend([
            format!("  hotfire broker join {}{option}", layout.first_broker()),
            format!("Clients keep using {old} until its brokers are decommissioned."),
            format!(
                "Security is relaxed for the migration. To restore it, edit {operator}/{LAYOUT}"
            ),
            format!(
                "in this order, and run `hotfire cluster generate {}` each time:",
                args.out.display()
            ),
        ]);
        for Relaxation { effect, undo } in &relaxed {
            lines.push(escape::line(&format!("  - {effect}.")));
            lines.push(escape::line(&format!("    {undo}.")));
        }
    } else {
        lines.push(format!("  hotfire cluster check{option}"));
    }
    let subject = if layout.join.is_some() { "Afterwards, remoting" } else { "Remoting" };
    lines.extend([
        format!("{subject} clients connect to {address}, and gRPC SDKs to port 8081 of a node."),
        go_advice(layout),
        format!("Back up {operator} and keep it private. Applications need only its ca.pem."),
    ]);
    lines.join("\n") + "\n"
}

/// Returns the requirements of Go's remoting client, which supports neither TLS nor host names.
fn go_advice(layout: &Layout) -> String {
    let tls = if layout.allow_plaintext {
        "Go's remoting client connects without TLS"
    } else {
        "Go's remoting client 2.1.2 has no TLS, so it needs a cluster with --allow-plaintext"
    };
    if layout.servers().iter().all(|server| server.host.ip().is_some()) {
        format!("{tls}.")
    } else {
        format!("{tls}. It rejects host names in that address list, so give it IP addresses.")
    }
}
