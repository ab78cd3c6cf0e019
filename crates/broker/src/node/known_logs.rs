//! Compares a store with the logs that the name servers remember, before the store is opened.
//!
//! A broker also starts if no name server responds. The handshakes between replicas then keep
//! different logs apart, and the registration compares the epochs.

use std::time::Duration;

use ha::ReplicaState;
use ha::startup::StoreMode;
use protocol::known_brokers::KnownLog;
use remoting::{Client, ClientConfig};
use runtime::Runtime;

use crate::base::{BrokerConfig, StartError};
use crate::services::cluster::registered_logs::{self, QUERY_TIMEOUT};

/// How long a store with other names waits for a name server, as in a restart of the whole cluster.
const RENAME_WAIT_MAX: Duration = Duration::from_secs(30);

/// Fails if the store has recorded other names, and the configured name belongs to another log. A
/// renamed broker passes, because its new name is unknown or has this log. Returns the recorded mode.
pub(super) async fn refuse_foreign_store(
    runtime: &Runtime,
    config: &BrokerConfig,
) -> Result<Option<StoreMode>, StartError> {
    let identity = config.local_files(&runtime.disk).load_identity().await;
    let (name, mode) = (&config.name, identity.as_ref().map(|identity| identity.mode));
    let Some(identity) = identity.filter(|own| !own.has_names(&config.cluster, name)) else {
        return Ok(mode);
    };
    let deadline = runtime.clock.monotonic() + RENAME_WAIT_MAX;
    let logs = loop {
        let logs = query(runtime, config).await;
        if logs.is_some() || config.namesrv.is_empty() || runtime.clock.monotonic() >= deadline {
            break logs.unwrap_or_default();
        }
        tracing::warn!(
            "this store contains {identity}; waiting for a name server to check the new name"
        );
        runtime.clock.sleep(QUERY_TIMEOUT).await;
    };
    let Some(other) = logs.first().filter(|latest| latest.id != identity.log_id) else {
        tracing::warn!(
            "this store contains {identity}, and starts as {name} in cluster {}",
            config.cluster
        );
        return Ok(mode);
    };
    let cause = format!(
        "the store contains {identity}, but {name} in cluster {} has the log {}; mount the correct \
         volume, or correct storePathRootDir or brokerName. To reuse the name of a retired broker, \
         first run `hotfire broker forget {name}`",
        config.cluster, other.id
    );
    Err(StartError::Config { setting: "brokerName", value: name.clone(), cause })
}

/// Returns the highest registered epoch of this store's log, if the store is part of a pair.
pub(super) async fn highest_epoch(
    runtime: &Runtime,
    config: &BrokerConfig,
    state: &ReplicaState,
) -> Option<KnownLog> {
    if state.peers.is_empty() {
        return None;
    }
    let identity = config.local_files(&runtime.disk).load_identity().await?;
    let logs = query(runtime, config).await?.into_iter();
    logs.filter(|log| log.id == identity.log_id).max_by_key(|log| log.epoch)
}

/// Returns the logs of the configured name, or `None` if no name server responds.
async fn query(runtime: &Runtime, config: &BrokerConfig) -> Option<Vec<KnownLog>> {
    let client = Client::new(runtime.into(), None, ClientConfig::default());
    let responses = registered_logs::query(&client, &config.namesrv, &config.name).await;
    client.shutdown().await;
    (!responses.is_empty()).then(|| responses.concat())
}
