//! The whole life of one message: its send, delay or transaction, and its deliveries, retries and
//! dead letters in each consumer group.
//!
//! Client traces add the individual deliveries, if the clients record traces. The broker itself
//! reports the recent deliveries to POP and gRPC consumers.

use futures_util::future::join_all;
use message::{MessageExt, TransactionType, property, topic};
use protocol::body::{PopEvent, PopEventKind};
use protocol::decompress::body_prefix;

use super::brokers::{Lookup, RECORDS_MAX, Source, key_query};
use super::consumption;
use super::records::{destination, is_delayed, original_topic};
use super::report::{
    Delivery, Event, GROUPS_MAX, Gap, GroupStatus, Reason, Report, State, Status, Step,
};
use super::search::Found;
use super::trace::{self, Trace};
use crate::error::ClientError;

/// The maximum number of bytes that are decoded from one trace message.
const TRACE_LEN_MAX: usize = 256 << 10;

type Result<T> = std::result::Result<T, ClientError>;

/// Collects the records and events of one message from the broker that stores it.
struct Builder<'a> {
    source: Source<'a>,
    broker_name: &'a str,
    /// The record that the search has found.
    requested: &'a MessageExt,
    /// The topic to which the producer sent the message.
    topic: String,
    gaps: Vec<Gap>,
    events: Vec<Event>,
}

impl Lookup {
    /// Returns the state, the timeline and each group's status of a message.
    pub async fn explain(&self, found: &Found) -> Report {
        let mut builder = Builder {
            source: self.source(&found.broker),
            broker_name: &found.broker.name,
            requested: &found.record,
            topic: original_topic(&found.record).to_owned(),
            gaps: Vec::new(),
            events: Vec::new(),
        };
        let traces = self.read_traces(&found.record.message_id()).await;
        builder.add_send(traces.as_deref().unwrap_or_default());
        let staged = builder.read_staged().await;
        let has_all_retries = found.record.message.unique_key().is_some()
            && staged.as_ref().is_ok_and(|records| records.len() < RECORDS_MAX);
        let staged = staged.unwrap_or_else(|error| {
            builder.gaps.push(if error.is_denied() {
                Gap::StagedDenied
            } else {
                Gap::Staged(error)
            });
            Vec::new()
        });
        let (state, delivered) = builder.resolve_state(&staged).await;
        builder.add_storage(&staged, delivered.as_ref());
        let traced = traces.as_ref().map(|traces| !traces.is_empty());
        builder.add_traces(traces.unwrap_or_default());
        let mut groups = builder.add_groups(&staged, delivered.as_ref()).await;
        for GroupStatus { status, .. } in &mut groups {
            // An offset also passes a failed message, so only the absence of a retry proves a success.
            if !has_all_retries && matches!(status, Status::Consumed | Status::Retried { .. }) {
                *status = Status::Unknown { reason: Reason::RetriesUnknown };
            }
        }
        let Builder { gaps, mut events, .. } = builder;
        // The send stays first, even if the producer's clock is ahead of the broker's clock.
        events[1..].sort_by_key(|event| (event.at_ms, event.step.rank()));
        Report { state, groups, events, traced, gaps }
    }

    /// Returns the client traces of a message, or `None` if unread traces may exist and none were found.
    async fn read_traces(&self, id: &str) -> Option<Vec<Trace>> {
        let topic = self.trace_topic.as_deref()?;
        let mut queries = Vec::new();
        for broker in &self.brokers {
            queries.push(self.source(broker).find(key_query(topic, id)));
        }
        let results = join_all(queries).await;
        let mut bodies = String::new();
        for record in results.iter().flatten().flatten() {
            if let Ok(body) = body_prefix(record, TRACE_LEN_MAX) {
                bodies.push_str(&String::from_utf8_lossy(&body.bytes));
                bodies.push('\u{2}');
            }
        }
        let traces = trace::decode(&bodies, id);
        (results.iter().all(Result::is_ok) || !traces.is_empty()).then_some(traces)
    }
}

