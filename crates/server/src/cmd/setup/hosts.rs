//! `hotfire cluster add-host` and `replace-host`: prepare a node, and make it a voter.
//!
//! The layout is saved last, so an interrupted command can be repeated, and a mistyped host
//! changes neither the layout nor the replica group.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use protocol::settings::CHANGED_AT_RUNTIME;
use serde_json::json;

use super::authority::Validity;
use super::directory::ClusterDirectory;
use super::host::Host;
use super::layout::{BROKER_PORT, Layout, Member, NAMESRV_PORT, PEER_PORT, Server};
use super::plan::{Planner, Purpose};
use super::{files, generator, probe};
use crate::cmd::common::contexts;
use crate::cmd::common::tool::Tool;
use crate::cmd::replica::{self, add_voter};
use crate::failure::Failure;
use crate::term::output;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the new name server list is submitted. A new member rejects it for a moment.
const UPDATE_ATTEMPTS: u32 = 40;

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
    let member = listed.unwrap_or(Member { broker, number });
    Join { options: args.options, member, host: args.host, replaced: None }.run(cluster).await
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
    let replaced = (args.old != args.new).then_some(args.old);
    Join { options: args.options, member, host: args.new, replaced }.run(cluster).await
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
        let voters = nodes.len();
        cluster.layout.check()?;
        contexts::select_with_tls(cluster.prepare_context()?)?;
        // The new host's name server has no routes yet.
        let others = cluster.layout.nodes.values().filter(|other| *other != host);
        let namesrv = Vec::from_iter(others.map(|other| other.with_port(NAMESRV_PORT))).join(";");
        let tool = Tool::start(Some(namesrv))?;
        let result = self.admit(&tool, &cluster).await;
        tool.client.shutdown().await;
        result.map_err(|failure| {
            failure.or_remedy("see `hotfire cluster check`, and repeat this command to continue")
        })?;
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
            let text = if broker == cluster.layout.first_broker() {
                format!("{host} is the voter n{number}; the name servers are now {namesrv}")
            } else {
                format!("{host} is the voter n{number} of {broker}")
            };
            output::write(output::result_line(options.json, &object, &text).as_bytes()).map(drop)
        })
    }

    async fn admit(&self, tool: &Tool, cluster: &ClusterDirectory) -> Result<(), Failure> {
        let host = &self.host;
        let broker = self.member.broker.as_str();
        let has_namesrv = broker == cluster.layout.first_broker();
        // A firewall usually hides the replication port from the operator's machine.
        let port = if has_namesrv { NAMESRV_PORT } else { BROKER_PORT };
        let replaced = self.replaced.as_ref().map(|old| old.with_port(PEER_PORT));
        if let Some(old) = &self.replaced
            && is_listening(tool, &old.with_port(port)).await
        {
            return Err(Failure::new(format!("the node on {old} is still running"))
                .remedy("stop that node first, or check the order of the hosts"));
        }
        check_layout(tool, &cluster.layout, broker, replaced.as_deref()).await?;
        probe::require_current_secret(tool, cluster).await?;
        let server = Server { host: host.clone(), member: Some(self.member.clone()) };
        let path = cluster.path(&server);
        // Planning all directories reveals an invalid file before the membership changes.
        let planner = Planner { cluster, purpose: Purpose::Join, validity: self.options.validity };
        for plan in planner.plan()?.iter().filter(|plan| plan.server == server) {
            files::update_directory(&path, &plan.contents)?;
        }
        let additions = match super::report::missing_files(&path).join(" and ") {
            files if files.is_empty() => files,
            files => format!(" add {files} from another host,"),
        };
        output::status(&format!(
            "Copy {} to {host},{additions} and run it with `hotfire node`. Waiting for the node.",
            path.display()
        ));
        let address = host.with_port(PEER_PORT);
        let clock = &tool.runtime.clock;
        let began = clock.monotonic();
        while !is_listening(tool, &host.with_port(port)).await {
            if clock.monotonic().since(began) >= self.options.timeout {
                return Err(Failure::new(format!("the node on {host} has not started"))
                    .remedy("start the node, and repeat this command"));
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        let member = u64::from(self.member.number) + 1;
        add_voter(tool, broker, member, &address, replaced.as_deref(), self.options.timeout)
            .await?;
        if !has_namesrv {
            return Ok(());
        }
        let namesrv = cluster.layout.registered_namesrv();
        for _ in 1..UPDATE_ATTEMPTS {
            if set_name_servers(tool, &namesrv).await.is_ok() {
                return Ok(());
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        set_name_servers(tool, &namesrv).await
    }
}

/// Refuses an outdated copy of the layout, which would remove name servers from the brokers' lists.
async fn check_layout(
    tool: &Tool,
    layout: &Layout,
    broker: &str,
    replaced: Option<&str>,
) -> Result<(), Failure> {
    for (number, address) in replica::voters(tool, broker).await? {
        let is_listed = layout.group(broker).any(|(_, host)| host.with_port(PEER_PORT) == address);
        if !is_listed && replaced != Some(address.as_str()) {
            let member = number.saturating_sub(1);
            return Err(Failure::new(format!(
                "cluster.json lacks the voter n{member} at {address}"
            ))
            .remedy(
                "use the newest copy of the directory, complete the command that added that \
                     host, or list the host in cluster.json",
            ));
        }
    }
    Ok(())
}

async fn is_listening(tool: &Tool, address: &str) -> bool {
    tool.runtime.net.connect(address, CONNECT_TIMEOUT).await.is_ok()
}

/// Makes every running broker register with these name servers.
async fn set_name_servers(tool: &Tool, namesrv: &str) -> Result<(), Failure> {
    let admin = tool.client.admin();
    let failed = |error| tool.failed("failed to change the brokers' name servers", &error);
    let survey = admin.survey().await.map_err(failed)?;
    let changes = [("namesrvAddr".to_owned(), namesrv.to_owned())];
    for replica in &survey.replicas {
        if replica.is_down() {
            output::warn(&format!(
                "{} is down; once it runs, run `hotfire broker config 'namesrvAddr={namesrv}'`",
                replica.label()
            ));
        } else {
            let settings = admin.settings_at(&replica.address).await.map_err(failed)?;
            if needs_update(&settings, namesrv) {
                admin.change_settings_at(&replica.address, &changes).await.map_err(failed)?;
            }
        }
    }
    Ok(())
}

/// Returns true if a broker with these settings may use other name servers, now or after a restart.
/// A node reports the list that it derives from the membership, which hides an outdated override.
fn needs_update(settings: &BTreeMap<String, String>, namesrv: &str) -> bool {
    let entries = |key: &str| settings.get(key).map(|list| BTreeSet::from_iter(list.split(';')));
    entries("namesrvAddr") != Some(namesrv.split(';').collect())
        || entries(CHANGED_AT_RUNTIME).is_none_or(|keys| keys.contains("namesrvAddr"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_list_of_name_servers_is_always_replaced() {
        for (reported, changed, expected) in [
            ("b:1;a:1", Some("traceOn"), false),
            ("a:1;c:1", Some(""), true),
            ("a:1;b:1", Some("namesrvAddr;traceOn"), true),
            ("a:1;b:1", None, true),
        ] {
            let mut settings = BTreeMap::from([("namesrvAddr".to_owned(), reported.to_owned())]);
            settings.extend(changed.map(|keys| (CHANGED_AT_RUNTIME.to_owned(), keys.to_owned())));
            assert_eq!(needs_update(&settings, "a:1;b:1"), expected, "{settings:?}");
        }
    }
}
