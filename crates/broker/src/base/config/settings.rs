//! The settings that can be changed at runtime, under their RocketMQ names.
//!
//! This module only computes the new configuration. The settings service persists and applies it.

use protocol::settings::{REPLICATED, UNSET};

use crate::base::config::{BrokerConfig, namesrv_list};

/// The accessors of one dynamic setting.
struct Setting {
    name: &'static str,
    get: fn(&BrokerConfig) -> String,
    /// Parses and stores the value. Returns `None` if the value is malformed.
    set: fn(&mut BrokerConfig, &str) -> Option<()>,
}

/// Declares settings whose value is that of one field.
macro_rules! settings {
    ($($name:literal $($field:ident).+,)*) => {
        &[$(Setting {
            name: $name,
            get: |config| config.$($field).+.to_string(),
            set: |config, value| {
                config.$($field).+ = value.parse().ok()?;
                Some(())
            },
        },)*]
    };
}

const HOUR_MS: u64 = 3_600_000;

/// The retention time, which is configured in hours and stored in milliseconds.
const RESERVED_TIME: &Setting = &Setting {
    name: "fileReservedTime",
    get: |config| (config.store.retention.reserved_ms / HOUR_MS).to_string(),
    set: |config, value| {
        let hours = value.parse().ok().filter(|hours: &u64| (1..=1_000_000).contains(hours))?;
        config.store.retention.reserved_ms = hours * HOUR_MS;
        Some(())
    },
};

const SETTINGS: &[Setting] = settings![
    "autoCreateSubscriptionGroup" auto_create_group,
    "autoCreateTopicEnable" auto_create_topic,
    "brokerFastFailureEnable" fast_failure,
    "brokerPermission" permission,
    "cleanFileForciblyEnable" store.retention.forcible,
    "defaultQueryMaxNum" query_count_default,
    "deleteWhen" store.retention.hours,
    "diskMaxUsedSpaceRatio" store.retention.disk_used_max_percent,
    "diskSpaceKeepUnconsumed" store.retention.keeps_unconsumed,
    "enablePropertyFilter" property_filter,
    "longPollingEnable" long_polling,
    "maxMessageSize" body_size_max,
    "maxMsgsNumBatch" query_count_max,
    "maxTransferBytesOnMessageInMemory" pull_bytes_max,
    "maxTransferCountOnMessageInMemory" pull_count_max,
    "notifyConsumerIdsChangedEnable" notify_consumer_ids_changed,
    "regionId" region,
    "rejectTransactionMessage" reject_transactions,
    "shortPollingTimeMills" short_polling_ms,
    "siteName" site,
    "storeReplyMessageEnable" store_replies,
    "syncFlushTimeout" sync_flush_timeout_ms,
    "traceOn" trace_on,
    "transactionCheckInterval" transaction_check_interval_ms,
    "transactionCheckMax" transaction_checks_max,
    "transactionTimeOut" transaction_timeout_ms,
    "waitTimeMillsInHeartbeatQueue" heartbeat_wait_ms_max,
    "waitTimeMillsInPullQueue" pull_wait_ms_max,
    "waitTimeMillsInSendQueue" send_wait_ms_max,
    "waitTimeMillsInTransactionQueue" transaction_wait_ms_max,
];

/// Returns true if a change of this setting applies only to the broker that receives it. Such a
/// setting describes one machine's network, disk, location or capacity.
pub(crate) fn is_local(name: &str) -> bool {
    !REPLICATED.contains(&name)
}

/// Returns true if a leader of the previous release does not replicate this setting.
pub(crate) fn was_local(name: &str) -> bool {
    is_local(name) || name == RESERVED_TIME.name
}

/// Returns `zoneName`, or `None` if it is not set.
pub(crate) fn zone(config: &BrokerConfig) -> Option<String> {
    let (_, zone) = config.properties.iter().find(|(key, _)| key == "zoneName")?;
    (!zone.is_empty()).then(|| zone.clone())
}

fn settings() -> impl Iterator<Item = &'static Setting> {
    SETTINGS.iter().chain([RESERVED_TIME])
}

/// Returns true if `configBlackList` forbids changing the setting at runtime.
fn is_blacklisted(config: &BrokerConfig, name: &str) -> bool {
    let list = config.properties.iter().find(|(key, _)| key == "configBlackList");
    list.is_some_and(|(_, list)| list.split(';').any(|listed| listed.trim() == name))
}