/// Returns the retries of `delivered` that the broker scheduled for `group`, oldest first.
fn scheduled_retries<'a>(
    staged: &'a [MessageExt],
    delivered: &MessageExt,
    group: &str,
) -> Vec<&'a MessageExt> {
    let later = staged.iter().filter(|record| record.physical_offset > delivered.physical_offset);
    later
        .filter(|record| is_delayed(record) && destination(record) == topic::retry(group))
        .collect()
}

impl Builder<'_> {
    fn add(&mut self, at_ms: u64, step: Step) {
        self.events.push(Event { at_ms, step });
    }

    /// Returns the records of this message in `topic`. The result includes the requested record,
    /// even if the message has no unique ID or the broker has no key index.
    async fn records_in(&self, topic: &str) -> Result<Vec<MessageExt>> {
        let mut found = match self.requested.message.unique_key() {
            Some(id) => self.source.find_by_id(topic, id).await?,
            None => Vec::new(),
        };
        let is_requested =
            |record: &MessageExt| record.physical_offset == self.requested.physical_offset;
        if self.requested.message.topic == topic && !found.iter().any(is_requested) {
            found.push(self.requested.clone());
        }
        Ok(found)
    }

    /// Returns the message's records in the delay and transaction topics, oldest first.
    async fn read_staged(&self) -> Result<Vec<MessageExt>> {
        let [levels, timers, half, abandoned] = topic::STAGING.map(|topic| self.records_in(topic));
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
        let records = self.records_in(&self.topic).await?;
        let at = self.requested.physical_offset;
        // A retry or a dead letter follows its original, and a delayed or half message precedes it.
        Ok(if destination(self.requested) == self.topic {
            records.into_iter().find(|record| record.physical_offset > at)
        } else {
            records.into_iter().rfind(|record| record.physical_offset < at)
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
            Ok::<_, ClientError>((
                if delivered.is_some() { State::Available } else { state },
                delivered,
            ))
        };
        resolved.await.unwrap_or_else(|error| {
            self.gaps.push(Gap::State(error));
            (State::Unknown, None)
        })
    }

    /// Returns the state of an undelivered message, given its newest delayed or half record.
    async fn read_pending_state(&self, newest: &MessageExt) -> Result<State> {
        let source = self.source;
        let id = newest.message_id();
        if newest.message.topic == topic::TRANS_CHECK_MAX_TIME {
            return Ok(State::Abandoned { resume_id: newest.offset_message_id() });
        }
        // The index shows that no delivered record exists only if it contains this message.
        let is_indexed = !source.find_by_id(&newest.message.topic, &id).await?.is_empty();
        let is_conclusive = is_indexed && destination(self.requested) == self.topic;
        let otherwise = |state| if is_conclusive { state } else { State::Unknown };
        if !is_delayed(newest) {
            let query = source.client.undecided_at(source.address, None, Some(&id), 1);
            let list = source.timed(Box::pin(query)).await?;
            return Ok(match list.transactions.into_iter().next() {
                Some(transaction) => State::Uncommitted {
                    producer_group: transaction.producer_group,
                    checks: transaction.checks,
                },
                None => otherwise(State::RolledBack),
            });
        }
        let list = source.list_delayed(newest).await?;
        Ok(match list.messages.into_iter().next() {
            Some(pending) => {
                State::Delayed { due_ms: pending.due_ms, recall_handle: pending.recall_handle }
            }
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
        for record in staged.iter().filter(|record| destination(record) == topic).chain(delivered) {
            let at_ms = record.store_timestamp;
            if record.sys_flag.transaction() == TransactionType::Commit {
                self.add(at_ms, Step::Committed);
            }
            let step = match record.message.topic.as_str() {
                name if name == topic => Step::Stored {
                    topic: topic.clone(),
                    broker: self.broker_name.to_owned(),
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
            self.add_requested_copy();
            return Vec::new();
        };
        let names = self.read_group_names(staged).await;
        let mut queries = Vec::new();
        for name in &names {
            let scheduled = scheduled_retries(staged, delivered, name).pop();
            queries.push(self.source.timed(Box::pin(consumption::fetch(
                self.source,
                name,
                delivered,
                scheduled,
            ))));
        }
        let results = join_all(queries).await;
        let mut groups = Vec::new();
        for (name, result) in names.into_iter().zip(results) {
            for retry in scheduled_retries(staged, delivered, &name) {
                let step =
                    Step::RetryScheduled { group: name.clone(), failures: retry.reconsume_times };
                self.add(retry.store_timestamp, step);
            }
            for copy in result.iter().flat_map(|consumption| &consumption.copies) {
                let group = name.clone();
                let failures = copy.reconsume_times;
                let step = if topic::is_dead_letter(&copy.message.topic) {
                    Step::DeadLettered { group, failures }
                } else {
                    Step::RetryQueued { group, failures }
                };
                self.add(copy.store_timestamp, step);
            }
            let popped = result.as_ref().ok().and_then(|consumption| consumption.events.as_deref());
            self.add_pop_events(&name, popped.unwrap_or_default());
            let is_pop = popped.is_some();
            let status = match result {
                Ok(consumption) => consumption.status,
                Err(error) if error.is_denied() => Status::Unknown { reason: Reason::Denied },
                Err(error) => Status::Unknown { reason: Reason::Failed(error) },
            };
            groups.push(GroupStatus { group: name, status, is_pop });
        }
        groups
    }

    /// Adds the step of a requested retry or dead letter whose original is no longer in its topic.
    fn add_requested_copy(&mut self) {
        let record = self.requested;
        let failures = record.reconsume_times;
        let owner = |prefix: &str| destination(record).strip_prefix(prefix).map(str::to_owned);
        let step = match (owner(topic::DLQ_PREFIX), owner(topic::RETRY_PREFIX)) {
            (Some(group), _) => Step::DeadLettered { group, failures },
            (_, Some(group)) if is_delayed(record) => Step::RetryScheduled { group, failures },
            _ => return,
        };
        self.add(record.store_timestamp, step);
    }

    /// Adds the events that the broker recorded for a POP group. A client's trace of a delivery
    /// takes precedence, because it has the result.
    fn add_pop_events(&mut self, name: &str, events: &[PopEvent]) {
        let traced = self.events.iter().filter_map(|event| match &event.step {
            Step::Delivered(delivery) if delivery.group == name => Some(delivery.attempt),
            _ => None,
        });
        let traced: Vec<u32> = traced.collect();
        for event in events {
            let group = name.to_owned();
            let attempt = event.attempt;
            let client = event.client_id.clone();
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
        let admin = self.source.client.admin();
        let query = admin.groups_of_at(self.source.address, &self.topic);
        let names = self.source.timed(Box::pin(query)).await;
        let mut names = names.unwrap_or_else(|error| {
            self.gaps.push(Gap::Groups(error));
            Vec::new()
        });
        let retried = staged
            .iter()
            .filter_map(|record| destination(record).strip_prefix(topic::RETRY_PREFIX));
        let dead = self.requested.message.topic.strip_prefix(topic::DLQ_PREFIX);
        let failed: Vec<String> = retried.chain(dead).map(str::to_owned).collect();
        names.extend(failed.iter().cloned());
        names.retain(|name| !message::group::treatment(name).is_hidden);
        names.sort_by_cached_key(|name| (!failed.contains(name), name.clone()));
        names.dedup();
        if names.len() > GROUPS_MAX {
            self.gaps.push(Gap::TooManyGroups(names.len()));
            names.truncate(GROUPS_MAX);
        }
        names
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
