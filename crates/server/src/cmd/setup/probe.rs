//! Verifies that the running servers use the secret and the certificates of the directory.

use std::io;
use std::path::Path;
use std::time::Duration;

use broker::{AuthFailure, ClusterSecret, authenticate_to_broker};
use futures_util::future::join_all;
use remoting::{Client, ClientConfig};
use runtime::Runtime;
use runtime_tokio::TokioRuntime;
use server_config::properties::values;

use super::directory::ClusterDirectory;
use super::files::{self, BROKER_CONF, CLUSTER_SECRET, GATEWAY_CONF, IDENTITY};
use super::layout::{BROKER_PORT, GATEWAY_PORT, LAYOUT, OPERATOR, Server};
use super::unlisted::{Inventory, REMEDY};
use crate::cmd::common::contexts;
use crate::cmd::common::tool::Tool;
use crate::failure::Failure;
use crate::node::namesrv_security;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The precondition of a step of a rotation.
pub(super) enum Requirement {
    /// Every node and a peer with this secret accept each other.
    Secret(ClusterSecret),
    /// Every node and gateway presents the certificate in its local directory.
    Certificate,
    /// Every node and gateway presents that certificate, or any certificate from a trusted CA.
    TrustedCertificate,
}

/// Fails if a name server would reject a new node. Unreachable name servers are no obstacle,
/// because the replica group needs only a quorum.
pub(super) async fn require_current_secret(
    tool: &Tool,
    cluster: &ClusterDirectory,
) -> Result<(), Failure> {
    let secret = cluster.cluster_secret()?;
    for address in tool.namesrv.split(';') {
        let security = namesrv_security::query(&tool.runtime, address, Some(&secret)).await;
        if security.is_ok_and(|found| found.enforces_secret && found.authentication.is_err()) {
            let path = cluster.root.join(OPERATOR).join(CLUSTER_SECRET);
            return Err(Failure::new(format!(
                "{address} rejects the secret in {}",
                path.display()
            ))
            .because("the new node could neither register nor replicate")
            .remedy(format!("copy a running node's {CLUSTER_SECRET} to that path")));
        }
    }
    Ok(())
}

/// Fails if the requirement also concerns a server that the layout lacks.
pub(super) async fn require_complete_layout(
    cluster: &ClusterDirectory,
    requirement: &Requirement,
) -> Result<(), Failure> {
    let inventory = Inventory::query(cluster)
        .await
        .map_err(|failure| failure.or_remedy("repeat this command, or pass --ignore-unlisted"))?;
    let mut unlisted = inventory.unlisted_brokers(&cluster.layout);
    if matches!(requirement, Requirement::Certificate) {
        unlisted.extend(inventory.unlisted_gateways(&cluster.layout));
    }
    if unlisted.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!("{LAYOUT} lacks {}; nothing was changed", unlisted.join(" and ")))
        .because("a server that misses a rotation loses its peers")
        .remedy(format!("{REMEDY}; pass --ignore-unlisted if you update those servers yourself")))
}

/// Waits until all listed servers meet the requirement.
pub(super) async fn require(
    cluster: &ClusterDirectory,
    requirement: &Requirement,
    timeout: Duration,
) -> Result<(), Failure> {
    cluster.layout.check()?;
    let mut runtime = TokioRuntime::open(Path::new("."))
        .map_err(|error| Failure::from_error("failed to start the client", &error))?;
    let mut waiting = cluster.layout.servers();
    if matches!(requirement, Requirement::Secret(_)) {
        waiting.retain(Server::is_node);
        contexts::select_with_tls(cluster.prepare_context()?)?;
        crate::node::tls::connect(&mut runtime)?;
    }
    let began = runtime.clock.monotonic();
    loop {
        let probes = Vec::from_iter(
            waiting.iter().map(|server| probe(&runtime, cluster, server, requirement)),
        );
        let results = join_all(probes).await;
        let mut failure =
            Failure::new("not all hosts are ready for this step; nothing was changed");
        for (server, result) in std::mem::take(&mut waiting).into_iter().zip(results) {
            if let Err(cause) = result {
                failure = failure.because(format!("{}: {}", server.directory(), cause.summary()));
                waiting.push(server);
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }
        if runtime.clock.monotonic().since(began) >= timeout {
            let fix = match requirement {
                Requirement::Secret(_) => "restart those nodes with their current cluster.secret",
                Requirement::TrustedCertificate => {
                    "use the newest copy of the directory for those hosts"
                }
                Requirement::Certificate => "copy ca.pem and node.pem to those hosts",
            };
            return Err(failure.remedy(format!("{fix}, or pass --force if they are stopped")));
        }
        runtime.clock.sleep(POLL_INTERVAL).await;
    }
}

/// Returns the address at which a broker or a gateway serves clients, according to its directory.
pub(super) fn client_address(
    cluster: &ClusterDirectory,
    server: &Server,
) -> Result<String, Failure> {
    let (name, default) =
        if server.is_node() { (BROKER_CONF, BROKER_PORT) } else { (GATEWAY_CONF, GATEWAY_PORT) };
    let text = files::read_optional(&cluster.path(server).join(name))?.unwrap_or_default();
    let port = values(name, &text)?.get("listenPort").and_then(|port| port.parse().ok());
    Ok(server.host.with_port(port.unwrap_or(default)))
}

async fn probe(
    runtime: &Runtime,
    cluster: &ClusterDirectory,
    server: &Server,
    requirement: &Requirement,
) -> Result<(), Failure> {
    let directory = cluster.path(server);
    let address = client_address(cluster, server)?;
    match requirement {
        Requirement::Secret(secret) => probe_secret(runtime, &address, secret).await,
        Requirement::Certificate | Requirement::TrustedCertificate => {
            let mut pem = files::read(&directory.join(IDENTITY))?;
            if matches!(requirement, Requirement::TrustedCertificate) {
                pem = format!("{pem}\n{}", cluster.ca.trusted);
            }
            match probe_certificate(runtime, &address, &pem).await {
                Ok(true) => Ok(()),
                Ok(false) => Err(Failure::new("the server presents another certificate")),
                Err(error) => {
                    Err(Failure::from_error(format!("failed to connect to {address}"), &error))
                }
            }
        }
    }
}

async fn probe_secret(
    runtime: &Runtime,
    address: &str,
    secret: &ClusterSecret,
) -> Result<(), Failure> {
    let client = Client::new(runtime.into(), None, ClientConfig::default());
    let response = authenticate_to_broker(&client, address, secret, &runtime.rng).await;
    client.shutdown().await;
    let result =
        response.map_err(|error| Failure::from_error("failed to verify the secret", &error))?;
    result.map_err(|cause| {
        Failure::new(match cause {
            AuthFailure::Mismatch => "the node runs with another cluster.secret",
            AuthFailure::Missing => "the node needs an upgrade, or has no secret",
        })
    })
}

/// Returns true if the server presents one of the certificates in `pem`, or one that they signed.
async fn probe_certificate(runtime: &Runtime, address: &str, pem: &str) -> io::Result<bool> {
    let stream = runtime.net.connect(address, HANDSHAKE_TIMEOUT).await?;
    let now = Duration::from_millis(runtime.clock.now_ms());
    let handshake = tls::presents_trusted_certificate(stream, address, pem, now);
    let result = runtime.clock.timeout(HANDSHAKE_TIMEOUT, handshake).await;
    result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}
