//! `hotfire cluster add-host` and `replace-host`: prepare a node, and make it a member.
//!
//! The layout is saved last, so an interrupted command can be repeated, and a mistyped host
//! changes neither the layout nor the replica group.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::authority::Validity;
use super::directory::ClusterDirectory;
use super::host::Host;
use super::layout::{Member, NAMESRV_PORT, PEER_PORT, Server};
use super::plan::Purpose;
use super::{admission, generator, probe, sites};
use crate::cmd::common::contexts;
use crate::cmd::common::tool::Tool;
use crate::cmd::replica::{self, NewMember};
use crate::failure::Failure;
use crate::term::output;

/// Arguments of `cluster add-host`.
#[derive(Debug, Args)]
pub(crate) struct AddHostArgs {
    #[command(flatten)]
    options: HostOptions,
    /// Name or IP address of the new host
    #[arg(value_name = "HOST")]
    host: Host,
    /// Add the host to the replica group with this broker name [default: the first group, usually
    /// broker-a]
    #[arg(long, value_name = "NAME")]
    broker: Option<String>,
    /// Add the host to this site of a cluster with a standby [default: the active site]
    #[arg(long, value_name = "NAME", value_parser = sites::name)]
    site: Option<String>,
}

/// Arguments of `cluster replace-host`.
#[derive(Debug, Args)]
pub(crate) struct ReplaceHostArgs {
    #[command(flatten)]
    options: HostOptions,
    /// Name or IP address of the stopped host
    #[arg(value_name = "OLD")]
    old: Host,
    /// Name or IP address of the new host
    #[arg(value_name = "NEW")]
    new: Host,
}

#[derive(Debug, Args)]
struct HostOptions {
    /// Directory that `hotfire cluster init` wrote
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Wait this long for the node to start, and again for it to catch up
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = text::duration)]
    timeout: Duration,
    #[command(flatten)]
    validity: Validity,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// A change of the membership.
struct Join {
    options: HostOptions,
    member: Member,
    host: Host,
    replaced: Option<Host>,
    /// The host's site, or `None` for the active site and in a cluster without a standby.
    site: Option<String>,
}

/// Adds a host under the next member number.
pub(crate) async fn add(args: AddHostArgs) -> Result<(), Failure> {
    let mut cluster = ClusterDirectory::open(&args.options.directory)?;
    // An interrupted command may have listed the host already.
    let listed = cluster
        .layout
        .member(&args.host)
        .filter(|_| cluster.generated_member(&args.host).is_none());
    let broker = args.broker.unwrap_or_else(|| cluster.layout.first_broker().to_owned());
    let nodes = cluster.layout.group_mut(&broker)?;
    let number = nodes.last_key_value().map_or(0, |(last, _)| last + 1);
    let listed_site = listed.as_ref().and_then(|_| cluster.layout.sites.of(&args.host));
    if let Some(listed) = listed_site
        && args.site.as_ref().is_some_and(|site| site != listed)
    {
        return Err(Failure::new(format!("cluster.json lists {} at {listed}", args.host))
            .remedy("omit --site, or correct the sites in cluster.json")
            .usage_error());
    }
    let site = listed_site.map(str::to_owned).or(args.site);
    if let Some(site) = &site {
        admission::require_site(&cluster.layout, site)?;
    }
    let member = listed.unwrap_or(Member { broker, number });
    Join { options: args.options, member, host: args.host, replaced: None, site }.run(cluster).await
}

/// Gives the member number of a stopped host to a new machine, which can have the same address.
pub(crate) async fn replace(args: ReplaceHostArgs) -> Result<(), Failure> {
    let cluster = ClusterDirectory::open(&args.options.directory)?;
    let member = cluster.layout.member(&args.old).or_else(|| cluster.generated_member(&args.old));
    let Some(member) = member else {
        let peers =
            Vec::from_iter(cluster.layout.all_groups().map(|(name, _)| cluster.layout.peers(name)));
        return Err(Failure::new(format!("{} is not a host of this cluster", args.old))
            .because(format!("its members are {}", peers.join(" and ")))
            .usage_error());
    };
    // An interrupted command may have listed the new host already.
    let listed = if cluster.layout.member(&args.old).is_some() { &args.old } else { &args.new };
    let site = cluster.layout.sites.of(listed).map(str::to_owned);
    let replaced = (args.old != args.new).then_some(args.old);
    Join { options: args.options, member, host: args.new, replaced, site }.run(cluster).await
}

