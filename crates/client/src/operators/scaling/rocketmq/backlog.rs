//! Counts the messages that a RocketMQ broker must still deliver, or that must be copied.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use message::{group, topic};
use protocol::body::{
    ConsumerOffsetSerializeWrapper, DecommissionState, DecommissionStatus,
    DelayOffsetSerializeWrapper, MessageModel, QueryConsumeQueueResponseBody, TopicConfig,
};
use protocol::header::QueryConsumeQueueRequestHeader;
use protocol::{RemotingCommand, RequestCode};

use super::broker::{Broker, Queue, Statistics};
use super::consumers::{Connections, connections};
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::scaling::error::ScalingError;
use crate::operators::scaling::inventory::Cluster;
use crate::transport::invalid_response;

/// The topic that receives the checkpoints of popped messages when their invisible time ends. Its
/// name ends with the cluster's name.
const REVIVE_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
/// The group whose offset is that of the last processed checkpoint.
const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";
/// The broadcast group in which proxies share their clients' heartbeats. A lost heartbeat is repeated.
const PROXY_GROUP: &str = "CID_DefaultHeartBeatSyncerTopic";
/// The tags of the acknowledgements in the revive topic.
const ACK_TAGS: [&str; 2] = ["ack", "bAck"];
/// The number of queue entries in one request.
const ENTRIES_MAX: i32 = 1_000;

/// The settings with which RocketMQ keeps state that no request reports, and the affected counts.
const HIDDEN_STATE: [(&str, &str); 7] = [
    ("enableLmq", DecommissionStatus::LAG),
    ("enablePopBufferMerge", DecommissionStatus::DELAYED),
    ("popConsumerKVServiceEnable", DecommissionStatus::DELAYED),
    ("popConsumerKVServiceInit", DecommissionStatus::DELAYED),
    // Each recall lowers the number of timers, even if it repeats an earlier recall.
    ("recallMessageEnable", DecommissionStatus::DELAYED),
    ("timerRocksDBEnable", DecommissionStatus::DELAYED),
    ("transRocksDBEnable", DecommissionStatus::TRANSACTIONS),
];

/// The offsets of the dead letters that have not been copied, by topic and queue ID.
pub(super) type Uncopied = BTreeMap<(String, u32), Range<u64>>;

/// The result of one pass over a broker. A message that moves between two counts during the pass
/// can be missing from both.
#[derive(Default)]
pub(in crate::operators::scaling) struct Backlog {
    pub(in crate::operators::scaling) status: DecommissionStatus,
    pub(super) uncopied: Uncopied,
    /// The end of the CommitLog after the pass.
    log_end: i64,
    /// Whether the queues included the whole CommitLog after the pass.
    is_dispatched: bool,
    /// The sum of the ends of the counted queues.
    queue_ends: u64,
    /// The sum of the ends of the trace and reply topics, which cannot be made read-only.
    system_ends: u64,
}

impl Backlog {
    /// Reads the backlog of the cluster's subject, and changes nothing.
    pub(in crate::operators::scaling) async fn read(
        admin: &Admin,
        cluster: &Cluster,
    ) -> Result<Self, ScalingError> {
        let broker = Broker { admin, address: &cluster.subject.master.address };
        // The positions come before the ends, so that no count is too low.
        let request = RemotingCommand::request_without_header(RequestCode::GET_ALL_CONSUMER_OFFSET);
        let offsets = broker.query(request, ConsumerOffsetSerializeWrapper::decode).await?;
        let connections = connections(broker, &cluster.subject).await?;
        let mut counter =
            Counter { broker, cluster, offsets, connections, backlog: Self::default() };
        for config in cluster.subject.topics.values() {
            counter.add_topic(config).await?;
        }
        counter.add_transactions().await?;
        counter.add_delay_levels().await?;
        counter.add_checkpoints().await?;
        counter.backlog.queue_ends += broker.queue(topic::TIMER, 0).await?.offsets.end;
        let statistics = broker.statistics().await?;
        if statistics.is_hotfire() {
            return Err(ScalingError::Outdated);
        }
        counter.add_timers(&statistics);
        counter.add_hidden_state();

        let mut backlog = counter.backlog;
        backlog.log_end = statistics.number("commitLogMaxOffset").ok_or_else(|| {
            invalid_response(broker.address, "the statistics lack commitLogMaxOffset")
        })?;
        backlog.is_dispatched = statistics.number("dispatchBehindBytes").is_none_or(|lag| lag <= 0);
        backlog.status.rocketmq_version = Some(statistics.version());
        if !cluster.subject.is_in_service() {
            backlog.status.state = DecommissionState::Draining;
        }
        Ok(backlog)
    }

    /// Returns true if the broker has no known message to deliver.
    pub(super) fn is_delivered(&self) -> bool {
        [self.status.lag, self.status.transactions, self.status.delayed] == [0; 3]
    }

