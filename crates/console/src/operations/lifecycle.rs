//! The whole life of one message: its send, delay or transaction, and its deliveries, retries and
//! dead letters in each consumer group.
//!
//! Every record that a broker derives from a message keeps the message's unique ID, so the key index
//! finds all of them. Client traces add the individual deliveries, if the clients record traces.
//! The broker itself reports the recent deliveries to POP and gRPC consumers.

use hotfire_client::{DelayedQuery, Inspector, Master, PopEvent, PopEventKind, body_prefix};
use message::{MessageExt, TransactionType, property, topic};
use serde::Serialize;

use super::consumption::{self, Status};
use super::lookup::{self, find_by_id, find_by_key};
use super::message_info::{MessageInfo, STAGING_TOPICS, destination, original_topic};
use super::trace::{self, Delivery, Trace};
use crate::cluster::PAGE_TIMEOUT;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::locale::Text;

/// The maximum number of consumer groups that are queried for one message.
const GROUPS_MAX: usize = 32;
/// The maximum number of bytes that are decoded from one trace message.
const TRACE_LEN_MAX: usize = 256 << 10;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Lifecycle {
    pub(crate) warnings: Vec<Text>,
    pub(crate) message: MessageInfo,
    #[serde(flatten)]
    pub(crate) state: State,
    pub(crate) groups: Vec<GroupStatus>,
    /// The steps, oldest first.
    pub(crate) events: Vec<Event>,
    /// Whether clients recorded traces, or `None` if the trace topic could not be read.
    pub(crate) traced: Option<bool>,
}

/// Whether consumers can receive the message.
#[derive(Serialize)]
#[serde(tag = "state", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum State {
    /// The message is in its topic.
    Available,
    Delayed {
        due_ms: u64,
        recall_handle: String,
    },
    Cancelled,
    Uncommitted {
        producer_group: String,
        checks: u32,
    },
    RolledBack,
    /// The broker has stopped sending transaction checks. `resume_id` restarts them.
    Abandoned {
        resume_id: String,
    },
    /// The original record has expired, or its state could not be read.
    Unknown,
}

#[derive(Serialize)]
pub(crate) struct GroupStatus {
    pub(crate) group: String,
    #[serde(flatten)]
    pub(crate) status: Status,
    /// True if the group pops the message's queue.
    #[serde(skip)]
    pub(crate) is_pop: bool,
}

