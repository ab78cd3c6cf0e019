//! The history: every operation and observation of the clients, in order. Invariants learn about
//! messages only from the history and from the raw disks.

use std::collections::{BTreeMap, BTreeSet};

use message::{Message, MessageExt, MessageQueue, PhysicalOffset, QueueOffset, property};

pub use crate::administered::{Administered, Basis, Mismatch};
pub use crate::cluster_event::{ClusterOp, CopyNames};
use crate::digest::Digest;
pub use crate::due::Delay;
pub use crate::gateway_event::{GatewayOp, ListedMaster, RESUME_MS_MAX, RequestKind, SessionOp};
pub use crate::health_event::{
    CANARY_GROUP, CANARY_TOPIC, CHECK_MS_MAX, CanaryProgress, EDITED_ACCOUNT, Finding,
    HealthReport, MONITOR,
};
use crate::identity::Identity;
use crate::outcome::Class;
pub use crate::rollout_event::{Reaction, RolloutOp};
pub use crate::send_result::{Outcome, Placed};
pub use crate::state_event::{StateEvent, StateKey, StateOp};

/// An upper bound on the bytes that a record adds to a message: its fixed fields, the properties that
/// the client and the broker add, and the growth of an incompressible body.
const RECORD_OVERHEAD_MAX: u64 = 512;

/// The type of a message. Only a plain message is readable at the location in its send response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A message that is visible immediately, at the queue and offset in the response.
    Plain,
    /// A delayed message. The response gives its location in an internal queue.
    Delayed(Delay),
    /// A transactional message. The response gives the location of the half message.
    Half,
}

impl Kind {
    /// Returns the type of `message`, based on its properties.
    pub fn of(message: &Message) -> Self {
        if message.properties.get(property::TRAN_MSG) == Some("true") {
            return Kind::Half;
        }
        Delay::of(message).map_or(Kind::Plain, Kind::Delayed)
    }
}

/// A message that a client read from a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The queue from which the message was read.
    pub queue: MessageQueue,
    /// The message's offset in that queue.
    pub offset: QueueOffset,
    /// The identity that the message carries. `None` matches no message that was sent.
    pub id: Option<Identity>,
    /// The digest of the message's content.
    pub digest: Digest,
    /// The store timestamp by the broker's clock, in ms.
    pub store_timestamp: u64,
    /// The message's CommitLog offset.
    pub address: PhysicalOffset,
    /// The number of earlier failed deliveries, as reported in the message.
    pub failures: u32,
}

impl Seen {
    /// Creates the observation of `message`, read from broker `broker_name`. The body must be
    /// decompressed.
    pub fn new(broker_name: &str, message: &MessageExt) -> Self {
        let topic = message.message.topic.clone();
        Self {
            queue: MessageQueue::new(topic, broker_name, message.queue_id),
            offset: message.queue_offset,
            id: Identity::of(&message.message),
            digest: Digest::of(&message.message),
            store_timestamp: message.store_timestamp,
            address: message.physical_offset,
            failures: message.reconsume_times,
        }
    }
}

/// The status of a pull response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PullStatus {
    /// The response contains messages.
    Found,
    /// There are no messages at or after the requested offset.
    NotFound,
    /// No message matched the filter.
    NoMatch,
    /// The requested offset is outside the queue's range.
    Illegal,
}

/// A pull request by a reader outside any consumer group, with its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pull {
    /// The start of the request in ms of true time. The event's time is the end of the request.
    pub started_ms: u64,
    /// The queue that was pulled.
    pub queue: MessageQueue,
    /// The requested offset.
    pub from: QueueOffset,
    /// The maximum time for which the broker may suspend the request if there are no messages, in
    /// ms.
    pub hold_ms: u64,
    /// The status of the response.
    pub status: PullStatus,
    /// The offset at which the response tells the client to continue.
    pub next: QueueOffset,
    /// The queue's minimum offset according to the response.
    pub min: QueueOffset,
    /// The offset after the queue's last message according to the response.
    pub max: QueueOffset,
    /// The messages in the response.
    pub seen: Vec<Seen>,
}

/// Selects the result of a timestamp search when no message or several messages have exactly that
/// timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Boundary {
    /// The first message at or after the timestamp, or the end of the queue if there is none.
    Lower,
    /// The last message at or before the timestamp, or the start of the queue if there is none.
    Upper,
}

