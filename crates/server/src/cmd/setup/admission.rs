//! The steps with which new nodes enter a running cluster, which `add-host`, `replace-host` and
//! `add-standby` share.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::settings::CHANGED_AT_RUNTIME;

use super::authority::Validity;
use super::directory::ClusterDirectory;
use super::files;
use super::host::Host;
use super::layout::{BROKER_PORT, Layout, NAMESRV_PORT, PEER_PORT, Server};
use super::plan::{Planner, Purpose};
use super::report::missing_files;
use crate::cmd::common::tool::Tool;
use crate::cmd::replica;
use crate::failure::Failure;
use crate::term::output;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the new name server list is submitted. A new member rejects it for a moment.
const UPDATE_ATTEMPTS: u32 = 40;

/// Fails unless the cluster has a standby, and one of its sites has this name.
pub(super) fn require_site(layout: &Layout, name: &str) -> Result<(), Failure> {
    if !layout.sites.has_standby() {
        return Err(Failure::new("the cluster has no standby")
            .remedy("use the newest copy of the directory, or run `hotfire cluster add-standby`")
            .usage_error());
    }
    let names = layout.sites.names();
    if !names.contains(&name) {
        return Err(Failure::new(format!("the cluster has no site {name}"))
            .because(format!("its sites are {}", names.join(" and ")))
            .usage_error());
    }
    Ok(())
}

/// Returns the site at which the replica group `broker` has its voters.
pub(super) async fn active_site(
    tool: &Tool,
    layout: &Layout,
    broker: &str,
) -> Result<String, Failure> {
    let mut sites = BTreeSet::new();
    for (number, _) in replica::voters(tool, broker).await? {
        let host = layout.group(broker).find(|(listed, _)| u64::from(**listed) + 1 == number);
        sites.extend(host.and_then(|(_, host)| layout.sites.of(host)));
    }
    match Vec::from_iter(sites)[..] {
        [only] => Ok(only.to_owned()),
        _ => Err(Failure::new(format!("{broker} has no single active site"))
            .remedy("complete the switch with `hotfire cluster switch` first")),
    }
}

/// Writes the directories of the new `nodes`, and waits until all of them run.
pub(super) async fn write_and_await(
    tool: &Tool,
    cluster: &ClusterDirectory,
    nodes: &[Server],
    validity: Validity,
    timeout: Duration,
) -> Result<(), Failure> {
    // Planning all directories reveals an invalid file before the membership changes.
    let plans = Planner { cluster, purpose: Purpose::Join, validity }.plan()?;
    let plans = Vec::from_iter(plans.iter().filter(|plan| nodes.contains(&plan.server)));
    for plan in &plans {
        files::update_directory(&plan.path, &plan.contents)?;
    }
    for plan in &plans {
        let additions = match missing_files(&plan.path).join(" and ") {
            files if files.is_empty() => files,
            files => format!(" add {files} from another host,"),
        };
        output::status(&format!(
            "Copy {} to {},{additions} and run it with `hotfire node`. Waiting for the node.",
            plan.path.display(),
            plan.server.host
        ));
    }
    let clock = &tool.runtime.clock;
    let began = clock.monotonic();
    for node in nodes {
        let (broker, host) = (node.broker().unwrap_or_default(), &node.host);
        while !is_listening(tool, &cluster.layout, broker, host).await {
            if clock.monotonic().since(began) >= timeout {
                return Err(Failure::new(format!("the node on {host} has not started"))
                    .remedy("start the node, and repeat this command"));
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Refuses an outdated copy of the layout, which would remove name servers from the brokers' lists.
pub(super) async fn check_layout(
    tool: &Tool,
    layout: &Layout,
    broker: &str,
    replaced: Option<&str>,
) -> Result<(), Failure> {
    // With sites, every learner counts as the standby.
    let (all, has_site) = replica::all_members(tool, broker).await?;
    let (members, role) = match has_site || layout.sites.has_standby() {
        true => (all, "member"),
        false => (replica::voters(tool, broker).await?, "voter"),
    };
    for (number, address) in members.into_iter().filter(|(_, address)| !address.is_empty()) {
        let is_listed = layout.group(broker).any(|(_, host)| host.with_port(PEER_PORT) == address);
        if !is_listed && replaced != Some(address.as_str()) {
            let member = number.saturating_sub(1);
            return Err(Failure::new(format!(
                "cluster.json lacks the {role} n{member} at {address}"
            ))
            .remedy(
                "use the newest copy of the directory, complete the command that added that \
                     host, or list the host in cluster.json",
            ));
        }
    }
    Ok(())
}

/// Returns true if a node of the replica group `broker` runs on `host`.
pub(super) async fn is_listening(tool: &Tool, layout: &Layout, broker: &str, host: &Host) -> bool {
    // A firewall usually hides the replication port from the operator's machine.
    let port = if broker == layout.first_broker() { NAMESRV_PORT } else { BROKER_PORT };
    tool.runtime.net.connect(&host.with_port(port), CONNECT_TIMEOUT).await.is_ok()
}

/// Makes every running broker register with the name servers of `layout`.
pub(super) async fn set_name_servers(tool: &Tool, layout: &Layout) -> Result<(), Failure> {
    for _ in 1..UPDATE_ATTEMPTS {
        if try_set_name_servers(tool, layout).await.is_ok() {
            return Ok(());
        }
        tool.runtime.clock.sleep(POLL_INTERVAL).await;
    }
    try_set_name_servers(tool, layout).await
}

async fn try_set_name_servers(tool: &Tool, layout: &Layout) -> Result<(), Failure> {
    let admin = tool.client.admin();
    let failed = |error| tool.failed("failed to change the brokers' name servers", &error);
    let survey = admin.survey().await.map_err(failed)?;
    for replica in &survey.replicas {
        let namesrv = layout.registered_namesrv(replica.site());
        if replica.is_down() {
            output::warn(&format!(
                "{} is down; once it runs, run `hotfire broker config 'namesrvAddr={namesrv}'`",
                replica.label()
            ));
        } else {
            let settings = admin.settings_at(&replica.address).await.map_err(failed)?;
            if needs_update(&settings, &namesrv) {
                let changes = [("namesrvAddr".to_owned(), namesrv)];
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