impl GroupStatus {
    /// Replaces a success with "unknown". A group's offset also passes a failed message, which only
    /// its scheduled retry distinguishes from a consumed message.
    fn doubt_success(&mut self) {
        if matches!(self.status, Status::Consumed | Status::Retried { .. }) {
            let reason = t!("failed to read the scheduled retries", "读取待执行的重试失败");
            self.status = Status::Unknown { reason };
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Event {
    pub(crate) at_ms: u64,
    #[serde(flatten)]
    pub(crate) step: Step,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Step {
    Sent {
        host: String,
        producer_group: Option<String>,
        duration_ms: Option<u64>,
    },
    HalfStored,
    ChecksStopped,
    /// The producer reported the end of its local transaction in a trace.
    TransactionEnded {
        state: String,
    },
    Committed,
    Delayed,
    Stored {
        topic: String,
        broker: String,
        queue: u32,
        offset: u64,
    },
    Delivered(Delivery),
    /// A popped message was returned to its group for a retry.
    Returned {
        group: String,
        attempt: u32,
    },
    Acknowledged {
        group: String,
        attempt: u32,
    },
    RetryScheduled {
        group: String,
        failures: u32,
    },
    RetryQueued {
        group: String,
        failures: u32,
    },
    DeadLettered {
        group: String,
        failures: u32,
    },
}

impl Step {
    /// Returns the causal order of steps that have the same timestamp.
    fn rank(&self) -> (u32, u8) {
        match self {
            Self::Delivered(delivery) => (delivery.attempt, 0),
            Self::Returned { attempt, .. } | Self::Acknowledged { attempt, .. } => (*attempt, 0),
            Self::RetryScheduled { failures, .. } | Self::DeadLettered { failures, .. } => {
                (*failures, 1)
            }
            Self::RetryQueued { failures, .. } => (*failures, 2),
            _ => (0, 0),
        }
    }
}

/// Collects the records and events of one message from the broker that stores it.
struct Builder<'a> {
    cx: &'a Context,
    broker: Master,
    inspector: Inspector,
    /// The record that the request identified.
    requested: MessageExt,
    /// The topic to which the producer sent the message.
    topic: String,
    warnings: Vec<Text>,
    events: Vec<Event>,
}

pub(crate) async fn show(cx: &Context) -> Result<Lifecycle> {
    let (broker, requested) = lookup::find(cx).await?;
    let message = MessageInfo::new(&broker.name, &requested, true);
    let mut builder = Builder {
        cx,
        inspector: cx.cluster.client.inspect(&broker.address),
        broker,
        topic: original_topic(&requested).to_owned(),
        requested,
        warnings: Vec::new(),
        events: Vec::new(),
    };
    let (traces, staged) = tokio::join!(builder.read_traces(), builder.read_staged());
    builder.add_send(traces.as_deref().unwrap_or_default());
    let has_staged = staged.is_ok();
    let staged = staged.unwrap_or_else(|mut error| {
        if error.is_denied() {
            // The remark of hotfire 0.3 recommends a grant that exposes the messages of all topics.
            error.message = t!(
                "this broker's version requires an administrator",
                "该版本的 Broker 需要管理员账号"
            );
        }
        let context = t!(
            "delays, transactions and scheduled retries are not shown",
            "未显示延时、事务和待执行的重试"
        );
        builder.warn(context, error);
        Vec::new()
    });
    let (state, delivered) = builder.resolve_state(&staged).await;
    builder.add_storage(&staged, delivered.as_ref());
    let traced = traces.as_ref().map(|traces| !traces.is_empty());
    builder.add_traces(traces.unwrap_or_default());
    let mut groups = builder.add_groups(&staged, delivered.as_ref()).await;
    if !has_staged {
        groups.iter_mut().for_each(GroupStatus::doubt_success);
    }
    let Builder { warnings, mut events, .. } = builder;
    // The send stays first, even if the producer's clock is ahead of the broker's clock.
    events[1..].sort_by_key(|event| (event.at_ms, event.step.rank()));
    Ok(Lifecycle { warnings, message, state, groups, events, traced })
}

fn is_delay_record(record: &MessageExt) -> bool {
    [topic::SCHEDULE, topic::TIMER].contains(&record.message.topic.as_str())
}

/// Returns the retries of `delivered` that the broker scheduled for `group`, oldest first.
fn scheduled_retries<'a>(
    staged: &'a [MessageExt],
    delivered: &MessageExt,
    group: &str,
) -> Vec<&'a MessageExt> {
    let later = staged.iter().filter(|it| it.physical_offset > delivered.physical_offset);
    later.filter(|it| is_delay_record(it) && destination(it) == topic::retry(group)).collect()
}

impl Builder<'_> {
    fn add(&mut self, at_ms: u64, step: Step) {
        self.events.push(Event { at_ms, step });
    }

    fn warn(&mut self, context: Text, error: Error) {
        self.warnings.push(error.context(context).message);
    }

    /// Returns the records of this message in `topic`. The result includes the requested record,
    /// even if the message has no unique ID or the broker has no key index.
    async fn records_in(&self, topic: &str) -> Result<Vec<MessageExt>> {
        let mut found = match self.requested.message.unique_key() {
            Some(id) => self.cx.cluster.request(find_by_id(&self.inspector, topic, id)).await?,
            None => Vec::new(),
        };
        let is_requested = |it: &MessageExt| it.physical_offset == self.requested.physical_offset;
        if self.requested.message.topic == topic && !found.iter().any(is_requested) {
            found.push(self.requested.clone());
        }
        Ok(found)
    }