/// An offset query on a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// Requests the queue's minimum offset.
    Min,
    /// Requests the offset after the queue's last message.
    Max,
    /// Requests the offset for a timestamp, in ms by the broker's clock.
    Time(u64, Boundary),
}

/// An offset query with its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The start of the request in ms of true time. The event's time is the arrival of the
    /// response.
    pub started_ms: u64,
    /// The queue that was queried.
    pub queue: MessageQueue,
    /// The query.
    pub question: Question,
    /// The offset that the broker returned.
    pub answer: QueueOffset,
}

/// A query for messages by key, with its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queried {
    /// The start of the request in ms of true time. The event's time is the arrival of the
    /// response.
    pub started_ms: u64,
    /// The broker that was queried.
    pub broker_name: String,
    /// The topic that was queried.
    pub topic: String,
    /// The key: one word of `KEYS`, or a unique key.
    pub key: String,
    /// The maximum number of messages in the response.
    pub count_max: usize,
    /// The returned messages that have the key.
    pub seen: Vec<Seen>,
    /// The number of returned messages that matched only the key's hash.
    pub strangers: usize,
    /// The log offset of the last indexed record according to the response, or `None` for an empty
    /// response.
    pub indexed_to: Option<PhysicalOffset>,
}

/// A transaction check that a producer received from a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The client that received the check.
    pub producer: String,
    /// The send attempt that stored the half message.
    pub id: Identity,
    /// The store timestamp of the half message, by the broker's clock.
    pub store_timestamp: u64,
    /// The check immunity time that the message requests, in ms.
    pub immunity_ms: Option<u64>,
}

/// The minimum and maximum offsets of a queue, as reported by one response.
#[derive(Clone, Copy, Debug)]
pub struct Bounds<'a> {
    /// The start of the request in ms of true time.
    pub started_ms: u64,
    /// The queue that the response describes.
    pub queue: &'a MessageQueue,
    /// The queue's minimum offset, if the response contained it.
    pub min: Option<QueueOffset>,
    /// The offset after the queue's last message, if the response contained it.
    pub max: Option<QueueOffset>,
}

/// A broker metadata table to which clients can add entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// `topics.json`.
    Topics,
    /// `subscriptionGroup.json`.
    Groups,
}

/// The replication state of one member of a replica group. Positions are log offsets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The replica's latest epoch number, which equals the term of that epoch's leader.
    pub round: u64,
    /// The log offset at which that epoch starts.
    pub start: u64,
    /// Whether the replica is the leader of that term.
    pub leads: bool,
    /// Whether the replica is the preferred leader.
    pub is_preferred: bool,
    /// The end of the log range that is visible to consumers.
    pub shown: u64,
    /// The end of the log range that the replica has stored, according to its flush mode.
    pub held: u64,
    /// Whether the replica is catching up with the leader of a later term than `round`.
    pub follows_later_term: bool,
}

impl Standing {
    /// Returns the end of the log range that is known to have been visible in the term `round`. A
    /// later leader also commits the records of earlier terms.
    pub(crate) fn shown_in_term(&self) -> u64 {
        if self.follows_later_term { 0 } else { self.shown }
    }
}

