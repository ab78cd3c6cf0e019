//! Delivers a foreign retry to a matching consumer with CONSUME_MESSAGE_DIRECTLY (309).
//!
//! A request outlives the pull that started it, because a listener can take longer than a pull may wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use message::message_id;
use message::record::View;
use protocol::body::{ConsumeType, OnMismatch};
use protocol::header::{ConsumeMessageDirectlyRequestHeader, ConsumerSendMsgBackRequestHeader};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use remoting::Connection;
use runtime::sync::{Either, Mutex, Stop, race};
use runtime::{Monotonic, Tasks};

use crate::services::consume::filtered_read::matches;
use crate::services::security::access::Access;
use crate::services::send_back::recent::{Claimed, RecentSendBacks};
use crate::services::send_back::{self, SendBacks};

/// The time limit for a listener. It is the default `consumeTimeout` of RocketMQ's clients.
const TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A message in a group's retry topic.
pub(super) struct Retry<'a> {
    pub(super) group: &'a str,
    /// The topic to which the message was sent.
    pub(super) origin: &'a str,
    pub(super) view: &'a View<'a>,
    pub(super) record: &'a Bytes,
}

/// The latest request for one message.
struct Request {
    sent: Monotonic,
    connection: u64,
    ended: Stop,
    /// Whether the listener succeeded, once it has responded.
    is_consumed: Mutex<Option<bool>>,
}

pub(crate) struct DirectDeliveries {
    tasks: Tasks,
    access: Option<Arc<Access>>,
    /// Keyed by group and log offset.
    requests: Mutex<BTreeMap<(String, u64), Arc<Request>>>,
    /// The completed deliveries, each with the end of the log at that time.
    completed: RecentSendBacks,
}

impl DirectDeliveries {
    pub(crate) fn new(tasks: Tasks, access: Option<Arc<Access>>) -> Self {
        Self { tasks, access, requests: Mutex::default(), completed: RecentSendBacks::default() }
    }

    /// Returns true if the message was recently delivered, and the queue has not been reset since.
    /// During a rebalance, the queue's next owner pulls it again.
    pub(super) fn is_completed(&self, service: &SendBacks, retry: &Retry<'_>) -> bool {
        let now = service.clock.monotonic();
        let end = self.completed.end(retry.group, retry.view.physical_offset.0, now);
        end.is_some_and(|end| {
            let (key, _) = state::queue_key(retry.view.topic, retry.group, 0);
            !service.state().offsets.fences.rejects(&key, end - 1)
        })
    }

    /// Returns true if a consumer has processed the message, or its failure is stored, by `deadline`.
    pub(super) async fn deliver(
        &self,
        service: &SendBacks,
        retry: &Retry<'_>,
        deadline: Monotonic,
    ) -> bool {
        let Some(request) = self.start(service, retry) else { return false };
        race(request.ended.stopped(), service.clock.sleep_until(deadline)).await;
        let is_consumed = *request.is_consumed.lock();
        let is_done = match is_consumed {
            Some(true) => true,
            Some(false) => store_failure(service, retry).await,
            None => false,
        };
        if is_done {
            runtime::sometimes!("broker: a foreign retry was delivered directly");
            self.requests.lock().retain(|_, other| !Arc::ptr_eq(other, &request));
            let physical = retry.view.physical_offset.0;
            if let Claimed::Granted(claim) =
                self.completed.claim(retry.group, physical, service.clock.monotonic())
            {
                claim.stored(service.store.acknowledgeable().reached());
            }
        }
        is_done
    }

