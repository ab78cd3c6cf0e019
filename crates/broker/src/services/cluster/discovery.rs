//! Resolves `namesrvAddr` to name servers, and runs one registration task for each.
//!
//! The list changes when an operator updates the setting, when a host name resolves to other
//! addresses, and when a node's group changes its members.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use remoting::Client;
use runtime::sync::{Either, race};
use runtime::{Runtime, Task};

use crate::services::cluster::member_name_servers;
use crate::services::cluster::registration::{self, Registrar};

/// The timeout for resolving one host name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The minimum interval between two periodic lookups of a host name.
const RESOLVE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The interval at which a node compares its name servers with the membership.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_millis(250);

/// The name servers of each entry of `namesrvAddr`, in the configured order.
type Resolved = Vec<(String, Vec<String>)>;

/// Keeps the broker registered with its current name servers until shutdown.
pub(crate) async fn run(runtime: Runtime, service: Arc<Registrar>, client: Client) {
    let (mut resolved, mut tasks) = (Resolved::new(), BTreeMap::new());
    loop {
        let entries = member_name_servers::entries(&service);
        let resolving = resolve(&runtime, &entries, &resolved);
        let Either::Right(next) = race(service.draining.stopped(), resolving).await else { break };
        resolved = next;
        let mut addresses: Vec<String> = Vec::new();
        for address in resolved.iter().flat_map(|(_, servers)| servers) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        stop_removed(&mut tasks, &addresses, &client).await;
        service.servers.replace(&addresses);
        for server in service.servers.current() {
            let (service, client) = (service.clone(), client.clone());
            tasks.entry(server.address.clone()).or_insert_with(|| {
                runtime.tasks.spawn("broker.register", async move {
                    let registering = registration::keep_registered(&service, &client, &server);
                    race(registering, super::probe::keep_probing(&service, &server)).await;
                })
            });
        }
        let changed = race(refresh_is_due(&service, &entries), members_changed(&service, &entries));
        race(service.draining.stopped(), changed).await;
    }
    for task in tasks.values() {
        task.join().await;
    }
}

/// Resolves each entry. If a lookup fails, the entry keeps its previous name servers, so that a DNS
/// outage does not remove the broker from the routes.
async fn resolve(runtime: &Runtime, entries: &[String], previous: &Resolved) -> Resolved {
    let mut resolved = Resolved::new();
    for entry in entries {
        let mut servers = None;
        if is_host_name(entry) {
            let lookup = remoting::resolve_servers(&runtime.net, entry);
            servers =
                runtime.clock.timeout(RESOLVE_TIMEOUT, lookup).await.ok().and_then(Result::ok);
        }
        let known = || previous.iter().find(|(name, _)| name == entry).map(|(_, it)| it.clone());
        resolved
            .push((entry.clone(), servers.or_else(known).unwrap_or_else(|| vec![entry.clone()])));
    }
    resolved
}

/// Stops the registrations with all name servers that are not in `addresses`.
///
/// Closing the connection removes the broker from the name server. UNREGISTER_BROKER is not used,
/// because it would also remove a registration through another address of the same name server.
async fn stop_removed(tasks: &mut BTreeMap<String, Task>, addresses: &[String], client: &Client) {
    let removed: Vec<_> = tasks.extract_if(.., |address, _| !addresses.contains(address)).collect();
    for (address, task) in removed {
        task.cancel();
        task.join().await;
        client.close_connection(&address);
        tracing::info!(namesrv = address, "stopped registering with a former name server");
    }
}

/// Waits until the configuration changes, or until its host names should be resolved again.
async fn refresh_is_due(service: &Registrar, entries: &[String]) {
    let requested = service.servers.refresh_requested();
    if !entries.iter().any(|entry| is_host_name(entry)) {
        return requested.await;
    }
    let interval = Duration::from_millis(service.config().register_interval_ms);
    race(requested, service.clock.sleep(interval.max(RESOLVE_INTERVAL_MIN))).await;
}

/// Waits until the membership no longer results in `entries`.
async fn members_changed(service: &Registrar, entries: &[String]) {
    if service.config().member_namesrv_port().is_none() {
        return std::future::pending().await;
    }
    while member_name_servers::entries(service) == entries {
        service.clock.sleep(MEMBERSHIP_INTERVAL).await;
    }
}

fn is_host_name(entry: &str) -> bool {
    entry.parse::<SocketAddr>().is_err()
}
