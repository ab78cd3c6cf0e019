//! `hotfire cluster add-standby`: prepares the nodes of a second site, and makes them learners.
//!
//! The layout and the active site's files are saved last. Until its first membership change, a group
//! would treat every member of `dLegerPeers` as a voter.

use std::time::Duration;

use clap::Args;
use protocol::replication::SITE_NAME;
use serde_json::json;

use super::directory::ClusterDirectory;
use super::generator::{self, GeneratorOptions};
use super::host::Host;
use super::layout::{LAYOUT, Layout, Member, PEER_PORT, Server};
use super::plan::{Planner, Purpose};
use super::report::Report;
use super::unlisted::REMEDY;
use super::{admission, probe, sites};
use crate::cmd::common::contexts;
use crate::cmd::common::tool::Tool;
use crate::cmd::replica::{self, NewMember};
use crate::failure::Failure;
use crate::term::{escape, output};

/// The numbers of hosts that one broker name can have at the standby site.
const SITE_SIZES: [usize; 3] = [1, 3, 5];

/// Arguments of `cluster add-standby`.
#[derive(Debug, Args)]
pub(crate) struct AddStandbyArgs {
    #[command(flatten)]
    options: GeneratorOptions,
    /// Name of the new site
    #[arg(long, value_name = "NAME", value_parser = sites::name)]
    site: String,
    /// Names or IP addresses of the site's hosts: one, three or five for the first broker name, and then
    /// as many for each further name
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<Host>,
    /// Wait this long for the nodes to start, and again for each to catch up
    #[arg(long, value_name = "DURATION", default_value = "30m", value_parser = text::duration)]
    timeout: Duration,
    /// Show the changes without writing them or contacting a host
    #[arg(long)]
    dry_run: bool,
}

/// Adds the standby site of all broker names.
pub(crate) async fn add(args: &AddStandbyArgs) -> Result<(), Failure> {
    let AddStandbyArgs { options, site, hosts, .. } = args;
    let mut cluster = ClusterDirectory::open(&options.directory)?;
    let namesrv = cluster.layout.namesrv();
    let nodes = list_site(&mut cluster.layout, site, hosts)?;
    if args.dry_run {
        let planner =
            Planner { cluster: &cluster, purpose: Purpose::Join, validity: options.validity };
        let report = Report::new(&cluster, &planner.plan()?);
        report.print_warnings();
        output::status("dry run: no file was written");
        return report.print(options.json);
    }
    let standby = NewStandby { site, nodes, timeout: args.timeout, earlier: Report::default() };
    standby.admit(&mut cluster, namesrv, options).await
}

/// Adds the `hosts` of the second `site` to all replica groups of `layout`, and returns their nodes.
fn list_site(layout: &mut Layout, site: &str, hosts: &[Host]) -> Result<Vec<Server>, Failure> {
    let names = layout.sites.names();
    if names[0] == site {
        return Err(Failure::new(format!("{site} is the name of the first site"))
            .remedy("pass another --site")
            .usage_error());
    }
    let is_repeated = |host: &Host| layout.sites.of(host) == Some(site);
    if layout.sites.has_standby() && !hosts.iter().all(is_repeated) {
        return Err(Failure::new(format!(
            "the cluster already has the sites {}",
            names.join(" and ")
        ))
        .remedy("to change a site, use `hotfire cluster add-host --site` or `replace-host`")
        .usage_error());
    }
    let brokers = Vec::from_iter(layout.all_groups().map(|(name, _)| name.to_owned()));
    require_site_size(hosts.len(), &brokers)?;
    let mut nodes = Vec::new();
    for (broker, hosts) in brokers.iter().zip(hosts.chunks(hosts.len() / brokers.len())) {
        nodes.extend(list_hosts(layout, broker, site, hosts)?);
    }
    layout.check()?;
    Ok(nodes)
}

