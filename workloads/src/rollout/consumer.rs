//! The requests of one consumer. It keeps no offsets, so each read starts at the committed offset.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use invariants::history::{Reaction, RolloutOp};
use message::topic;
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sync::Mutex;
use serde_json::json;

use super::listener::Listener;
use super::plan::{Filter, Mode};
use super::role::leader_epoch;
use crate::admin::session::{Failure, Response, Session, Step, post};
use crate::admin::{deliveries, receipt};

/// The time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(35);
/// How long the broker may suspend a pull, in ms.
const SUSPEND_MS: u64 = 300;
/// The invisible time of a popped message, in ms.
const INVISIBLE_MS: u64 = 3_000;
/// The time for which RocketMQ's clients trust a lock, in ms.
const LOCK_TRUST_MS: u64 = 30_000;
/// The maximum number of consecutive reads of one queue.
const READS_MAX: usize = 64;
/// The number of pulls that end before a message, after which a retry queue is blocked.
const BLOCKED_PULLS: usize = 3;

/// A registered consumer with its own connection.
pub(super) struct Consumer {
    session: Session,
    client_id: String,
    pub(super) listener: Arc<Listener>,
}

impl Consumer {
    /// Connects to the broker of `leader` and sends a heartbeat.
    pub(super) async fn join(
        leader: &Session,
        number: u64,
        mode: Mode,
        filter: &Filter,
        reaction: Reaction,
    ) -> Step<Self> {
        let listener = Arc::new(Listener {
            recorder: leader.stage.recorder.clone(),
            broker_name: leader.broker_name.clone(),
            group: leader.name.clone(),
            mode,
            filter: filter.clone(),
            next_reaction: Mutex::new(reaction),
        });
        let session = leader.connect_serving(listener.clone(), TIMEOUT).await?;
        let consumer = Self { session, client_id: format!("{}-{number}", leader.name), listener };
        consumer.heartbeat().await?;
        Ok(consumer)
    }

    pub(super) async fn heartbeat(&self) -> Step {
        let Listener { group, mode, filter, .. } = &*self.listener;
        let mut subscriptions = vec![json!({
            "topic": group, "expressionType": filter.kind(), "subString": filter.expression(),
            "subVersion": 1,
        })];
        if !filter.is_sql {
            subscriptions[0]["tagsSet"] = json!(Vec::from_iter(filter.tags.chars()));
            subscriptions[0]["codeSet"] = json!(filter.tags.as_bytes());
        }
        if *mode == Mode::Push {
            subscriptions.push(json!({
                "topic": topic::retry(group), "expressionType": "TAG", "subString": "*",
                "subVersion": 1,
            }));
        }
        let is_active = matches!(mode, Mode::Pull | Mode::SkippingPull);
        let kind = if is_active { "CONSUME_ACTIVELY" } else { "CONSUME_PASSIVELY" };
        let consumer = json!({
            "groupName": group, "consumeType": kind, "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "subscriptionDataSet": subscriptions,
        });
        let body = json!({ "clientID": self.client_id, "consumerDataSet": [consumer] });
        self.session.ok(post(Code::HEART_BEAT, body)).await.map(drop)
    }

    /// Unregisters and closes the connection.
    pub(super) async fn leave(self) -> Step {
        self.session.query(Code::UNREGISTER_CLIENT, json!({ "clientID": self.client_id })).await?;
        self.session.close().await;
        Ok(())
    }

    /// Reads until the group stops advancing, and returns its lag.
    pub(super) async fn read(&self, failed_pops: &mut u32) -> Step<u64> {
        let name = &self.session.name;
        match self.listener.mode {
            Mode::Pop | Mode::OrderedPop => {
                let lag = self.pop(failed_pops).await?;
                self.observe_leased().await?;
                Ok(lag)
            }
            Mode::Pull | Mode::SkippingPull | Mode::Locked => self.pull(name).await,
            Mode::Push => {
                let lag = self.pull(name).await?;
                let retry = topic::retry(name);
                let mut retries = self.pull(&retry).await?;
                if self.observe_leased().await? {
                    // A client always polls its retry queue, which starts the dispatch.
                    self.poll(&retry, self.unconsumed(&retry).await?.end).await?;
                    retries = self.pull(&retry).await?;
                }
                Ok(lag + retries)
            }
        }
    }

    /// Records the group's progress in its POP retry topic. Returns true if messages remain there.
    async fn observe_leased(&self) -> Step<bool> {
        let session = &self.session;
        let topic = topic::pop_retry(&session.name, &session.name);
        let query = session.queue_request(Code::QUERY_CONSUMER_OFFSET, json!({ "topic": topic }));
        if session.call(query).await?.code() != Status::SUCCESS {
            return Ok(false);
        }
        let unconsumed = self.unconsumed(&topic).await?;
        self.listener.record(RolloutOp::Advanced { topic, offsets: 0..unconsumed.start });
        Ok(!unconsumed.is_empty())
    }

    async fn poll(&self, topic: &str, from: u64) -> Step<Response> {
        // The flag allows a long poll, and selects the filter of the heartbeat.
        let fields = json!({
            "topic": topic, "queueOffset": from, "sysFlag": 2, "subVersion": 1,
            "suspendTimeoutMillis": SUSPEND_MS,
        });
        self.session.call(self.session.pull_request(fields)).await
    }