    /// Returns the message's records in the delay and transaction topics, oldest first.
    async fn read_staged(&self) -> Result<Vec<MessageExt>> {
        let [levels, timers, half, abandoned] = STAGING_TOPICS.map(|topic| self.records_in(topic));
        let (levels, timers, half, abandoned) = tokio::join!(levels, timers, half, abandoned);
        let mut staged = [levels?, timers?, half?, abandoned?].concat();
        staged.retain(|record| original_topic(record) == self.topic);
        staged.sort_by_key(|record| record.physical_offset);
        Ok(staged)
    }

    /// Returns the record in the original topic to which the requested record belongs.
    async fn read_delivered(&self) -> Result<Option<MessageExt>> {
        if self.requested.message.topic == self.topic {
            return Ok(Some(self.requested.clone()));
        }
        let (records, at) = (self.records_in(&self.topic).await?, self.requested.physical_offset);
        // A retry or a dead letter follows its original, and a delayed or half message precedes it.
        Ok(match destination(&self.requested) == self.topic {
            true => records.into_iter().find(|it| it.physical_offset > at),
            false => records.into_iter().rfind(|it| it.physical_offset < at),
        })
    }

    async fn resolve_state(&mut self, staged: &[MessageExt]) -> (State, Option<MessageExt>) {
        let newest = staged.iter().rfind(|record| destination(record) == self.topic);
        let resolved = async {
            if let Some(delivered) = self.read_delivered().await? {
                return Ok((State::Available, Some(delivered)));
            }
            let Some(newest) = newest else { return Ok((State::Unknown, None)) };
            let state = self.read_pending_state(newest).await?;
            // The message may have been delivered since the first lookup.
            let delivered = self.read_delivered().await?;
            Ok::<_, Error>((if delivered.is_some() { State::Available } else { state }, delivered))
        };
        resolved.await.unwrap_or_else(|error| {
            self.warn(t!("failed to read the message's state", "读取消息状态失败"), error);
            (State::Unknown, None)
        })
    }

    /// Returns the state of an undelivered message, given its newest delayed or half record.
    async fn read_pending_state(&self, newest: &MessageExt) -> Result<State> {
        let (cluster, address, id) = (&self.cx.cluster, &self.broker.address, newest.message_id());
        if newest.message.topic == topic::TRANS_CHECK_MAX_TIME {
            return Ok(State::Abandoned { resume_id: newest.offset_message_id() });
        }
        // The index shows that no delivered record exists only if it contains this message.
        let is_indexed = !cluster
            .request(find_by_id(&self.inspector, &newest.message.topic, &id))
            .await?
            .is_empty();
        let is_conclusive = is_indexed && destination(&self.requested) == self.topic;
        let otherwise = |state| if is_conclusive { state } else { State::Unknown };
        if !is_delay_record(newest) {
            let list =
                cluster.request(cluster.client.undecided_at(address, None, Some(&id), 1)).await?;
            return Ok(match list.transactions.into_iter().next() {
                Some(it) => {
                    State::Uncommitted { producer_group: it.producer_group, checks: it.checks }
                }
                None => otherwise(State::RolledBack),
            });
        }
        let due = newest.message.properties.get(property::TIMER_OUT_MS);
        let query = DelayedQuery {
            topic: Some(self.topic.clone()),
            id: Some(id),
            from_ms: due.and_then(|ms| ms.parse().ok()).unwrap_or(0),
            count_max: 1,
        };
        let list = cluster.request(cluster.client.delayed_at(address, &query)).await?;
        Ok(match list.messages.into_iter().next() {
            Some(it) => State::Delayed { due_ms: it.due_ms, recall_handle: it.recall_handle },
            None if list.is_complete && list.set_aside == 0 => otherwise(State::Cancelled),
            None => State::Unknown,
        })
    }