/// Fails unless `count` hosts give each of the `brokers` a standby of a supported size.
pub(super) fn require_site_size(count: usize, brokers: &[String]) -> Result<(), Failure> {
    let [one, three, five] = SITE_SIZES.map(|size| size * brokers.len());
    if [one, three, five].contains(&count) {
        return Ok(());
    }
    Err(Failure::new(format!("expected {one}, {three} or {five} standby hosts, but got {count}"))
        .because(format!(
            "a standby needs 1, 3 or 5 hosts for {}",
            brokers.join(", and as many for ")
        ))
        .usage_error())
}

/// Adds `hosts` to the replica group `broker` at `site`, unless an earlier command has listed them there.
pub(super) fn list_hosts(
    layout: &mut Layout,
    broker: &str,
    site: &str,
    hosts: &[Host],
) -> Result<Vec<Server>, Failure> {
    let mut nodes: Vec<Server> = Vec::new();
    for host in hosts {
        let listed = layout.member(host);
        let is_elsewhere =
            |member: &Member| member.broker != broker || layout.sites.of(host) != Some(site);
        if listed.as_ref().is_some_and(is_elsewhere) || nodes.iter().any(|node| node.host == *host)
        {
            return Err(Failure::new(format!("the host {host} is listed twice")).usage_error());
        }
        let group = layout.group_mut(broker)?;
        let next = group.last_key_value().map_or(0, |(last, _)| last + 1);
        let member = listed.unwrap_or(Member { broker: broker.to_owned(), number: next });
        group.insert(member.number, host.clone());
        layout.sites.assign(host, site);
        nodes.push(Server { host: host.clone(), member: Some(member) });
    }
    Ok(nodes)
}

/// The nodes that become learners at the standby `site`.
pub(super) struct NewStandby<'a> {
    pub(super) site: &'a str,
    pub(super) nodes: Vec<Server>,
    pub(super) timeout: Duration,
    /// The remaining steps of `add-group`, if the nodes belong to its new replica group.
    pub(super) earlier: Report,
}

impl NewStandby<'_> {
    /// Admits the nodes through the running name servers `namesrv`, and then updates all directories.
    pub(super) async fn admit(
        self,
        cluster: &mut ClusterDirectory,
        namesrv: String,
        options: &GeneratorOptions,
    ) -> Result<(), Failure> {
        contexts::select_with_tls(cluster.prepare_context()?)?;
        let tool = Tool::start(Some(namesrv))?;
        let result = self.change_members(&tool, cluster, options).await;
        tool.client.shutdown().await;
        result.map_err(|failure| {
            failure.or_remedy("see `hotfire cluster check`, and repeat this command to continue")
        })?;
        generator::run(cluster, Purpose::Join, options.validity, |cluster, mut report| {
            cluster.update_contexts()?;
            let is_new = |host: &Host| self.nodes.iter().any(|node| node.host == *host);
            report.changes.retain(|change| !is_new(&change.host) || change.role != "node");
            report.prepend(self.earlier);
            let directory = escape::line(&options.directory.display().to_string());
            report.notes.push(format!(
                "Keep a copy of {directory} at each site, because a takeover needs it."
            ));
            let mut object = json!(report);
            object["site"] = json!(self.site);
            object["hosts"] = json!(Vec::from_iter(self.nodes.iter().map(|node| &node.host)));
            object["namesrv"] = json!(cluster.layout.namesrv());
            report.instructions().iter().for_each(|line| output::status(line));
            let text = format!(
                "{} is the standby; the name servers are now {}",
                self.site,
                cluster.layout.namesrv()
            );
            output::write(output::result_line(options.json, &object, &text).as_bytes()).map(drop)
        })
    }

    async fn change_members(
        &self,
        tool: &Tool,
        cluster: &ClusterDirectory,
        options: &GeneratorOptions,
    ) -> Result<(), Failure> {
        let layout = &cluster.layout;
        let is_new_site = self.earlier.broker.is_none();
        if is_new_site {
            check_active_site(tool, layout).await?;
            if admission::active_site(tool, layout, layout.first_broker()).await? == self.site {
                return Err(Failure::new(format!("{} is the active site", self.site))
                    .remedy("use `hotfire cluster switch` to make it the standby"));
            }
        }
        probe::require_current_secret(tool, cluster).await?;
        admission::write_and_await(tool, cluster, &self.nodes, options.validity, self.timeout)
            .await?;
        if let Some(broker) = &self.earlier.broker
            && !replica::await_leader(tool, broker, self.timeout).await
        {
            return Err(Failure::new(format!("{broker} has no leader"))
                .remedy("start its nodes at the active site, and repeat this command"));
        }
        if is_new_site {
            // Without the name of its site, a leader would list the learners in its routes.
            name_sites(tool, layout).await?;
        }
        let mut learners = Vec::new();
        for Server { host, member } in &self.nodes {
            learners
                .extend(member.as_ref().map(|member| (host, member, host.with_port(PEER_PORT))));
        }
        for (_, member, address) in &learners {
            replica::add_member(tool, &member.broker, &learner(member, address)).await?;
        }
        for (host, member, address) in &learners {
            output::status(&format!("{}: waiting for {host} to catch up", member.broker));
            replica::await_member(tool, &member.broker, &learner(member, address), self.timeout)
                .await?;
        }
        if is_new_site { admission::set_name_servers(tool, layout).await } else { Ok(()) }
    }
}

