//! Changes this broker's settings at runtime.
//!
//! The changes are saved in `config/changedSettings.json` and override the configuration file after
//! a restart. RocketMQ achieves the same by rewriting its configuration file.

use std::sync::Arc;

use protocol::RemotingCommand;
use protocol::body::KvTable;
use runtime::Disk;

use crate::base::config::settings;
use crate::base::{BrokerConfig, Refusal, StartError, table_file};
use crate::log::deref_to_replica;
use crate::services::cluster::registration::Registrar;
use crate::services::overrides::name_servers;

const CHANGES_FILE: &str = "changedSettings.json";

/// Applies runtime changes to the configuration of one role.
pub(crate) struct Settings {
    pub(crate) registrar: Arc<Registrar>,
    /// The settings that operators have changed. The lock is held while a change is written.
    pub(crate) changed: tokio::sync::Mutex<KvTable>,
}

deref_to_replica!(Settings.registrar);

/// Returns the names and values in the body of an UPDATE_BROKER_CONFIG (25) request.
pub(crate) fn parse(request: &RemotingCommand) -> Result<Vec<(&str, &str)>, Refusal> {
    let text = std::str::from_utf8(&request.body)
        .map_err(|_| Refusal::system("the settings are not valid UTF-8"))?;
    let lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.split_once('=').map(|(name, value)| (name.trim(), value.trim())))
        .collect::<Option<_>>()
        .ok_or_else(|| Refusal::system("each line must have the form name=value"))
}

/// Returns `config` with all `changes`, or the error for the first invalid change.
pub(crate) fn validate(
    config: &BrokerConfig,
    changes: &[(&str, &str)],
) -> Result<BrokerConfig, Refusal> {
    let change = |next, (name, value): &(&str, &str)| settings::change(&next, name, value);
    changes.iter().try_fold(config.clone(), change).map_err(Refusal::system)
}

/// Durably applies all `changes` to this broker, or none if any is invalid.
pub(crate) async fn apply(service: &Settings, changes: &[(&str, &str)]) -> Result<(), Refusal> {
    if changes.is_empty() {
        return Ok(());
    }
    let mut changed = service.changed.lock().await;
    if service.draining.is_stopped() {
        // The next role has its own configuration, which this update would not reach.
        return Err(Refusal::system("the broker is changing its role or shutting down; try again"));
    }
    let next = validate(&service.config(), changes)?;
    let mut table = changed.clone();
    table.table.extend(changes.iter().map(|(name, value)| ((*name).into(), (*value).into())));
    let path = service.config().table_path(CHANGES_FILE);
    let text = encode(table.clone());
    let written = table_file::replace(&service.disk, &path, &text).await;
    written.map_err(|error| Refusal::system(format!("failed to write {CHANGES_FILE}: {error}")))?;
    // No other file has the settings of this machine, so the backup must be current too.
    if let Err(error) = service.disk.replace(&table_file::backup(&path), &text).await {
        tracing::warn!(%error, "failed to write the backup of {CHANGES_FILE}");
    }
    *changed = table;
    let permission_changes = next.permission != service.config().permission;
    service.config.store(Arc::new(next));
    service.registrar.servers.request_refresh();
    service.store.set_retention(&service.config().store.retention);
    tracing::info!(?changes, "settings changed by an operator");
    if permission_changes {
        // Routes contain the permission, so the broker must register again.
        service.machine.renew_topics(service.clock.now_ms());
    }
    Ok(())
}

fn encode(mut changed: KvTable) -> Vec<u8> {
    if !changed.table.contains_key(name_servers::SETTING) {
        changed.table.remove(name_servers::OVERRIDDEN);
    }
    store::checked_file::encode(&changed).expect("the keys are strings")
}

/// The pending rewrite of the saved settings, whose file or backup is outdated. An interrupted
/// update or a corrupt file would otherwise leave the settings without a backup.
pub(crate) struct Repair {
    path: String,
    /// The settings as they were loaded.
    loaded: KvTable,
    text: Vec<u8>,
    outdated: Vec<String>,
}

impl Repair {
    /// Returns `None` if the file at `path` and its backup both contain `saved`.
    async fn plan(disk: &Disk, path: &str, loaded: KvTable, saved: &KvTable) -> Option<Self> {
        let mut outdated = Vec::new();
        for copy in [path, &table_file::backup(path)] {
            let text = disk.read(copy).await.unwrap_or_default();
            if !store::checked_file::decode::<KvTable>(&text).is_ok_and(|table| table == *saved) {
                outdated.push(copy.to_owned());
            }
        }
        let text = encode(saved.clone());
        (!outdated.is_empty()).then(|| Self { path: path.to_owned(), loaded, text, outdated })
    }

    /// Writes the outdated files. The caller must have locked the store, because another process
    /// on the same directory could be saving an update.
    pub(crate) async fn write(self, disk: &Disk) {
        let current = table_file::load(disk, &self.path, store::checked_file::decode::<KvTable>);
        // The previous owner of the lock may have saved an update since the settings were loaded.
        if !current.await.is_ok_and(|table| table == Some(self.loaded)) {
            return;
        }
        for copy in self.outdated {
            if let Err(error) = disk.replace(&copy, &self.text).await {
                tracing::warn!(%error, "failed to write {copy}; retrying at the next startup");
            }
        }
    }
}

/// Applies the saved runtime changes to `config`. Returns the result, the changes that are still
/// valid, and any repair of their files. Call this before opening the store, so that the cleaner
/// never uses an outdated retention time. `has_moved` is awaited only for the file of an older version.
pub(crate) async fn restore(
    disk: &Disk,
    mut config: BrokerConfig,
    has_moved: impl Future<Output = bool>,
) -> Result<(BrokerConfig, KvTable, Option<Repair>), StartError> {
    let path = config.table_path(CHANGES_FILE);
    let mut saved = table_file::load(disk, &path, store::checked_file::decode::<KvTable>).await?;
    let mut repair = None;
    if let Some(saved) = &mut saved {
        let loaded = saved.clone();
        name_servers::upgrade(saved, &config.namesrv, has_moved).await;
        repair = Repair::plan(disk, &path, loaded, saved).await;
    }
    let mut changed = saved.unwrap_or_default();
    name_servers::remove_foreign(&mut changed, &config.namesrv);
    let overridden = config.namesrv.join(";");
    changed.table.retain(|name, value| match settings::change(&config, name, value) {
        _ if value.as_str() == protocol::settings::UNSET => true,
        Ok(next) => {
            tracing::warn!(
                name,
                value,
                path,
                "a saved runtime setting overrides the configuration file"
            );
            config = next;
            true
        }
        Err(why) => {
            tracing::warn!(why, path, "ignoring a saved runtime setting that is no longer valid");
            false
        }
    });
    changed.table.insert(name_servers::OVERRIDDEN.to_owned(), overridden);
    Ok((config, changed, repair))
}