/// An operation or observation that is recorded in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A producer started a send attempt.
    SendStarted {
        /// The identity of the attempt.
        id: Identity,
        /// The destination topic.
        topic: String,
        /// The message tag.
        tag: Option<String>,
        /// The digest of the message's content.
        digest: Digest,
        /// An upper bound on the length of the message's record, in bytes.
        len_max: u64,
        /// Whether the message is plain, delayed or transactional.
        kind: Kind,
        /// Whether the response must wait for the flush. True unless the message sets `WAIT=false`.
        waits: bool,
        /// The index keys of the message: its unique key and the words of `KEYS`.
        keys: Vec<String>,
    },
    /// A send attempt completed or timed out.
    SendEnded {
        /// The identity of the attempt.
        id: Identity,
        /// The outcome of the attempt.
        outcome: Outcome,
    },
    /// A group has subscribed and its start offsets are fixed, so it must receive every later
    /// message. For a group that consumes from the first offset, this is recorded before the group
    /// starts.
    Subscribed {
        /// The consumer group.
        group: String,
        /// The subscribed topic.
        topic: String,
        /// The subscribed tags, or `None` for all tags.
        tags: Option<Vec<String>>,
    },
    /// A consumer joined a group that is not guaranteed any particular message. The group starts at
    /// the end of its queues, and its consumers may have different subscriptions.
    JoinedLate {
        /// The consumer group.
        group: String,
        /// The consumer that joined.
        consumer: String,
        /// The tags that this consumer subscribes to, or `None` for all tags.
        tags: Option<Vec<String>>,
    },
    /// A group unsubscribed from a topic permanently, so it no longer has to receive the topic's
    /// messages.
    Unsubscribed {
        /// The consumer group.
        group: String,
        /// The topic that the group unsubscribed from.
        topic: String,
    },
    /// A consumer received a new queue assignment, which replaces its previous assignment.
    Rebalanced {
        /// The consumer group.
        group: String,
        /// The consumer: its node name, a dot, and a suffix that distinguishes its restarts.
        consumer: String,
        /// All queues that the consumer now owns.
        queues: Vec<MessageQueue>,
    },
    /// A consumer started a queue at a new position, which may be before its previous position.
    Rewound {
        /// The consumer group.
        group: String,
        /// The consumer whose position changed.
        consumer: String,
        /// The queue whose position changed.
        queue: MessageQueue,
        /// The lowest offset that the consumer can receive next.
        to: QueueOffset,
    },
    /// An operator reset a group's offset. The group no longer has to receive messages below the
    /// new offset.
    Reset {
        /// The consumer group.
        group: String,
        /// The queue whose offset was reset.
        queue: MessageQueue,
        /// The new offset.
        to: QueueOffset,
    },
    /// Brokers acknowledged an offset reset while the group's consumers were connected to them.
    MovedTo {
        /// The consumer group.
        group: String,
        /// The queue whose offset was reset.
        queue: MessageQueue,
        /// The new offset.
        to: QueueOffset,
    },
    /// A consumer popped a message or extended its invisible time. No other consumer of the group
    /// may receive the message during that time.
    Leased {
        /// The consumer group.
        group: String,
        /// The consumer that has the lease.
        consumer: String,
        /// The queue that contains the message.
        queue: MessageQueue,
        /// The message's queue offset.
        offset: QueueOffset,
        /// The start of the request in ms of true time. The invisible time starts no earlier.
        asked_ms: u64,
        /// The invisible time in ms.
        lasts_ms: u64,
    },
    /// A consumer is about to change a message's invisible time, so another consumer may receive
    /// the message.
    Released {
        /// The consumer group.
        group: String,
        /// The queue that contains the message.
        queue: MessageQueue,
        /// The message's queue offset.
        offset: QueueOffset,
    },
    /// A broker confirmed the acknowledgement of a popped message.
    Acknowledged {
        /// The consumer group.
        group: String,
        /// The consumer that acknowledged the message.
        consumer: String,
        /// The queue that contains the message.
        queue: MessageQueue,
        /// The message's queue offset.
        offset: QueueOffset,
    },
    /// A message was delivered to a consumer of a group.
    Delivered {
        /// The consumer group.
        group: String,
        /// The consumer that received the message.
        consumer: String,
        /// Whether this consumer receives each queue's messages in order between recorded rewinds.
        /// False for concurrent listeners, and whenever rebalances are not recorded.
        in_order: bool,
        /// The delivered message.
        seen: Seen,
    },
    /// A consumer processed a message successfully.
    Processed {
        /// The consumer group.
        group: String,
        /// The consumer that processed the message.
        consumer: String,
        /// The message's identity, whether it came from its original queue or a retry queue.
        id: Identity,
    },
    /// A consumer failed to process a message and requested a later redelivery.
    Failed {
        /// The consumer group.
        group: String,
        /// The consumer that failed.
        consumer: String,
        /// The message's identity.
        id: Identity,
        /// The number of earlier failed deliveries, as reported in the message.
        failures: u32,
    },
    /// A producer requested the recall of a delayed message, to prevent its delivery.
    Recalled {
        /// The message's identity.
        id: Identity,
        /// True if the broker has confirmed the recall, false if the request is only being sent.
        is_ok: bool,
    },
    /// A broker accepted a failed message that a consumer sent back for retry.
    HandedBack {
        /// The consumer group.
        group: String,
        /// The queue from which the message was delivered.
        queue: MessageQueue,
        /// The message's offset in that queue.
        offset: QueueOffset,
        /// The message's identity.
        id: Identity,
    },
    /// A producer started that responds to its group's transaction checks until it is killed or the
    /// run has drained.
    Answers {
        /// The client: its node name, a dot, and a suffix that distinguishes its restarts.
        producer: String,
    },
    /// A client started to send a commit or rollback for a half message.
    Deciding {
        /// The send attempt that stored the half message.
        id: Identity,
        /// True for a commit, false for a rollback.
        commits: bool,
    },
    /// A broker acknowledged a commit or rollback.
    Decided {
        /// The send attempt that stored the half message.
        id: Identity,
        /// True for a commit, false for a rollback.
        commits: bool,
        /// Whether the response reported that this request resolved the transaction, rather than an
        /// earlier request.
        is_first: bool,
    },
    /// A producer received a transaction check for a half message.
    Checked(Checked),
    /// A commit of a group's offset was acknowledged.
    Committed {
        /// The consumer group.
        group: String,
        /// The queue whose offset was committed.
        queue: MessageQueue,
        /// The next offset to consume.
        offset: QueueOffset,
    },
    /// A broadcast consumer persisted its offset locally. Brokers do not store broadcast offsets.
    WrittenDown {
        /// The single-consumer group name under which the history records this consumer.
        group: String,
        /// The queue whose offset was persisted.
        queue: MessageQueue,
        /// The next offset to consume.
        offset: QueueOffset,
    },
    /// A reader outside any consumer group received a pull response.
    Pulled(Pull),
    /// A reader received the response to an offset query.
    Asked(Asked),
    /// A client received the response to a query by key.
    Queried(Queried),
    /// An operator ran a procedure of administrative requests.
    Administered(Administered),
    /// An operation on the whole cluster ended.
    Cluster {
        /// The start of the operation in ms of true time.
        started_ms: u64,
        /// The operation and its result.
        op: ClusterOp,
    },
    /// A client changed or read a topic, an offset, a lock or a POP acknowledgement.
    State(StateEvent),
    /// A group whose consumers change their filters made an observation.
    Rollout {
        /// The broker that the group reads from.
        broker_name: String,
        /// The name of the group and of its topic.
        group: String,
        /// The observation.
        op: RolloutOp,
    },
    /// A broker acknowledged the creation of a topic or consumer group.
    Created {
        /// The broker that created the entry.
        broker_name: String,
        /// The metadata table that must now contain the entry.
        table: Table,
        /// The name of the topic or group.
        name: String,
    },
    /// A name server returned its list of brokers.
    Listed {
        /// The name server's address.
        namesrv: String,
        /// The address of each replica, by broker name and broker id.
        brokers: BTreeMap<String, BTreeMap<i64, String>>,
    },
    /// A client read all messages of a topic that had been deleted earlier.
    ReadAgain {
        /// The topic that was read.
        topic: String,
        /// The numbers of the messages that were deleted with the topic.
        gone: Vec<u32>,
        /// The numbers of the messages that the read returned.
        seen: Vec<u32>,
    },
    /// A client queried a committed offset of a group that had been deleted with its offsets.
    GroupAgain {
        /// The deleted consumer group.
        group: String,
        /// A queue for which the group committed an offset before its deletion, but not since.
        queue: MessageQueue,
        /// The committed offset that the broker returned.
        committed: Option<QueueOffset>,
    },
    /// After all faults were healed, the prober retried a send to a topic or queue until it was
    /// `OK` or timed out.
    Probed {
        /// The destination topic or queue.
        about: String,
        /// The start of the first attempt in ms of true time.
        started_ms: u64,
        /// Whether a send eventually returned `OK`.
        served: bool,
    },
    /// A replica became the master or leader of its broker name and now accepts sends.
    Led {
        /// The broker name.
        broker: String,
        /// The node of the new master or leader.
        node: String,
        /// The new epoch number. In a replica group it equals the term.
        round: u64,
    },
    /// The runner sampled the replication state of a member of a replica group.
    Stands {
        /// The broker name.
        broker: String,
        /// The replica's node.
        node: String,
        /// The sampled state.
        standing: Standing,
    },
    /// Every group has consumed all its messages, and no consumer has shut down yet.
    Drained,
    /// The runner observed the traffic of a gateway.
    Gateway(GatewayOp),
    /// At the end of the run, a reader read a queue from its minimum to its maximum offset.
    ReadBack {
        /// The queue that was read.
        queue: MessageQueue,
        /// All messages in the queue.
        seen: Vec<Seen>,
    },
}