fn learner<'a>(member: &Member, address: &'a str) -> NewMember<'a> {
    NewMember { number: u64::from(member.number) + 1, address, replaced: None, is_learner: true }
}

/// Fails unless the layout has every broker name and voter, and all of those support sites.
async fn check_active_site(tool: &Tool, layout: &Layout) -> Result<(), Failure> {
    let admin = tool.client.admin();
    let failed = |error| tool.failed("failed to read the brokers' settings", &error);
    let survey = admin.survey().await.map_err(failed)?;
    if let Some(name) = survey.known.brokers.keys().find(|name| layout.group(name).next().is_none())
    {
        return Err(Failure::new(format!(
            "{LAYOUT} lacks the broker {name}, which would get no standby"
        ))
        .remedy(REMEDY));
    }
    for (broker, _) in layout.all_groups() {
        admission::check_layout(tool, layout, broker, None).await?;
    }
    for replica in survey.replicas.iter().filter(|replica| !survey.is_standby(replica)) {
        let label = format!("{} of {}", replica.label(), replica.broker);
        if replica.is_down() && listed_site(layout, replica).is_some() {
            return Err(
                Failure::new(format!("{label} is down")).remedy("start or replace that node first")
            );
        }
        if replica.stats.as_ref().is_ok_and(|stats| !stats.contains_key(SITE_NAME)) {
            return Err(Failure::new(format!("{label} runs a version without sites"))
                .remedy("upgrade all nodes first"));
        }
    }
    Ok(())
}

/// Returns the site of a replica that the layout lists.
fn listed_site<'a>(
    layout: &'a Layout,
    replica: &hotfire_client::health::Replica,
) -> Option<&'a str> {
    let mut hosts = layout.group(&replica.broker);
    let (_, host) = hosts.find(|(number, _)| replica.member == Some(format!("n{number}")))?;
    layout.sites.of(host)
}

/// Sets `siteName` on the running brokers, so that they need no restart.
async fn name_sites(tool: &Tool, layout: &Layout) -> Result<(), Failure> {
    let admin = tool.client.admin();
    let failed = |error| tool.failed(format!("failed to set {SITE_NAME}"), &error);
    for replica in admin.survey().await.map_err(failed)?.replicas {
        let site = listed_site(layout, &replica).filter(|site| replica.site() != Some(site));
        if let Some(site) = site.filter(|_| !replica.is_down()) {
            let changes = [(SITE_NAME.to_owned(), site.to_owned())];
            admin.change_settings_at(&replica.address, &changes).await.map_err(failed)?;
        }
    }
    Ok(())
}
