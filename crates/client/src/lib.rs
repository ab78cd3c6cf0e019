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

mod accounts;
mod admin;
mod attempt;
mod builder;
mod client;
mod compress;
mod config;
pub mod consumer;
pub mod copy;
mod create;
mod dead_letter_marks;
mod dead_letters;
mod decompress;
pub mod definitions;
mod delayed;
mod denial;
mod error;
pub mod fault;
mod first_request_gate;
mod group;
mod group_settings;
pub mod health;
mod inbound;
mod inspector;
mod lag;
mod leadership;
mod listings;
mod locate;
pub mod lookup;
mod lost_tail;
mod members;
mod owned_topics;
mod paging;
pub mod pipeline;
pub mod plan;
mod producer;
mod purge;
mod query;
mod quotas;
pub mod rebalance;
mod redeliver;
mod registry;
mod replies;
mod reset_preview;
mod retention;
pub mod retry_policy;
mod route_cache;
mod scaling;
#[cfg(feature = "tls")]
mod secure;
mod software;
mod subscription;
mod suggestions;
mod tier;
mod trace;
mod trace_buffer;
mod transaction;
mod transaction_check;
mod transport;

pub use message::{self, Compression, Message, MessageExt, MessageQueue, QueueOffset};
pub use runtime::{self, Boxed, Runtime};
#[cfg(feature = "tls")]
pub use tls;

pub use accounts::{AccessRule, Account, AccountChange};
pub use acl::{Action, Cause as AccessCause, Credentials, Explanation};
pub use admin::{Admin, Master, Move, ResetTo};
pub use attempt::{Attempt, AttemptHook, AttemptOutcome, Stored};
pub use builder::{ConsumerBuilder, ProducerBuilder};
pub use client::Client;
pub use config::{ClientConfig, ConsumeFrom, ProducerConfig, PushConfig};
pub use consumer::{
    Boundary, ConsumeStatus, Delivery, GroupObserver, LitePullConsumer, MessageListener,
    MessageStream, PopConsumer, PopOptions, Popped, PullConsumer, PullOptions, PullResult,
    PullStatus, PushConsumer, Received,
};
pub use dead_letters::{DeadLetter, Resent, Retried};
pub use delayed::DelayedQuery;
pub use error::{ClientError, RequestError, SendError};
pub use group_settings::{ConsumeMode, GroupChange, effective_retry_limit};
pub use inspector::Inspector;
pub use lag::{Lag, PopLags};
pub use leadership::choose_successor;
pub use members::{Member, MemberChange};
pub use owned_topics::owned_topics;
pub use producer::{Producer, SendAllError, SendResult, SendStatus};
pub use protocol::body::{
    ConsumerLeases, GroupRetryPolicy, OnMismatch, PopEvent, PopEventKind, PopHistory, PopLag,
    PopLagList, PopStatus, Quota, QuotaKind, RetryCounts, TierReport, UndecidedTransaction,
};
pub use protocol::body::{DeadLetterMark, DeadLetterMarks};
pub use protocol::decompress::{BodyPrefix, body_prefix};
#[doc(inline)]
pub use protocol::route;
pub use query::{KeyAnswer, KeyQuery};
pub use quotas::distinct_quotas;
pub use rebalance::{Allocation, MachineRooms};
pub use retention::{PendingRetention, RetentionPreview};
pub use scaling::{
    DecommissionOptions, DecommissionState, DecommissionStatus, JoinAction, JoinPlan, JoinStep,
    ScalingError,
};
pub use subscription::{Subscription, TagFilter};
pub use suggestions::similar_names;
pub use transaction::{TransactionProducer, TransactionResult};
pub use transaction_check::{TransactionListener, TransactionState};