impl What {
    /// Returns the event for the start of a send of `message`.
    ///
    /// # Panics
    /// Panics if the message carries no identity; see [`Identity::stamp`].
    pub fn send_started(message: &Message, kind: Kind) -> Self {
        What::SendStarted {
            id: Identity::of(message).expect("workloads stamp every message with an identity"),
            topic: message.topic.clone(),
            tag: message.tags().map(str::to_owned),
            digest: Digest::of(message),
            len_max: record_len_max(message),
            kind,
            waits: message.properties.get(property::WAIT) != Some("false"),
            keys: keys_of(message),
        }
    }

    /// Returns the queue's minimum and maximum offsets, if this event reports either.
    pub fn bounds(&self) -> Option<Bounds<'_>> {
        match self {
            What::Pulled(pull) => {
                let Pull { started_ms, queue, min, max, .. } = pull;
                let (min, max) = (Some(*min), Some(*max));
                Some(Bounds { started_ms: *started_ms, queue, min, max })
            }
            What::Asked(Asked { started_ms, queue, question, answer }) => {
                let (min, max) = match question {
                    Question::Min => (Some(*answer), None),
                    Question::Max => (None, Some(*answer)),
                    Question::Time(..) => return None,
                };
                Some(Bounds { started_ms: *started_ms, queue, min, max })
            }
            _ => None,
        }
    }

    /// Returns the messages that a client read in this event.
    pub fn seen(&self) -> &[Seen] {
        match self {
            What::Delivered { seen, .. } => std::slice::from_ref(seen),
            What::Pulled(Pull { seen, .. }) | What::ReadBack { seen, .. } => seen,
            What::Queried(queried) => &queried.seen,
            _ => &[],
        }
    }
}