/// Returns the value that a setting has without runtime changes.
fn configured<'a>(config: &'a BrokerConfig, name: &str) -> Result<&'a str, String> {
    // A shorter retention needs a confirmation, and a flag may have provided the name servers.
    if [RESERVED_TIME.name, "namesrvAddr"].contains(&name) {
        return Err(format!("{name} cannot be unset; set the intended value instead"));
    }
    let found = config.properties.iter().find(|(key, _)| key == name);
    found.map(|(_, value)| value.as_str()).ok_or_else(|| format!("unknown setting {name}"))
}

/// Returns `config` with one setting changed.
///
/// # Errors
/// Returns a message if the setting is unknown, is in `configBlackList` or requires a restart, or
/// if the value is invalid.
pub(crate) fn change(
    config: &BrokerConfig,
    name: &str,
    value: &str,
) -> Result<BrokerConfig, String> {
    if is_blacklisted(config, name) {
        return Err(format!(
            "{name} cannot be changed at runtime, because it is in configBlackList"
        ));
    }
    if name == protocol::body::DecommissionState::SETTING {
        return Err(format!("{name} cannot be set directly; use `hotfire broker decommission`"));
    }
    let value = if value == UNSET { configured(config, name)? } else { value };
    if name == "namesrvAddr" {
        return Ok(BrokerConfig { namesrv: namesrv_list::parse(value)?, ..config.clone() });
    }
    let Some(setting) = settings().find(|setting| setting.name == name) else {
        let is_known = config.properties.iter().any(|(known, _)| known == name);
        return Err(match is_known {
            true => format!(
                "{name} cannot be changed at runtime; set it in the configuration file and \
                 restart"
            ),
            false => format!("unknown setting {name}"),
        });
    };
    let mut next = config.clone();
    let taken = (setting.set)(&mut next, value.trim());
    let size_max = config.store.message_size_max as usize;
    if name == "maxMessageSize" && next.body_size_max > size_max {
        return Err(format!(
            "{name} cannot be raised above {size_max} at runtime; set it in the configuration \
             file and restart"
        ));
    }
    let is_valid = next.permission <= 7
        && (1..=size_max).contains(&next.body_size_max)
        && next.transaction_check_interval_ms > 0
        && (name != "diskMaxUsedSpaceRatio"
            || (1..=100).contains(&next.store.retention.disk_used_max_percent))
        && next.pull_count_max > 0
        && next.pull_bytes_max > 0;
    if taken.is_none() || !is_valid {
        return Err(format!("{name}={value}: invalid value"));
    }
    Ok(next)
}

/// Returns the name and current value of every dynamic setting.
pub(crate) fn all(config: &BrokerConfig) -> impl Iterator<Item = (&'static str, String)> {
    settings().map(|setting| (setting.name, (setting.get)(config)))
}

#[cfg(test)]
mod tests {
    use store::StoreConfig;

    use super::*;

    #[test]
    fn change_affects_only_the_named_setting() {
        let config = BrokerConfig::new("b", StoreConfig::default());
        for (name, value) in all(&config) {
            let same = change(&config, name, &value).expect("it has this value");
            assert_eq!(format!("{same:?}"), format!("{config:?}"), "{name}");
        }
        let changed = change(&config, "brokerPermission", " 4 ").expect("a permission");
        assert_eq!((changed.permission, changed.trace_on), (4, config.trace_on));
    }

    #[test]
    fn every_replicated_setting_exists() {
        assert_eq!(settings().filter(|it| !is_local(it.name)).count(), REPLICATED.len());
    }

    #[test]
    fn invalid_changes_are_rejected_with_a_reason() {
        let properties = [("flushDiskType", "SYNC_FLUSH"), ("configBlackList", "a; traceOn")];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let config = BrokerConfig { properties, ..BrokerConfig::new("b", StoreConfig::default()) };
        for (name, value, why) in [
            ("flushDiskType", "ASYNC_FLUSH", "restart"),
            ("flushDiskTyp", "ASYNC_FLUSH", "unknown setting"),
            ("brokerPermission", "9", "invalid value"),
            ("longPollingEnable", "yes", "invalid value"),
            ("maxMessageSize", "0", "invalid value"),
            ("maxMessageSize", "8388608", "restart"),
            ("fileReservedTime", "0", "invalid value"),
            ("fileReservedTime", "18446744073709551615", "invalid value"),
            ("diskMaxUsedSpaceRatio", "101", "invalid value"),
            ("deleteWhen", "24", "invalid value"),
            ("traceOn", "false", "configBlackList"),
        ] {
            let refused = change(&config, name, value).expect_err(name);
            assert!(refused.contains(why), "{refused}");
        }
    }
}
