//! Checks that a slave could replace the RocketMQ master that it replicates.

use std::time::Duration;

use bytes::Bytes;
use protocol::body::{ConsumerOffsetSerializeWrapper, KvTable, TopicConfigSerializeWrapper};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Client;
use store::Store;
use store::rocketmq::{REVIVE_PREFIX, Unsupported};

use crate::services::takeover::features;
use crate::services::takeover::pop_state::REVIVE_GROUP;

/// The timeout for each request to the master.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The remedy for features that only prevent replication.
const REUSE_THE_STORE: &str = "stop the master and reuse or import its store instead (see the \
    migration guide)";

/// Returns the reason why a slave with `store` must not replicate from the RocketMQ broker at
/// `master`, or `None` if it may.
///
/// # Errors
/// Returns a description of the failure if the master cannot be queried.
pub(crate) async fn unsupported(
    client: &Client,
    master: &str,
    store: &Store,
) -> Result<Option<String>, String> {
    let settings = fetch(client, master, RequestCode::GET_BROKER_CONFIG).await?;
    let topics = fetch(client, master, RequestCode::GET_ALL_TOPIC_CONFIG).await?;
    let offsets = fetch(client, master, RequestCode::GET_ALL_CONSUMER_OFFSET).await?;
    let found = examine(&settings, &topics, &offsets, has_pop_state(store))?;
    Ok(found.map(|Unsupported { feature, evidence, remedy }| {
        format!(
            "cannot replicate from a RocketMQ master that uses {feature} ({evidence}); {remedy}"
        )
    }))
}

/// Returns true if `store` contains RocketMQ's records of popped messages.
pub(crate) fn has_pop_state(store: &Store) -> bool {
    let queues = store.queues();
    queues.iter().any(|queue| queue.topic().starts_with(REVIVE_PREFIX) && queue.known_end().0 > 0)
}

/// Returns the log end of the RocketMQ broker at `master`, or `None` if the broker does not report it.
pub(crate) async fn log_end(client: &Client, master: &str) -> Option<u64> {
    // RocketMQ 5 scans its timer wheel for the runtime information, and RocketMQ 4 has no HA status.
    if let Ok(status) = fetch(client, master, RequestCode::GET_BROKER_HA_STATUS).await {
        let status: serde_json::Value = serde_json::from_slice(&status).ok()?;
        return status["masterCommitLogMaxOffset"].as_u64();
    }
    let stats = fetch(client, master, RequestCode::GET_BROKER_RUNTIME_INFO).await.ok()?;
    KvTable::decode(&stats).ok()?.table.get("commitLogMaxOffset")?.parse().ok()
}

/// Returns the cause and the remedy if `response` is an access denial of the RocketMQ `master`.
pub(crate) fn describe_denial(master: &str, response: &RemotingCommand) -> Option<String> {
    let remark = response.remark.as_deref().unwrap_or("NO_PERMISSION");
    // ACL 1.0 responds with a system error that contains the exception and its first stack frame.
    let (cause, remedy) = match remark.split_once("AclException: ") {
        Some((_, exception)) => (
            exception.split_once(", org.").map_or(exception, |(message, _)| message),
            "add this host to the white list globalWhiteRemoteAddresses in the master's plain_acl.yml",
        ),
        None if response.response_code() == ResponseCode::NO_PERMISSION => (
            remark,
            "ACL 2.0 has no white list, so disable the master's authentication during the \
             migration, or run side by side",
        ),
        None => return None,
    };
    Some(format!("the master {master} denies this slave's unsigned requests ({cause}); {remedy}"))
}