    /// Returns the message's pending or completed request, or else sends a new one.
    fn start(&self, service: &SendBacks, retry: &Retry<'_>) -> Option<Arc<Request>> {
        let mut candidates = self.candidates(service, retry);
        let key = (retry.group.to_owned(), retry.view.physical_offset.0);
        let now = service.clock.monotonic();
        let mut requests = self.requests.lock();
        requests.retain(|_, request| now.since(request.sent) < TIMEOUT);
        if let Some(earlier) = requests.get(&key) {
            // The consumer on a half-open connection leaves the group when its heartbeats expire.
            let is_member =
                candidates.iter().any(|(_, connection)| connection.id() == earlier.connection);
            if is_member && !earlier.ended.is_stopped() || earlier.is_consumed.lock().is_some() {
                return Some(earlier.clone());
            }
        }
        let is_busy = |id: u64| {
            requests.values().any(|other| other.connection == id && !other.ended.is_stopped())
        };
        candidates.retain(|(_, connection)| !is_busy(connection.id()));
        let chosen = service.rng.below(candidates.len().max(1) as u64) as usize;
        let (client, connection) = candidates.into_iter().nth(chosen)?;
        let awaited = (retry.view.queue_offset.0, client.clone());
        service.machine.group_events.update(retry.group, |events| events.direct = Some(awaited));
        let header = ConsumeMessageDirectlyRequestHeader {
            consumer_group: retry.group.to_owned(),
            client_id: Some(client),
            msg_id: Some(message_id::encode(retry.view.store_host, retry.view.physical_offset)),
            broker_name: Some(service.name.clone()),
        };
        let mut command = RemotingCommand::request(RequestCode::CONSUME_MESSAGE_DIRECTLY, &header)
            .with_body(retry.record.clone());
        command.ext_fields.insert(OnMismatch::DIRECT_FIELD, "true");
        let (fence, _) = state::queue_key(retry.view.topic, retry.group, 0);
        if let Some(position) = service.state().offsets.fences.reset_position(&fence) {
            command.ext_fields.insert(OnMismatch::RESET_FIELD, position.to_string());
        }
        let request = Arc::new(Request {
            sent: now,
            connection: connection.id(),
            ended: Stop::new(),
            is_consumed: Mutex::default(),
        });
        requests.insert(key, request.clone());
        let running = request.clone();
        let draining = service.draining.clone();
        self.tasks.detach("broker.direct_delivery", async move {
            if let Either::Right(response) =
                race(draining.stopped(), connection.request(command, TIMEOUT)).await
            {
                *running.is_consumed.lock() =
                    response.ok().and_then(|response| is_consumed(&response));
            }
            running.ended.stop();
        });
        Some(request)
    }

    /// Returns the consumers that subscribe to the message, serve the request and may read the message.
    fn candidates(&self, service: &SendBacks, retry: &Retry<'_>) -> Vec<(String, Connection)> {
        let clients = &service.pops.clients;
        let mut candidates = Vec::new();
        for (member, connection) in clients.consumer_channels(retry.group) {
            let subscription = clients.consumers().group(retry.group).and_then(|members| {
                let is_push =
                    members.all().get(&member.connection)?.consume_type == ConsumeType::Passively;
                members.topics.get(retry.origin)?.on(member.connection).filter(|_| is_push).cloned()
            });
            let filter =
                subscription.as_ref().and_then(|subscription| subscription.filter.as_ref());
            if [Language::JAVA, Language::GO].contains(&member.software.language)
                && filter.is_some_and(|filter| matches(filter, retry.view))
                && self.may_read(member.connection, retry)
            {
                candidates.push((member.client, connection));
            }
        }
        candidates
    }

    fn may_read(&self, connection: u64, retry: &Retry<'_>) -> bool {
        let Some(access) = &self.access else { return true };
        let mut pull = RemotingCommand::request_without_header(RequestCode::PULL_MESSAGE);
        pull.ext_fields.insert("topic", retry.origin);
        pull.ext_fields.insert("consumerGroup", retry.group);
        let acl = access.acl();
        access.recipients.caller(&acl, connection).is_some_and(|caller| caller.check(&pull).is_ok())
    }
}

/// Returns the listener's result, or `None` if the listener may not have run. Go encodes it as a number.
fn is_consumed(response: &RemotingCommand) -> Option<bool> {
    let body: serde_json::Value = serde_json::from_slice(&response.body).ok()?;
    let result =
        body.get("consumeResult").filter(|_| response.response_code() == ResponseCode::SUCCESS)?;
    Some(result == "CR_SUCCESS" || result == 0)
}

async fn store_failure(service: &SendBacks, retry: &Retry<'_>) -> bool {
    let header = ConsumerSendMsgBackRequestHeader {
        offset: retry.view.physical_offset.0 as i64,
        group: retry.group.to_owned(),
        delay_level: 0,
        origin_msg_id: None,
        origin_topic: None,
        unit_mode: false,
        max_reconsume_times: service.machine.group_events.of(retry.group).client_retry_limit,
        broker_name: None,
    };
    match service
        .clock
        .timeout(service.ack_timeout(), send_back::store(service, header, false, false))
        .await
    {
        // The group's offset does not wait for a slave that is down either.
        Ok(Err(refusal)) => refusal.code == ResponseCode::SLAVE_NOT_AVAILABLE,
        stored => stored.is_ok(),
    }
}
