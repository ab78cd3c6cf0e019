//! The requests of a direct delivery: GET_CONSUMER_RUNNING_INFO (307) and CONSUME_MESSAGE_DIRECTLY (309).
//!
//! RocketMQ's clients call the listener outside its thread pool, and leave the retry of a failure to the broker.

use std::time::Duration;

use bytes::Bytes;
use message::record::{Fields, View};
use message::{message_id, topic};
use protocol::body::{ConsumerRunningInfo, OnMismatch};
use protocol::header::{
    ConsumeMessageDirectlyRequestHeader, ConsumerSendMsgBackRequestHeader,
    GetConsumerRunningInfoRequestHeader,
};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use remoting::Connection;

use crate::services::clients::consumers::ConsumerEntry;
use crate::services::send_back::{self, SendBacks};

/// The time limit for a listener. It is the default `consumeTimeout` of RocketMQ's clients.
const TIMEOUT: Duration = Duration::from_secs(15 * 60);

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// A consumer that can receive direct deliveries.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) client: String,
    pub(super) connection: Connection,
    /// The consumer's own retry limit, if it is known.
    pub(super) retry_limit: Option<i32>,
    /// RocketMQ's clients restore a message's original topic only for `%RETRY%GROUP`.
    needs_pull_topic: bool,
}

impl Listener {
    /// Queries a consumer's settings. Returns `None` unless its listener allows concurrent calls.
    pub(super) async fn query(
        group: &str,
        member: ConsumerEntry,
        connection: Connection,
    ) -> Option<Self> {
        let language = member.software.language;
        let listener =
            Self { client: member.client, connection, retry_limit: None, needs_pull_topic: true };
        if language != Language::JAVA {
            // The Go client reports neither its concurrency nor its retry limit.
            return (language == Language::GO).then_some(listener);
        }
        let header = GetConsumerRunningInfoRequestHeader {
            consumer_group: group.to_owned(),
            client_id: listener.client.clone(),
            jstack_enable: false,
        };
        let request = RemotingCommand::request(RequestCode::GET_CONSUMER_RUNNING_INFO, &header);
        let response = listener.connection.request(request, QUERY_TIMEOUT).await.ok()?;
        if response.response_code() != ResponseCode::SUCCESS {
            return None;
        }
        let settings = ConsumerRunningInfo::decode(&response.body).ok()?.properties;
        let setting = |name: &str| settings.get(name).map(String::as_str);
        let is_serial = setting(ConsumerRunningInfo::PROP_THREADPOOL_CORE_SIZE) == Some("1")
            && setting("limitsDirectCalls").is_none()
            || setting(ConsumerRunningInfo::PROP_CONSUME_ORDERLY) == Some("true");
        let retry_limit = setting("maxReconsumeTimes").and_then(|limit| limit.parse().ok());
        // hotfire's client reports no version, and recognises a repeated message by its stored position.
        let needs_pull_topic = setting(ConsumerRunningInfo::PROP_CLIENT_VERSION).is_some();
        (!is_serial).then_some(Self { retry_limit, needs_pull_topic, ..listener })
    }

    /// Returns true if the consumer has processed the message, or its failure is stored.
    pub(super) async fn deliver(
        &self,
        service: &SendBacks,
        group: &str,
        view: &View<'_>,
        record: &Bytes,
    ) -> bool {
        let header = ConsumeMessageDirectlyRequestHeader {
            consumer_group: group.to_owned(),
            client_id: Some(self.client.clone()),
            msg_id: Some(message_id::encode(view.store_host, view.physical_offset)),
            broker_name: Some(service.name.clone()),
        };
        let body = if self.needs_pull_topic {
            with_topic(view, &topic::retry(group))
        } else {
            record.clone()
        };
        let mut command = RemotingCommand::request(RequestCode::CONSUME_MESSAGE_DIRECTLY, &header)
            .with_body(body);
        command.ext_fields.insert(OnMismatch::DIRECT_FIELD, "true");
        let (fence, _) = state::queue_key(view.topic, group, 0);
        if let Some(position) = service.state().offsets.fences.reset_position(&fence) {
            command.ext_fields.insert(OnMismatch::RESET_FIELD, position.to_string());
        }
        let response = self.connection.request(command, TIMEOUT).await;
        let result = response.ok().and_then(|response| is_consumed(&response));
        if result.is_some() {
            let size = (1, record.len() as u64);
            let now = service.clock.monotonic();
            service.pops.statistics.lock().record_delivery(group, &topic::retry(group), size, now);
        }
        match result {
            Some(true) => true,
            Some(false) => self.store_failure(service, group, view).await,
            None => false,
        }
    }

    async fn store_failure(&self, service: &SendBacks, group: &str, view: &View<'_>) -> bool {
        let header = ConsumerSendMsgBackRequestHeader {
            offset: view.physical_offset.0 as i64,
            group: group.to_owned(),
            delay_level: 0,
            origin_msg_id: None,
            origin_topic: None,
            unit_mode: false,
            max_reconsume_times: self.retry_limit,
            broker_name: None,
        };
        let storing = send_back::store(service, header, false, false);
        match service.clock.timeout(service.ack_timeout(), storing).await {
            // The group's offset does not wait for a slave that is down either.
            Ok(Err(refusal)) => refusal.code == ResponseCode::SLAVE_NOT_AVAILABLE,
            stored => stored.is_ok(),
        }
    }
}

/// Returns the listener's result, or `None` if the listener may not have run. Go encodes it as a number.
fn is_consumed(response: &RemotingCommand) -> Option<bool> {
    let body: serde_json::Value = serde_json::from_slice(&response.body).ok()?;
    let result =
        body.get("consumeResult").filter(|_| response.response_code() == ResponseCode::SUCCESS)?;
    Some(result == "CR_SUCCESS" || result == 0)
}

fn with_topic(view: &View<'_>, topic: &str) -> Bytes {
    let fields = Fields {
        queue_id: view.queue_id,
        flag: view.flag,
        queue_offset: view.queue_offset,
        physical_offset: view.physical_offset,
        sys_flag: view.sys_flag,
        born_timestamp: view.born_timestamp,
        born_host: view.born_host,
        store_timestamp: view.store_timestamp,
        store_host: view.store_host,
        reconsume_times: view.reconsume_times,
        prepared_transaction_offset: view.prepared_transaction_offset,
        body_crc: view.body_crc,
        body: view.body,
        topic,
        properties: &[view.properties],
    };
    fields.encode().into()
}
