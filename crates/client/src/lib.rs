//! Producers, consumers and what they share: routes, heartbeats, rebalance, fault avoidance.
//!
//! Decisions are pure and stand alone: [`rebalance`] (which queues are mine), [`route`] (what a
//! topic's route means), [`fault`] (which broker to avoid), [`consumer::progress`] (how far may be
//! committed), [`consumer::reaction`] (what comes after a pull). The rest asks, waits and acts.
//!
//! A program begins with `Client::connect`, which is there with the feature `tokio` (on by default), and
//! goes on with one of these:
//!
//! | | |
//! |---|---|
//! | [`Producer`], [`TransactionProducer`] | send |
//! | [`PushConsumer`] | calls a listener with the messages of a group, also in order or to everybody |
//! | [`MessageStream`] | the same as a stream |
//! | [`LitePullConsumer`] | is asked for the messages of a group |
//! | [`PopConsumer`] | gets messages one by one, each for a time |
//! | [`PullConsumer`] | reads any queue anywhere |
//! | [`Admin`] | topics, groups and how far they are |
//!
//! *Invariant:* a client knows a cluster only by its protocol. It knows no store and no disk; its
//! verdict on a request without an answer is "unknown", never "it did not happen".

mod admin;
mod attempt;
mod builder;
mod client;
mod compress;
mod config;
pub mod consumer;
mod create;
mod dead_letters;
mod decompress;
mod delayed;
mod error;
pub mod fault;
mod first_alone;
mod group;
mod inbound;
mod lag;
mod link;
mod members;
pub mod pipeline;
mod producer;
mod query;
pub mod rebalance;
mod registry;
mod replies;
pub mod route;
mod routes;
mod subscription;
mod trace;
mod traces;
mod transaction;
mod transaction_check;

pub use message::{self, Compression, Message, MessageExt, MessageQueue, QueueOffset};
pub use runtime::{self, Boxed, Runtime};

pub use acl::Credentials;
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
pub use dead_letters::{DeadLetter, Resent};
pub use delayed::DelayedQuery;
pub use error::{ClientError, RequestError, SendError};
pub use lag::Lag;
pub use members::{Member, MemberChange};
pub use producer::{Producer, SendAllError, SendResult, SendStatus};
pub use protocol::body::UndecidedTransaction;
pub use query::{KeyAnswer, KeyQuery};
pub use rebalance::{Allocation, MachineRooms};
pub use subscription::{Subscription, TagFilter};
pub use transaction::{TransactionProducer, TransactionResult};
pub use transaction_check::{TransactionListener, TransactionState};