/// Returns an upper bound on the length of the record that stores `message`.
fn record_len_max(message: &Message) -> u64 {
    let properties = message.properties.iter().map(|(name, value)| name.len() + value.len() + 2);
    (message.body.len() + message.topic.len() + properties.sum::<usize>()) as u64
        + RECORD_OVERHEAD_MAX
}

/// Returns the index keys of a message: its unique key and the words of `KEYS`.
fn keys_of(message: &Message) -> Vec<String> {
    let unique = message.properties.get(property::UNIQ_KEY);
    let words = message.properties.get(property::KEYS).unwrap_or_default().split(' ');
    unique.into_iter().chain(words.filter(|word| !word.is_empty())).map(str::to_owned).collect()
}

/// One entry of the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The event's index in the history.
    pub index: usize,
    /// The time of the event in ms of true time.
    pub at_ms: u64,
    /// The recorded operation or observation.
    pub what: What,
}

/// One send attempt and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// The identity of the attempt.
    pub id: Identity,
    /// The index of the event that started the attempt.
    pub started: usize,
    /// The start of the attempt in ms of true time.
    pub started_ms: u64,
    /// The destination topic.
    pub topic: String,
    /// The message tag.
    pub tag: Option<String>,
    /// The digest of the message's content.
    pub digest: Digest,
    /// An upper bound on the length of the message's record, in bytes.
    pub len_max: u64,
    /// Whether the message is plain, delayed or transactional.
    pub kind: Kind,
    /// Whether the response waits for the flush.
    pub waits: bool,
    /// The index keys of the message: its unique key and the words of `KEYS`.
    pub keys: Vec<String>,
    /// The completion of the attempt, or `None` while it is in flight.
    pub ended: Option<Ended>,
    /// The number of fault log entries that the message is known to have survived; see
    /// [`Watch::started`](crate::Watch::started).
    pub survived: usize,
}

/// The completion of a send attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The index of the `SendEnded` event.
    pub index: usize,
    /// The completion time in ms of true time.
    pub at_ms: u64,
    /// The outcome of the attempt.
    pub outcome: Outcome,
}

impl Sent {
    /// Returns the outcome class, which is `UNKNOWN` while the attempt is in flight.
    pub fn class(&self) -> Class {
        self.ended.as_ref().map_or(Class::Unknown, |ended| ended.outcome.class())
    }

    /// Returns the message's location if the response reported one.
    pub fn placed(&self) -> Option<&Placed> {
        self.ended.as_ref()?.outcome.placed()
    }

    /// Returns the indexes of the attempt's start event and, if present, its end event.
    pub fn indices(&self) -> Vec<usize> {
        std::iter::once(self.started).chain(self.ended.as_ref().map(|ended| ended.index)).collect()
    }
}

/// The append-only list of all client operations and observations in a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    events: Vec<Event>,
    sent: BTreeMap<Identity, Sent>,
    decommissioned: Vec<String>,
    /// The groups in which each consumer has its own filter.
    mixed_groups: BTreeSet<String>,
}

