//! Finds the servers of a cluster that `cluster.json` lacks, and that therefore get no files.

use std::collections::BTreeSet;
use std::path::PathBuf;

use hotfire_client::health::{Gateway, Replica, Survey};
use server_config::properties::values;

use super::directory::ClusterDirectory;
use super::files::{self, BROKER_CONF, IDENTITY};
use super::host::Host;
use super::layout::{LAYOUT, Layout};
use crate::cmd::common::contexts;
use crate::cmd::common::tool::Tool;
use crate::config::address::Address;
use crate::failure::Failure;

pub(super) const REMEDY: &str = "use the newest copy of the directory, or complete cluster.json and \
                                 run `hotfire cluster generate`";

/// The brokers and the running gateways that the name servers know.
pub(super) struct Inventory {
    survey: Survey,
    gateways: Vec<Gateway>,
}

impl Inventory {
    pub(super) async fn query(cluster: &ClusterDirectory) -> Result<Self, Failure> {
        contexts::select_with_tls(cluster.prepare_context()?)?;
        let tool = Tool::start(Some(cluster.layout.namesrv()))?;
        let admin = tool.client.admin();
        let result = match admin.survey().await {
            Ok(survey) => {
                let mut gateways = admin.gateways(&survey.known).await.list;
                gateways.retain(|gateway| !gateway.is_silent());
                Ok(Self { survey, gateways })
            }
            Err(error) => {
                let what = format!("failed to compare {LAYOUT} with the running cluster");
                Err(Failure::from_error(what, &error))
            }
        };
        tool.client.shutdown().await;
        result
    }

    /// Describes each broker name and replica that `layout` lacks.
    pub(super) fn unlisted_brokers(&self, layout: &Layout) -> Vec<String> {
        let mut unlisted = Vec::new();
        for name in self.survey.known.brokers.keys() {
            if layout.group(name).next().is_none() {
                unlisted.push(format!("the broker {name}"));
                continue;
            }
            for replica in self.survey.replicas_of(name) {
                if !is_listed(layout, replica) {
                    unlisted.push(format!("the replica {} of {name}", replica.address));
                }
            }
        }
        unlisted
    }

    /// Describes the gateways that `layout` lacks. Gateways are counted, because they report a local
    /// IP address, which a host name or NAT can hide.
    pub(super) fn unlisted_gateways(&self, layout: &Layout) -> Option<String> {
        let count = self.gateways.len().saturating_sub(layout.gateways.len());
        let addresses =
            Vec::from_iter(self.gateways.iter().map(|gateway| gateway.address.to_string()));
        (count > 0).then(|| format!("{count} of the running gateways ({})", addresses.join(", ")))
    }
}

/// Also accepts a listed member name, because an edited `brokerIP1` differs from the host.
fn is_listed(layout: &Layout, replica: &Replica) -> bool {
    let address = Address::parse(&replica.address).ok();
    let registered = address.and_then(|address| address.host.parse::<Host>().ok());
    layout.group(&replica.broker).any(|(number, host)| {
        registered.as_ref() == Some(host) || replica.member == Some(format!("n{number}"))
    })
}

/// Returns the servers' directories that the layout lacks.
pub(super) fn directories(cluster: &ClusterDirectory) -> BTreeSet<PathBuf> {
    let listed = Vec::from_iter(cluster.layout.servers().iter().map(|server| cluster.path(server)));
    let entries = std::fs::read_dir(&cluster.root).into_iter().flatten().flatten();
    entries
        .filter(|entry| !files::is_staged(entry))
        .map(|entry| entry.path())
        .filter(|path| path.join(IDENTITY).exists() && !listed.contains(path))
        .collect()
}

/// Fails if another replica group has the broker `name`, because both would register under it.
pub(super) async fn require_unused_name(
    cluster: &ClusterDirectory,
    name: &str,
    is_offline: bool,
) -> Result<(), Failure> {
    let in_use = Failure::new(format!("{name} already exists, but {LAYOUT} lacks it"));
    for directory in directories(cluster) {
        let path = directory.join(BROKER_CONF);
        let shown = path.display().to_string();
        let settings = values(&shown, &files::read_optional(&path)?.unwrap_or_default())?;
        if settings.get("brokerName").is_some_and(|used| used.trim() == name) {
            return Err(in_use
                .because(format!("{shown} has that name"))
                .remedy(format!("{REMEDY}; move the directories of a retired group aside")));
        }
    }
    if is_offline {
        return Ok(());
    }
    let inventory = Inventory::query(cluster).await.map_err(|failure| {
        failure.or_remedy(format!("pass --offline if the cluster has no {name}"))
    })?;
    if inventory.survey.known.brokers.contains_key(name) {
        return Err(in_use
            .because("that name has registered with the name servers")
            .remedy(format!("{REMEDY}; if it is retired, run `hotfire broker forget {name}`")));
    }
    Ok(())
}