    fn add_send(&mut self, traces: &[Trace]) {
        let traced = traces.iter().find_map(|trace| match trace {
            Trace::Sent { group, duration_ms } => Some((group.clone(), *duration_ms)),
            _ => None,
        });
        let (group, duration_ms) = traced.unzip();
        let declared = self.requested.message.properties.get(property::PGROUP).map(str::to_owned);
        let step = Step::Sent {
            host: self.requested.born_host.to_string(),
            producer_group: group.or(declared),
            duration_ms: duration_ms.flatten(),
        };
        self.add(self.requested.born_timestamp, step);
    }

    /// Adds the steps up to the arrival of the message in its topic.
    fn add_storage(&mut self, staged: &[MessageExt], delivered: Option<&MessageExt>) {
        let topic = self.topic.clone();
        for record in staged.iter().filter(|it| destination(it) == topic).chain(delivered) {
            let at_ms = record.store_timestamp;
            if record.sys_flag.transaction() == TransactionType::Commit {
                self.add(at_ms, Step::Committed);
            }
            let step = match record.message.topic.as_str() {
                name if name == topic => Step::Stored {
                    topic: topic.clone(),
                    broker: self.broker.name.clone(),
                    queue: record.queue_id,
                    offset: record.queue_offset.0,
                },
                topic::TRANS_HALF => Step::HalfStored,
                topic::TRANS_CHECK_MAX_TIME => Step::ChecksStopped,
                _ => Step::Delayed,
            };
            // RocketMQ stores a half message again for each transaction check.
            let is_repeated = matches!(
                (self.events.last(), &step),
                (Some(Event { step: Step::HalfStored, .. }), Step::HalfStored)
            );
            if !is_repeated {
                self.add(at_ms, step);
            }
        }
    }

    /// Returns the message's status in each group, and adds the retries and dead letters.
    async fn add_groups(
        &mut self,
        staged: &[MessageExt],
        delivered: Option<&MessageExt>,
    ) -> Vec<GroupStatus> {
        let Some(delivered) = delivered else {
            if let Some(group) = self.requested.message.topic.strip_prefix(topic::DLQ_PREFIX) {
                let (group, failures) = (group.to_owned(), self.requested.reconsume_times);
                self.add(self.requested.store_timestamp, Step::DeadLettered { group, failures });
            }
            return Vec::new();
        };
        let names = self.read_group_names(staged).await;
        let results = self.cx.cluster.query_all(names, PAGE_TIMEOUT, |client, group| {
            let scheduled = scheduled_retries(staged, delivered, &group).pop().cloned();
            consumption::fetch(
                client,
                (self.broker.address.clone(), group),
                delivered.clone(),
                scheduled,
            )
        });
        let mut groups = Vec::new();
        for (name, result) in results.await {
            for retry in scheduled_retries(staged, delivered, &name) {
                let step =
                    Step::RetryScheduled { group: name.clone(), failures: retry.reconsume_times };
                self.add(retry.store_timestamp, step);
            }
            for copy in result.iter().flat_map(|it| &it.copies) {
                let (group, failures) = (name.clone(), copy.reconsume_times);
                let step = match topic::is_dead_letter(&copy.message.topic) {
                    true => Step::DeadLettered { group, failures },
                    false => Step::RetryQueued { group, failures },
                };
                self.add(copy.store_timestamp, step);
            }
            let popped = result.as_ref().ok().and_then(|it| it.events.as_deref());
            self.add_pop_events(&name, popped.unwrap_or_default());
            let is_pop = popped.is_some();
            let status = match result {
                Ok(consumption) => consumption.status,
                // Other teams can consume the topic, so this denial needs no fix.
                Err(error) if error.is_denied() => Status::Unknown {
                    reason: t!(
                        "your account cannot read this group's progress or retries",
                        "你的账号无法读取该消费者组的进度或重试"
                    ),
                },
                Err(error) => Status::Unknown { reason: error.message },
            };
            groups.push(GroupStatus { group: name, status, is_pop });
        }
        groups
    }

