//! The queues and clients of a simulated RocketMQ broker. Only dead letters have content.

use std::collections::BTreeMap;

use message::{group, permission, topic};
use protocol::RequestCode;
use protocol::body::{MessageModel, TopicConfig};
use runtime::Rng;

pub(super) const CLUSTER: &str = "DefaultCluster";
pub(super) const GROUP: &str = "billing";
/// The topics to which producers send.
pub(super) const TOPICS: [&str; 2] = ["Audit", "Orders"];
/// A topic that is read-only on all brokers.
pub(super) const ARCHIVE: &str = "Archive";
pub(super) const DEAD_LETTERS: &str = "%DLQ%billing";
pub(super) const REVIVE: &str = "rmq_sys_REVIVE_LOG_DefaultCluster";
/// A system topic that no list in hotfire contains, as in a future release of RocketMQ.
pub(super) const NEW_SYSTEM_TOPIC: &str = "RMQ_SYS_NEXT_RELEASE_TOPIC";
const RETRIES: &str = "%RETRY%billing";
const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";
/// The time for which producers keep an old route.
pub(super) const ROUTE_MS: u64 = 1_000;

/// The broker's services and clients that move messages.
#[derive(Clone, Copy)]
pub(super) enum Service {
    Consumer,
    Schedule,
    TransactionCheck,
    TimerWheel,
    Revive,
}

impl Service {
    pub(super) const ALL: [Self; 5] =
        [Self::Consumer, Self::Schedule, Self::TransactionCheck, Self::TimerWheel, Self::Revive];
}