/// Returns the first unsupported feature in the master's responses.
fn examine(
    settings: &[u8],
    topics: &[u8],
    offsets: &[u8],
    has_revive_queue: bool,
) -> Result<Option<Unsupported>, String> {
    if let Some(mut found) = features::in_settings(&String::from_utf8_lossy(settings)) {
        if [features::DLEDGER, features::CONTROLLER_MODE].contains(&found.feature) {
            found.remedy = REUSE_THE_STORE;
        }
        return Ok(Some(found));
    }
    let malformed = |error| format!("failed to parse the master's tables: {error}");
    let table = TopicConfigSerializeWrapper::decode(topics).map_err(malformed)?;
    if let Some(found) = features::in_topics(&table).or(features::in_queue_mappings(topics)) {
        return Ok(Some(found));
    }
    let offsets = ConsumerOffsetSerializeWrapper::decode(offsets).map_err(malformed)?;
    let has_revive_offset = offsets.offset_table.iter().any(|(key, queues)| {
        key.ends_with(REVIVE_GROUP) && queues.values().any(|offset| *offset >= 0)
    });
    // Popped messages are always in flight while the consumers run, so a promotion would lose them.
    Ok((has_revive_offset || has_revive_queue).then(|| Unsupported {
        feature: "POP consumption",
        evidence: format!("found {REVIVE_PREFIX}*"),
        remedy: REUSE_THE_STORE,
    }))
}

async fn fetch(client: &Client, master: &str, code: RequestCode) -> Result<Bytes, String> {
    let failed = |cause: String| format!("failed to send request {} to {master}: {cause}", code.0);
    let response = client.request(master, RemotingCommand::request_without_header(code), TIMEOUT);
    let response = response.await.map_err(|error| failed(error.to_string()))?;
    if response.response_code() == ResponseCode::SUCCESS {
        return Ok(response.body);
    }
    let denial = describe_denial(master, &response);
    let remark = response.remark.unwrap_or_default();
    Err(denial.unwrap_or_else(|| failed(format!("code {}: {remark}", response.code))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &str = "enableLmq=false\nstoreType=defaultRocksDB\nmessageStorePlugIn=\n";
    const TOPICS: &str = r#"{"topicConfigTable":{"T":{"topicName":"T","attributes":{"queue.type":"SimpleCQ"}}},"topicQueueMappingDetailMap":{}}"#;
    const OFFSETS: &str = r#"{"offsetTable":{"T@g":{0:1}}}"#;

    fn feature(settings: &str, topics: &str, offsets: &str) -> Option<&'static str> {
        let found = examine(settings.as_bytes(), topics.as_bytes(), offsets.as_bytes(), false);
        found.expect("the tables are valid").map(|found| found.feature)
    }

    #[test]
    fn unsupported_masters_are_named() {
        assert_eq!(feature(SETTINGS, TOPICS, OFFSETS), None);
        for (setting, name) in [
            ("enableDLegerCommitLog=true", "DLedger"),
            ("enableControllerMode=true\r", "controller mode"),
            ("enableLmq=true", "light message queues"),
            ("popConsumerKVServiceEnable=true", "RocksDB POP state"),
            (
                "messageStorePlugIn=org.apache.rocketmq.tieredstore.TieredMessageStore",
                "tiered storage",
            ),
        ] {
            assert_eq!(feature(&format!("{SETTINGS}{setting}\n"), TOPICS, OFFSETS), Some(name));
        }
        let batches = TOPICS.replace("SimpleCQ", "BatchCQ");
        assert_eq!(feature(SETTINGS, &batches, OFFSETS), Some("batch queues (queue.type=BatchCQ)"));
        let mapped = TOPICS.replace("Map\":{}", "Map\":{\"T\":{\"hostedQueues\":{0:[]}}}");
        assert_eq!(feature(SETTINGS, &mapped, OFFSETS), Some("static topics (logical queues)"));
        let popped = OFFSETS.replace("T@g", "rmq_sys_REVIVE_LOG_C@CID_RMQ_SYS_REVIVE_GROUP");
        assert_eq!(feature(SETTINGS, TOPICS, &popped), Some("POP consumption"));
        let found = examine(SETTINGS.as_bytes(), TOPICS.as_bytes(), OFFSETS.as_bytes(), true);
        assert_eq!(
            found.map(|found| found.map(|found| found.feature)),
            Ok(Some("POP consumption"))
        );
    }
}