    /// Pulls the retry at `from`, and records whether that message blocks its queue.
    async fn poll_retries(&self, topic: &str, from: u64) -> Step<Response> {
        let session = &self.session;
        let started_ms = session.stage.recorder.now_ms();
        let mut pulls = 0;
        loop {
            let pulled = self.poll(topic, from).await?;
            let is_blocked = pulled.code() == Status::PULL_NOT_FOUND
                && pulled.command.remark.as_deref() == Some("NO_MATCHED_MESSAGE");
            pulls += 1;
            if !is_blocked || pulls == BLOCKED_PULLS {
                self.listener.record(RolloutOp::PulledRetries { started_ms, is_blocked });
                return Ok(pulled);
            }
            // A leader that stores a message can also store a copy. No filter has this tag.
            leader_epoch(session).await?;
            session.ok(session.send_request("probe", &[("TAGS", "Z")])).await?;
        }
    }

    /// Returns the offsets that are neither committed nor expired.
    async fn unconsumed(&self, topic: &str) -> Step<Range<u64>> {
        let session = &self.session;
        let queue = json!({ "topic": topic });
        let first = session.query(Code::GET_MIN_OFFSET, queue.clone()).await?.number("offset")?;
        let end = session.query(Code::GET_MAX_OFFSET, queue.clone()).await?.number("offset")?;
        let committed =
            session.call(session.queue_request(Code::QUERY_CONSUMER_OFFSET, queue)).await?;
        if committed.code() == Status::QUERY_NOT_FOUND {
            return Ok(first..end);
        }
        Ok(committed.number("offset")?.max(first)..end)
    }

    /// Returns true if the queue's lock was granted or renewed. All consumers use one owner name,
    /// because an interrupted round would otherwise block the queue for the rest of most runs.
    async fn lock(&self) -> Step<bool> {
        let Session { name, broker_name, .. } = &self.session;
        let queue = json!({ "topic": name, "brokerName": broker_name, "queueId": 0 });
        let body = json!({ "consumerGroup": name, "clientId": name, "mqSet": [queue] });
        let response = self.session.ok(post(Code::LOCK_BATCH_MQ, body)).await?;
        Ok(!response.at("/lockOKMQSet/0")?.is_null())
    }

    /// Pulls once without processing or committing. Returns the offsets that the read has passed.
    pub(super) async fn peek(&self, from: u64) -> Step<Range<u64>> {
        let fields = json!({ "queueOffset": from, "sysFlag": 0, "subVersion": 1 });
        let pulled = self.session.call(self.session.pull_request(fields)).await?;
        if ![Status::SUCCESS, Status::PULL_RETRY_IMMEDIATELY].contains(&pulled.code()) {
            return Ok(from..from);
        }
        Ok(from..pulled.number("nextBeginOffset")?)
    }

    async fn pull(&self, topic: &str) -> Step<u64> {
        let session = &self.session;
        let skips = self.listener.mode == Mode::SkippingPull;
        let epoch = if skips { leader_epoch(session).await? } else { None };
        let locks = self.listener.mode == Mode::Locked;
        let mut unconsumed = self.unconsumed(topic).await?;
        for _ in 0..READS_MAX {
            let trusted_until_ms = session.stage.recorder.now_ms() + LOCK_TRUST_MS;
            if unconsumed.is_empty() || (locks && !self.lock().await?) {
                break;
            }
            let pulled = if topic::is_retry(topic) {
                self.poll_retries(topic, unconsumed.start).await?
            } else {
                self.poll(topic, unconsumed.start).await?
            };
            // Without a lock, the broker treats the consumer as concurrent.
            if locks && session.stage.recorder.now_ms() > trusted_until_ms {
                return Err(Failure::Interrupted("the queue's lock may have expired".to_owned()));
            }
            let next = pulled.number("nextBeginOffset")?;
            self.process(&pulled, 0)?;
            if next == unconsumed.start {
                break;
            }
            let offsets = unconsumed.start..next;
            if !skips {
                self.listener.record(RolloutOp::Advanced { topic: topic.to_owned(), offsets });
            } else if leader_epoch(session).await? == epoch {
                self.listener.record(RolloutOp::Passed { offsets });
            }
            let commit = json!({ "topic": topic, "commitOffset": next });
            session.query(Code::UPDATE_CONSUMER_OFFSET, commit).await?;
            unconsumed.start = next;
        }
        Ok(unconsumed.end.saturating_sub(unconsumed.start))
    }

    async fn pop(&self, failed_pops: &mut u32) -> Step<u64> {
        let session = &self.session;
        let Listener { group, mode, filter, .. } = &*self.listener;
        let is_ordered = *mode == Mode::OrderedPop;
        let request = session.pop_request(json!({
            "queueId": -1, "maxMsgNums": 4, "invisibleTime": INVISIBLE_MS, "pollTime": SUSPEND_MS,
            "order": is_ordered, "expType": filter.kind(), "exp": filter.expression(),
        }));
        for _ in 0..READS_MAX {
            // Count the pop in advance, because the node can be killed before the response.
            *failed_pops += 1;
            let popped = session.call_once(request.clone()).await?;
            if popped.is_failed_pop() {
                continue;
            }
            let leases = deliveries(&popped)?;
            *failed_pops -= 1;
            if leases.is_empty() {
                break;
            }
            self.process(&popped, *failed_pops)?;
            for lease in &leases {
                session.query(Code::ACK_MESSAGE, receipt(lease, is_ordered)).await?;
            }
        }
        let unconsumed = self.unconsumed(group).await?;
        self.listener
            .record(RolloutOp::Advanced { topic: group.clone(), offsets: 0..unconsumed.start });
        Ok(unconsumed.end.saturating_sub(unconsumed.start))
    }

    fn process(&self, response: &Response, failed_pops: u32) -> Step {
        let messages = message::record::decode_all(response.command.body.clone());
        for received in messages.map_err(|error| response.malformed(error.to_string()))? {
            self.listener.receive(&received, Reaction::Process, failed_pops);
        }
        Ok(())
    }
}