/// The state of the broker. Each topic has one queue.
#[derive(Default)]
pub(super) struct Model {
    /// Whether the broker is RocketMQ 5, which has timers and POP.
    pub(super) has_timers: bool,
    /// The additional lines of the configuration.
    pub(super) settings: &'static str,
    pub(super) topics: BTreeMap<String, TopicConfig>,
    ends: BTreeMap<&'static str, i64>,
    /// The offsets by `TOPIC@GROUP`.
    pub(super) offsets: BTreeMap<String, i64>,
    pub(super) delay_offset: i64,
    pub(super) timers: i64,
    /// The tag of each message in the revive topic.
    pub(super) revive_tags: Vec<&'static str>,
    pub(super) has_system_group: bool,
    /// The users of ACL 2.0, each with its password and its type.
    pub(super) users: Vec<[&'static str; 3]>,
    /// The connected consumer's model, and whether it consumes in order.
    pub(super) consumer: Option<(MessageModel, bool)>,
    /// The number of further queries to which the consumer responds with an empty body.
    pub(super) empty_reports: u32,
    /// The number of further queries for statistics that fail because the broker has just started.
    pub(super) startup_failures: u32,
    /// The time until which producers may have a route from before a topic became read-only.
    pub(super) routed_until_ms: u64,
    /// The accepted messages that are neither consumed nor dead. No response depends on this number.
    pub(super) undelivered: u64,
    pub(super) is_master_down: bool,
    /// The request that access control denies for a topic.
    pub(super) denied: Option<(RequestCode, &'static str)>,
    /// The probability that a request fails, before or after it takes effect.
    pub(super) failure_rate: f64,
    /// The first request that is private to hotfire, or that would have deleted something, or changed
    /// the broker's configuration or a system topic.
    pub(super) forbidden_request: Option<RequestCode>,
}

impl Model {
    pub(super) fn new(has_timers: bool, dead_letters: i64) -> Self {
        let mut model = Self { has_timers, ..Self::default() };
        let both = permission::READ | permission::WRITE;
        for name in TOPICS.into_iter().chain([RETRIES, topic::SCHEDULE, topic::TRACE]) {
            model.add_topic(name, both);
        }
        model.add_topic(ARCHIVE, permission::READ);
        // Older releases create this topic without the read permission.
        model.add_topic(DEAD_LETTERS, if has_timers { both } else { permission::WRITE });
        if has_timers {
            model.add_topic(REVIVE, both);
            model.add_topic(NEW_SYSTEM_TOPIC, both);
        }
        for name in TOPICS {
            model.offsets.insert(format!("{name}@{GROUP}"), 0);
        }
        model.ends.insert(DEAD_LETTERS, dead_letters);
        model
    }

    fn add_topic(&mut self, name: &str, perm: u32) {
        let config = TopicConfig {
            topic_name: name.to_owned(),
            read_queue_nums: 1,
            write_queue_nums: 1,
            perm,
            ..TopicConfig::default()
        };
        self.topics.insert(name.to_owned(), config);
    }

    pub(super) fn end(&self, topic: &str) -> i64 {
        self.ends.get(topic).copied().unwrap_or(0)
    }

    pub(super) fn log_end(&self) -> i64 {
        self.ends.values().sum()
    }

    pub(super) fn is_writable(&self, topic: &str) -> bool {
        self.topics[topic].perm & permission::WRITE != 0
    }

    pub(super) fn append(&mut self, topic: &'static str) {
        *self.ends.entry(topic).or_default() += 1;
    }

    /// Stores a new message, unless the producers' routes omit the broker.
    pub(super) fn send(&mut self, now_ms: u64, rng: &Rng) {
        let name = TOPICS[rng.below(2) as usize];
        if !self.is_writable(name) && now_ms >= self.routed_until_ms {
            return;
        }
        self.undelivered += 1;
        match rng.below(6) {
            0 => self.append(topic::SCHEDULE),
            1 => self.append(topic::TRANS_HALF),
            2 if self.has_timers => self.add_timer(),
            _ => self.append(name),
        }
    }

    fn add_timer(&mut self) {
        self.append(topic::TIMER);
        self.timers += 1;
    }

    fn add_revive_entry(&mut self, tag: &'static str) {
        self.append(REVIVE);
        self.revive_tags.push(tag);
    }

    /// Moves a group's offset to the end of a topic, and returns the number of passed messages.
    fn read_all(&mut self, topic: &str, group: &str) -> i64 {
        let end = self.end(topic);
        end - self.offsets.insert(format!("{topic}@{group}"), end).unwrap_or(0)
    }

    /// Lets a service process all of its pending messages.
    pub(super) fn run(&mut self, service: Service, rng: &Rng) {
        match service {
            Service::Consumer => self.consume(rng),
            Service::Schedule => {
                while self.delay_offset < self.end(topic::SCHEDULE) {
                    self.delay_offset += 1;
                    self.append(RETRIES);
                }
            }
            Service::TransactionCheck => {
                for _ in 0..self.read_all(topic::TRANS_HALF, group::TRANSACTION) {
                    self.append(TOPICS[0]);
                }
            }
            Service::TimerWheel => {
                for _ in 0..std::mem::take(&mut self.timers) {
                    self.add_revive_entry("ck");
                    self.add_revive_entry("ack");
                }
            }
            Service::Revive => {
                let key = format!("{REVIVE}@{REVIVE_GROUP}");
                for offset in self.offsets.get(&key).map_or(0, |last| last + 1)..self.end(REVIVE) {
                    if self.revive_tags[offset as usize] == "ck" {
                        self.offsets.insert(key.clone(), offset);
                        self.append(RETRIES);
                    }
                }
            }
        }
    }

    fn consume(&mut self, rng: &Rng) {
        for name in TOPICS.into_iter().chain([RETRIES]) {
            // A retry topic has no offset until its first message is consumed.
            if self.end(name) == 0 {
                continue;
            }
            for _ in 0..self.read_all(name, GROUP) {
                match rng.below(8) {
                    0 if name != RETRIES => self.append(topic::SCHEDULE),
                    1 if name != RETRIES && self.has_timers => self.add_timer(),
                    2 => {
                        self.append(DEAD_LETTERS);
                        self.undelivered -= 1;
                    }
                    _ => self.undelivered -= 1,
                }
            }
        }
    }
}