impl Join {
    async fn run(self, mut cluster: ClusterDirectory) -> Result<(), Failure> {
        let Self { options, member, host, .. } = &self;
        let Member { broker, number } = member;
        if cluster.layout.member(host).is_some_and(|known| known != *member) {
            return Err(
                Failure::new(format!("{host} is already a host of this cluster")).usage_error()
            );
        }
        let nodes = cluster.layout.group_mut(broker)?;
        let previous = nodes.insert(*number, host.clone());
        if let Some(site) = &self.site {
            self.replaced.iter().for_each(|old| cluster.layout.sites.remove(old));
            cluster.layout.sites.assign(host, site);
        }
        cluster.layout.check()?;
        contexts::select_with_tls(cluster.prepare_context()?)?;
        // The new host's name server has no routes yet.
        let others = cluster.layout.nodes.values().filter(|other| *other != host);
        let namesrv = Vec::from_iter(others.map(|other| other.with_port(NAMESRV_PORT))).join(";");
        let tool = Tool::start(Some(namesrv))?;
        let result = self.admit_at_site(&tool, &mut cluster).await;
        tool.client.shutdown().await;
        let is_standby = result.map_err(|failure| {
            failure.or_remedy("see `hotfire cluster check`, and repeat this command to continue")
        })?;
        let sites = &cluster.layout.sites;
        let at_site =
            cluster.layout.group(broker).filter(|(_, other)| sites.of(other) == sites.of(host));
        let voters = at_site.count();
        if previous.is_none() && voters.is_multiple_of(2) {
            output::warn(&format!(
                "{voters} voters survive no more failures than {}; add another host",
                voters - 1
            ));
        }
        generator::run(&mut cluster, Purpose::Join, options.validity, |cluster, mut report| {
            cluster.update_contexts()?;
            report.changes.retain(|change| change.host != *host || change.role != "node");
            report.instructions().iter().for_each(|line| output::status(line));
            let namesrv = cluster.layout.namesrv();
            let object = json!({
                "host": host,
                "broker": broker,
                "member": format!("n{number}"),
                "namesrv": namesrv,
                "changes": report.changes,
            });
            let role = if is_standby { "standby" } else { "voter" };
            let text = if broker == cluster.layout.first_broker() {
                format!("{host} is the {role} n{number}; the name servers are now {namesrv}")
            } else {
                format!("{host} is the {role} n{number} of {broker}")
            };
            output::write(output::result_line(options.json, &object, &text).as_bytes()).map(drop)
        })
    }

    /// Assigns the host to its site, and admits it. Returns true if the host is a standby.
    async fn admit_at_site(
        &self,
        tool: &Tool,
        cluster: &mut ClusterDirectory,
    ) -> Result<bool, Failure> {
        let mut is_standby = false;
        if cluster.layout.sites.has_standby() {
            let active = admission::active_site(tool, &cluster.layout, &self.member.broker).await?;
            let site = self.site.as_deref().unwrap_or(&active);
            cluster.layout.sites.assign(&self.host, site);
            cluster.layout.check()?;
            is_standby = site != active;
        }
        self.admit(tool, cluster, is_standby).await.map(|()| is_standby)
    }

    async fn admit(
        &self,
        tool: &Tool,
        cluster: &ClusterDirectory,
        is_learner: bool,
    ) -> Result<(), Failure> {
        let host = &self.host;
        let broker = self.member.broker.as_str();
        let server = Server { host: host.clone(), member: Some(self.member.clone()) };
        let replaced = self.replaced.as_ref().map(|old| old.with_port(PEER_PORT));
        if let Some(old) = &self.replaced
            && admission::is_listening(tool, &cluster.layout, broker, old).await
        {
            return Err(Failure::new(format!("the node on {old} is still running"))
                .remedy("stop that node first, or check the order of the hosts"));
        }
        admission::check_layout(tool, &cluster.layout, broker, replaced.as_deref()).await?;
        probe::require_current_secret(tool, cluster).await?;
        let (validity, timeout) = (self.options.validity, self.options.timeout);
        admission::write_and_await(tool, cluster, &[server], validity, timeout).await?;
        let member = NewMember {
            number: u64::from(self.member.number) + 1,
            address: &host.with_port(PEER_PORT),
            replaced: replaced.as_deref(),
            is_learner,
        };
        replica::add_member(tool, broker, &member).await?;
        replica::await_member(tool, broker, &member, timeout).await?;
        if broker != cluster.layout.first_broker() {
            return Ok(());
        }
        admission::set_name_servers(tool, &cluster.layout).await
    }
}