impl History {
    /// Creates an empty history.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends an event at `at_ms` of true time and returns its index.
    ///
    /// # Panics
    /// Panics if time runs backwards, or if an attempt starts twice, ends twice or ends without a
    /// start. Each of these is a bug in a workload.
    pub fn record(&mut self, at_ms: u64, what: What) -> usize {
        let index = self.events.len();
        let last = self.events.last();
        assert!(last.is_none_or(|last| last.at_ms <= at_ms), "true time must not run backwards");
        match &what {
            What::SendStarted { id, topic, tag, digest, len_max, kind, waits, keys } => {
                let sent = Sent {
                    id: *id,
                    started: index,
                    started_ms: at_ms,
                    topic: topic.clone(),
                    tag: tag.clone(),
                    digest: *digest,
                    len_max: *len_max,
                    kind: *kind,
                    waits: *waits,
                    keys: keys.clone(),
                    ended: None,
                    survived: 0,
                };
                assert!(self.sent.insert(*id, sent).is_none(), "attempt {id} began twice");
            }
            What::SendEnded { id, outcome } => {
                let sent = self.sent.get_mut(id).expect("an attempt must start before it ends");
                assert!(sent.ended.is_none(), "attempt {id} ended twice");
                sent.ended = Some(Ended { index, at_ms, outcome: outcome.clone() });
            }
            What::JoinedLate { group, .. } => _ = self.mixed_groups.insert(group.clone()),
            What::Cluster { op: ClusterOp::Decommissioned(name), .. } => {
                self.decommissioned.push(name.clone())
            }
            _ => {}
        }
        self.events.push(Event { index, at_ms, what });
        index
    }

    /// Records that message `id` was still stored after the first `faults` entries of the fault log.
    pub(crate) fn record_survival(&mut self, id: Identity, faults: usize) {
        self.sent.entry(id).and_modify(|sent| sent.survived = faults);
    }

    /// Returns all events, oldest first.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns the send attempt with identity `id`.
    pub fn sent(&self, id: Identity) -> Option<&Sent> {
        self.sent.get(&id)
    }

    /// Returns true if an offset reset moved `group` past this message, so the group does not have
    /// to receive it.
    pub fn is_passed_over(&self, group: &str, sent: &Sent) -> bool {
        let is_below_reset = |(at, offset): (&MessageQueue, QueueOffset)| {
            self.events.iter().any(|event| match &event.what {
                What::Reset { group: of, queue, to } => of == group && at == queue && offset < *to,
                _ => false,
            })
        };
        if sent.kind == Kind::Plain {
            return sent.placed().is_some_and(|it| is_below_reset((&it.queue, it.offset)));
        }
        // The response to a delayed or half message does not contain its final offset.
        let mut reads = self.events.iter().flat_map(|event| event.what.seen());
        reads.any(|it| it.id == Some(sent.id) && is_below_reset((&it.queue, it.offset)))
    }

    /// Like [`History::is_passed_over`], for a message whose send response does not report its final
    /// queue offset.
    pub(crate) fn is_reset_past(
        &self,
        group: &str,
        (topic, queue_id): (&str, u32),
        offset: u64,
    ) -> bool {
        self.events.iter().any(|event| match &event.what {
            What::Reset { group: of, queue, to } => {
                of == group
                    && (queue.topic.as_str(), queue.queue_id) == (topic, queue_id)
                    && offset < to.0
            }
            _ => false,
        })
    }

    /// Returns true if `seen` is a retry. A group with different filters also receives first attempts
    /// through its retry topic, which C14 checks.
    pub(crate) fn is_retry(&self, group: &str, seen: &Seen) -> bool {
        let is_transfer = seen.failures == 0 && self.mixed_groups.contains(group);
        message::topic::is_retry(&seen.queue.topic) && !is_transfer
    }

    /// Returns each operation on the cluster, with its event and its period in true time.
    pub(crate) fn cluster_ops(&self) -> impl Iterator<Item = (&Event, &ClusterOp, (u64, u64))> {
        self.events.iter().filter_map(|event| match &event.what {
            What::Cluster { started_ms, op } => Some((event, op, (*started_ms, event.at_ms))),
            _ => None,
        })
    }

    /// Returns true if an operator has decommissioned the broker name.
    pub fn is_decommissioned(&self, broker_name: &str) -> bool {
        self.decommissioned.iter().any(|name| name == broker_name)
    }

    /// Returns all send attempts, ordered by identity.
    pub fn all_sent(&self) -> impl Iterator<Item = &Sent> {
        self.sent.values()
    }
}