    /// Adds the events that the broker recorded for a POP group. A client's trace of a delivery
    /// takes precedence, because it has the result.
    fn add_pop_events(&mut self, name: &str, events: &[PopEvent]) {
        let traced = self.events.iter().filter_map(|event| match &event.step {
            Step::Delivered(it) if it.group == name => Some(it.attempt),
            _ => None,
        });
        let traced: Vec<u32> = traced.collect();
        for event in events {
            let (group, attempt, client) =
                (name.to_owned(), event.attempt, event.client_id.clone());
            let step = match event.kind {
                PopEventKind::Delivered if !traced.contains(&attempt) => {
                    Step::Delivered(Delivery {
                        group,
                        client,
                        attempt,
                        succeeded: None,
                        duration_ms: None,
                    })
                }
                PopEventKind::Returned => Step::Returned { group, attempt },
                PopEventKind::Acknowledged => Step::Acknowledged { group, attempt },
                _ => continue,
            };
            self.add(event.at_ms, step);
        }
    }

    /// Returns the groups that consume the topic. Groups that are known to have failed come first.
    async fn read_group_names(&mut self, staged: &[MessageExt]) -> Vec<String> {
        let (cluster, admin) = (&self.cx.cluster, self.cx.cluster.client.admin());
        let names = cluster.request(admin.groups_of_at(&self.broker.address, &self.topic)).await;
        let mut names = names.unwrap_or_else(|error| {
            self.warn(t!("failed to list the consumer groups", "获取消费者组失败"), error);
            Vec::new()
        });
        let retried =
            staged.iter().filter_map(|it| destination(it).strip_prefix(topic::RETRY_PREFIX));
        let dead = self.requested.message.topic.strip_prefix(topic::DLQ_PREFIX);
        let failed: Vec<String> = retried.chain(dead).map(str::to_owned).collect();
        names.extend(failed.iter().cloned());
        names.retain(|name| !message::group::treatment(name).is_hidden);
        names.sort_by_cached_key(|name| (!failed.contains(name), name.clone()));
        names.dedup();
        if names.len() > GROUPS_MAX {
            let count = names.len();
            self.warnings.push(t!(
                "Only {GROUPS_MAX} of {count} consumer groups are shown.",
                "只显示了 {count} 个消费者组中的 {GROUPS_MAX} 个。"
            ));
            names.truncate(GROUPS_MAX);
        }
        names
    }

    /// Returns the client traces of the message, or `None` if a broker failed and none were found.
    async fn read_traces(&self) -> Option<Vec<Trace>> {
        let topic = self.cx.fields.get("traceTopic").unwrap_or(topic::TRACE);
        let id = self.requested.message_id();
        let gathered = self.cx.cluster.query_readers(|client, broker| {
            let (topic, id) = (topic.to_owned(), id.clone());
            async move {
                let records = find_by_key(&client.inspect(&broker.address), &topic, &id).await?;
                let bodies = records.iter().filter_map(|it| body_prefix(it, TRACE_LEN_MAX).ok());
                let bodies =
                    bodies.map(|it| String::from_utf8_lossy(&it.bytes).into_owned() + "\u{2}");
                Ok(bodies.collect::<String>())
            }
        });
        let gathered = gathered.await;
        let bodies: String = gathered.found.into_iter().map(|(_, bodies)| bodies).collect();
        let traces = trace::decode(&bodies, &id);
        (gathered.failed.is_empty() || !traces.is_empty()).then_some(traces)
    }

    fn add_traces(&mut self, traces: Vec<Trace>) {
        for trace in traces {
            match trace {
                Trace::Sent { .. } => {}
                Trace::TransactionEnded { at_ms, state } => {
                    self.add(at_ms, Step::TransactionEnded { state })
                }
                Trace::Delivered { at_ms, delivery } => self.add(at_ms, Step::Delivered(delivery)),
            }
        }
    }
}