    /// Returns true if nothing is pending, and if the broker has stored nothing but traces and
    /// replies since the `earlier` pass.
    pub(super) fn confirms(&self, earlier: &Self) -> bool {
        let is_quiet = self.log_end == earlier.log_end || self.system_ends != earlier.system_ends;
        self.is_delivered()
            && self.uncopied.is_empty()
            && self.queue_ends == earlier.queue_ends
            && is_quiet
            && self.is_dispatched
            && earlier.is_dispatched
    }
}

struct Counter<'a> {
    broker: Broker<'a>,
    cluster: &'a Cluster,
    offsets: ConsumerOffsetSerializeWrapper,
    connections: Connections,
    backlog: Backlog,
}

impl Counter<'_> {
    fn position(&self, topic: &str, group: &str, queue: &Queue) -> Option<i64> {
        self.offsets.offset_table.get(&format!("{topic}@{group}"))?.get(&(queue.id as i32)).copied()
    }

    fn add_unknown(&mut self, count: &str, cause: String) {
        self.backlog.status.unknown.entry(count.to_owned()).or_default().insert(cause);
    }

    async fn add_topic(&mut self, config: &TopicConfig) -> Result<(), ClientError> {
        let name = config.topic_name.as_str();
        if topic::is_dead_letter(name) || name == topic::TRANS_CHECK_MAX_TIME {
            return self.add_dead_letters(config).await;
        }
        let subject = &self.cluster.subject;
        let groups = self.groups_of(name);
        let is_application = subject.is_adjustable(name) || topic::is_retry(name);
        let is_auxiliary = subject.is_trace_topic(name) || name.ends_with(topic::REPLY_SUFFIX);
        if topic::is_closed_to_producers(name)
            || groups.is_empty() && !is_application && !is_auxiliary
        {
            return Ok(());
        }
        for queue in self.broker.queues(config).await? {
            if is_auxiliary {
                self.backlog.system_ends += queue.offsets.end;
            } else {
                self.backlog.queue_ends += queue.offsets.end;
            }
            if groups.is_empty() && is_application && !queue.offsets.is_empty() {
                self.backlog.status.unread_topics.insert(name.to_owned());
            }
            for group in &groups {
                self.add_lag(group, name, queue.lag(self.position(name, group, &queue)));
            }
        }
        Ok(())
    }

    fn add_lag(&mut self, group: &str, topic: &str, lag: u64) {
        if lag == 0 {
            return;
        }
        let status = &mut self.backlog.status;
        status.lag += lag;
        let topics = status.lagging.entry(group.to_owned()).or_default();
        *topics.entry(topic.to_owned()).or_default() += lag;
        if !self.connections.contains_key(group) {
            status.idle_groups.insert(group.to_owned());
        }
    }

    /// Returns the groups that must commit the messages of a topic.
    fn groups_of(&self, name: &str) -> BTreeSet<String> {
        let subject = &self.cluster.subject;
        let mut groups = BTreeSet::new();
        for broker in std::iter::once(subject).chain(&self.cluster.others) {
            groups.extend(broker.consumers.get(name).into_iter().flatten().cloned());
        }
        for (group, connection) in &self.connections {
            if connection.message_model == MessageModel::Clustering
                && connection.subscription_table.contains_key(name)
            {
                groups.insert(group.clone());
            }
        }
        // The retry topic of a POP group has the suffix `_TOPIC` or `+TOPIC`.
        if let Some(rest) = name.strip_prefix(topic::RETRY_PREFIX).filter(|_| groups.is_empty()) {
            let prefixes = rest.rmatch_indices(['_', '+']).map(|(end, _)| &rest[..end]);
            let mut owners = std::iter::once(rest).chain(prefixes);
            groups.extend(
                owners.find(|owner| subject.groups.contains_key(*owner)).map(str::to_owned),
            );
        }
        groups
    }

    async fn add_dead_letters(&mut self, config: &TopicConfig) -> Result<(), ClientError> {
        let name = &config.topic_name;
        for queue in self.broker.queues(config).await? {
            self.backlog.queue_ends += queue.offsets.end;
            let uncopied = queue.unread(self.position(name, group::DECOMMISSION, &queue));
            if !uncopied.is_empty() {
                self.backlog.status.dead_letters += uncopied.end - uncopied.start;
                self.backlog.uncopied.insert((name.clone(), queue.id), uncopied);
            }
        }
        Ok(())
    }

    /// Adds the half messages that the next check will visit, which include resolved transactions.
    async fn add_transactions(&mut self) -> Result<(), ClientError> {
        let queue = self.broker.queue(topic::TRANS_HALF, 0).await?;
        self.backlog.queue_ends += queue.offsets.end;
        let checked = self.position(topic::TRANS_HALF, group::TRANSACTION, &queue);
        self.backlog.status.transactions = queue.lag(checked);
        Ok(())
    }

    async fn add_delay_levels(&mut self) -> Result<(), ClientError> {
        let subject = &self.cluster.subject;
        let request = RemotingCommand::request_without_header(RequestCode::GET_ALL_DELAY_OFFSET);
        let delivered = self.broker.query(request, DelayOffsetSerializeWrapper::decode).await?;
        let levels = subject.settings.get("messageDelayLevel").map_or("", String::as_str);
        let levels = Vec::from_iter(levels.split_whitespace());
        let mut queues = match subject.topics.get(topic::SCHEDULE) {
            Some(config) => self.broker.queues(config).await?,
            None => Vec::new(),
        };
        // The topic's configuration has 18 queues, whatever the number of levels.
        for id in queues.len()..levels.len() {
            queues.push(self.broker.queue(topic::SCHEDULE, id as u32).await?);
        }
        let mut due_times = Vec::new();
        for queue in queues {
            self.backlog.queue_ends += queue.offsets.end;
            let pending = queue.lag(delivered.offset_table.get(&(queue.id as i32 + 1)).copied());
            if pending > 0 {
                self.backlog.status.delayed += pending;
                let delay =
                    levels.get(queue.id as usize).and_then(|text| text::duration(text).ok());
                let times = queue.last_stored_ms.zip(delay);
                due_times.push(times.map(|(stored, delay)| stored + delay.as_millis() as u64));
            }
        }
        let due_times: Option<Vec<u64>> = due_times.into_iter().collect();
        self.backlog.status.last_due_ms = due_times.and_then(|times| times.into_iter().max());
        Ok(())
    }

    /// Adds delayed messages whose due times are unknown.
    fn add_undated(&mut self, count: u64) {
        if count > 0 {
            self.backlog.status.delayed += count;
            self.backlog.status.last_due_ms = None;
        }
    }

    /// Adds the expired checkpoints of popped messages, which can still cause retries.
    async fn add_checkpoints(&mut self) -> Result<(), ClientError> {
        let subject = &self.cluster.subject;
        let name = format!("{REVIVE_PREFIX}{}", subject.master.cluster);
        let Some(config) = subject.topics.get(&name) else { return Ok(()) };
        for queue in self.broker.queues(config).await? {
            self.backlog.queue_ends += queue.offsets.end;
            let next = self.position(&name, REVIVE_GROUP, &queue).map(|last| last + 1);
            let first = self.skip_acknowledgements(&name, queue.id, queue.unread(next)).await?;
            self.add_undated(queue.offsets.end.saturating_sub(first));
        }
        Ok(())
    }

    /// Returns the offset of the first checkpoint. RocketMQ's position never passes the
    /// acknowledgements after the last checkpoint.
    async fn skip_acknowledgements(
        &self,
        topic: &str,
        queue_id: u32,
        mut unread: Range<u64>,
    ) -> Result<u64, ClientError> {
        let codes = ACK_TAGS.map(|tag| i64::from(message::java_hash(tag)));
        while !unread.is_empty() {
            let header = QueryConsumeQueueRequestHeader {
                topic: topic.to_owned(),
                queue_id: queue_id as i32,
                index: unread.start as i64,
                count: ENTRIES_MAX,
                consumer_group: None,
            };
            let request = RemotingCommand::request(RequestCode::QUERY_CONSUME_QUEUE, &header);
            let body = self.broker.query(request, QueryConsumeQueueResponseBody::decode).await?;
            let entries = body.queue_data.unwrap_or_default();
            let skipped =
                entries.iter().take_while(|entry| codes.contains(&entry.tags_code)).count();
            unread.start += skipped as u64;
            if entries.is_empty() || skipped < entries.len() {
                break;
            }
        }
        Ok(unread.start)
    }

    /// Adds the timers, which include the checkpoints of messages that are still invisible.
    fn add_timers(&mut self, statistics: &Statistics) {
        if statistics.is_before([5, 0, 0]) {
            return;
        }
        for name in ["timerCongestNum", "timerOffsetBehind"] {
            match statistics.number(name).and_then(|count| u64::try_from(count).ok()) {
                Some(count) => self.add_undated(count),
                None => self.add_unknown(
                    DecommissionStatus::DELAYED,
                    format!("the statistic {name} is missing or negative"),
                ),
            }
        }
    }

    fn add_hidden_state(&mut self) {
        let subject = &self.cluster.subject;
        for (setting, count) in HIDDEN_STATE {
            if subject.is_enabled(setting) {
                self.add_unknown(count, format!("{setting}=true hides some pending messages"));
            }
        }
        let mut causes = Vec::new();
        for (group, connection) in &self.connections {
            let mut topics = connection.subscription_table.keys();
            if connection.message_model == MessageModel::Broadcasting
                && group != PROXY_GROUP
                && topics
                    .any(|name| subject.topics.contains_key(name) && subject.is_adjustable(name))
            {
                causes.push(format!("the broadcast consumers of {group} store their own offsets"));
            }
        }
        for cause in causes {
            self.add_unknown(DecommissionStatus::LAG, cause);
        }
        if self.backlog.status.unknown.contains_key(DecommissionStatus::DELAYED) {
            self.backlog.status.last_due_ms = None;
        }
    }
}
