//! GET_BROKER_CONFIG (26), which reports the current settings under their RocketMQ names.

use std::collections::BTreeMap;

use protocol::RemotingCommand;
use protocol::body::DecommissionState;
use protocol::settings::{CHANGED_AT_RUNTIME, UNSET};
use store::FlushMode;

use crate::base::config::{namesrv_list, settings};
use crate::base::{BrokerConfig, HandlerResult, success};
use crate::handlers::context::Context;
use crate::handlers::retention;
use crate::services::cluster::member_name_servers;
use crate::services::overrides::name_servers::OVERRIDDEN;

/// Returns the settings as `name=value` lines.
pub(crate) async fn serve(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let state = format!("{}={}\n", DecommissionState::SETTING, cx.decommission_state().name());
    let state = state + &runtime_changes(cx).unwrap_or_default();
    let config = BrokerConfig {
        namesrv: member_name_servers::entries(cx),
        ..BrokerConfig::clone(&cx.config())
    };
    let mut reply = success(request).with_body(text(&config, cx.role.id) + &state);
    let version = cx.state().topics.data_version().encode();
    reply.ext_fields.insert("version", String::from_utf8_lossy(&version));
    retention::add_preview(cx, None, request, &mut reply).await?;
    Ok(reply.into())
}

/// Returns the line that lists the runtime changes. Returns `None` while a change is being written,
/// because the configuration must remain readable when the disk stalls.
fn runtime_changes(cx: &Context) -> Option<String> {
    let changed = cx.reconciler.settings.changed.try_lock().ok()?;
    let active = changed.table.iter().filter(|(_, value)| value.as_str() != UNSET);
    let names: Vec<&str> =
        active.map(|(name, _)| name.as_str()).filter(|name| *name != OVERRIDDEN).collect();
    Some(format!("{CHANGED_AT_RUNTIME}={}\n", names.join(";")))
}

fn text(config: &BrokerConfig, id: i64) -> String {
    let flush = match config.store.flush {
        FlushMode::Sync => "SYNC_FLUSH",
        FlushMode::Async => "ASYNC_FLUSH",
    };
    let fixed = [
        ("brokerName", config.name.clone()),
        ("brokerClusterName", config.cluster.clone()),
        ("brokerId", id.to_string()),
        ("namesrvAddr", config.namesrv.join(";")),
        ("defaultTopicQueueNums", config.default_topic_queue_nums.to_string()),
        ("flushDiskType", flush.to_owned()),
        ("mappedFileSizeCommitLog", config.store.segment_size.to_string()),
        ("storePathRootDir", config.store.root.clone()),
    ];
    // The current values override the configured ones, because settings can change at runtime.
    let mut all: BTreeMap<String, String> = config.properties.iter().cloned().collect();
    let current = fixed.into_iter().chain(settings::all(config));
    all.extend(current.map(|(name, value)| (name.to_owned(), value)));
    if let Some(mode) = config.certificate_expiry.as_ref().and_then(|source| source.tls_mode()) {
        all.insert("tls.server.mode".to_owned(), mode.to_owned());
    }
    all.remove(namesrv_list::MEMBER_PORT);
    all.retain(|name, _| !is_secret(name));
    all.iter().map(|(name, value)| format!("{name}={value}\n")).collect()
}

/// Returns true if a setting contains credentials. Every account may read the configuration.
fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["password", "secret", "secretkey", "credentials", "authenticationuser", "exporterheader"]
        .iter()
        .any(|suffix| name.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use store::StoreConfig;

    use super::*;

    #[test]
    fn lists_one_setting_per_line_under_rocketmq_names() {
        let properties = [("deleteWhen", "04"), ("brokerPermission", "6")];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let config = BrokerConfig {
            properties,
            permission: 4,
            ..BrokerConfig::new("broker-a", StoreConfig::default())
        };
        let text = text(&config, 0);
        for line in [
            "brokerName=broker-a",
            "flushDiskType=ASYNC_FLUSH",
            "deleteWhen=04",
            "brokerPermission=4",
        ] {
            assert_eq!(text.lines().filter(|it| *it == line).count(), 1, "{line}");
        }
        assert!(text.lines().all(|line| line.split_once('=').is_some()));
    }
}
