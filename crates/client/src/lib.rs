//! An asynchronous client for hotfire and for Apache RocketMQ 4.9 and 5.x.
//!
//! Create a [`Client`] with `Client::connect`, which requires the default `tokio` feature. Then use
//! [`Client::producer`], [`Client::consumer`] or [`Client::admin`], or construct one of these types
//! directly:
//!
//! | Type | Purpose |
//! |---|---|
//! | [`Producer`] | Sends messages |
//! | [`TransactionProducer`] | Sends messages that depend on a local transaction |
//! | [`PushConsumer`] | Delivers messages to a listener, optionally in order or as a broadcast |
//! | [`MessageStream`] | Yields messages as an asynchronous stream |
//! | [`LitePullConsumer`] | Returns messages when the application polls |
//! | [`PopConsumer`] | Leases messages for an invisible time and acknowledges each individually |
//! | [`PullConsumer`] | Reads any queue from any offset |
//! | [`Admin`] | Manages topics, consumer groups, offsets and accounts |
//! | [`lookup::Lookup`] | Finds a message by ID or key, with its status in each group |
//! | [`copy::TopicCopy`] | Copies a group's backlog to another topic |
//!
//! # Delivery semantics
//!
//! Consumer groups receive each message at least once, so applications must tolerate duplicates. If
//! a request gets no response, the client reports its outcome as unknown (see
//! [`SendError::Unknown`]) and never assumes that the request had no effect.
//!
//! # Design
//!
//! The client interacts with a cluster only through the wire protocol and does not depend on the
//! broker's storage. Its decision logic is in modules that perform no I/O: [`rebalance`] (queue
//! assignment), [`route`] (topic routes), [`fault`] (broker avoidance), [`consumer::progress`]
//! (committable offsets) and [`consumer::reaction`] (pull response handling).

mod applications;
mod client;
mod compress;
mod config;
mod decompress;
mod error;
mod first_request_gate;
mod group;
mod listings;
mod operators;
mod route_cache;
#[cfg(feature = "tls")]
mod secure;
mod software;
mod transport;

pub use message::{self, Compression, Message, MessageExt, MessageQueue, QueueOffset};
pub use runtime::{self, Boxed, Runtime};
#[cfg(feature = "tls")]
pub use tls;

pub use acl::{Action, Cause as AccessCause, Credentials, Explanation};
pub use applications::attempt::{Attempt, AttemptHook, AttemptOutcome, Stored};
pub use applications::builder::{ConsumerBuilder, ProducerBuilder};
pub use applications::consumer::{
    Boundary, ConsumeStatus, Delivery, GroupObserver, LitePullConsumer, MessageListener,
    MessageStream, PopConsumer, PopOptions, Popped, PullConsumer, PullOptions, PullResult,
    PullStatus, PushConsumer, Received,
};
pub use applications::producer::{Producer, SendAllError, SendResult, SendStatus};
pub use applications::rebalance::{Allocation, MachineRooms};
pub use applications::subscription::{Subscription, TagFilter};
pub use applications::transaction::{TransactionProducer, TransactionResult};
pub use applications::transaction_check::{TransactionListener, TransactionState};
pub use applications::{consumer, fault, pipeline, rebalance};
pub use client::Client;
pub use config::{ClientConfig, ConsumeFrom, ProducerConfig, PushConfig};
pub use error::{ClientError, RequestError, SendError};
pub use operators::accounts::{AccessRule, Account, AccountChange};
pub use operators::admin::{Admin, Master, Move, ResetTo};
pub use operators::dead_letters::{DeadLetter, Resent, Retried};
pub use operators::delayed::DelayedQuery;
pub use operators::group_settings::{ConsumeMode, GroupChange, effective_retry_limit};
pub use operators::inspector::Inspector;
pub use operators::lag::{Lag, LagSum, PopLags};
pub use operators::leadership::choose_successor;
pub use operators::members::{Member, MemberChange};
pub use operators::owned_topics::owned_topics;
pub use operators::query::{KeyAnswer, KeyQuery};
pub use operators::quotas::distinct_quotas;
pub use operators::retention::{PendingRetention, RetentionPreview};
pub use operators::scaling::{
    DecommissionOptions, DecommissionState, DecommissionStatus, JoinAction, JoinPlan, JoinStep,
    ScalingError,
};
pub use operators::suggestions::similar_names;
pub use operators::{copy, definitions, health, lookup, plan, retry_policy, sites};
pub use protocol::body::{
    ConsumerLeases, GroupRetryPolicy, OnMismatch, PopEvent, PopEventKind, PopHistory, PopLag,
    PopLagList, PopStatus, Quota, QuotaKind, RetryCounts, TierReport, UndecidedTransaction,
};
pub use protocol::body::{DeadLetterMark, DeadLetterMarks};
pub use protocol::decompress::{BodyPrefix, body_prefix};
#[doc(inline)]
pub use protocol::route;
