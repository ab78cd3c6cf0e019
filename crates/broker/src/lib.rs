//! A request, served: the broker, where store and remoting meet.
//!
//! ```text
//! connection ── one read ──► fast_send ── appends, one lock ──► store ──► owed ──► replies
//!      │                         (sends of known topics)
//!      └── the other frames ──► processor/<verb> ──► put ──► completion ──► reply
//! ```
//!
//! The tables (topics, groups, offsets, members, locks) are pure and take the time as an argument;
//! `tables`, `offset_file`, `carried` and `jobs` are where they meet disk and clock.
//!
//! *Invariant:* this package decodes no frame and lays out no byte on disk. A change that a client
//! was told of (a topic, a group) is on disk before it is told; a send is answered SEND_OK only
//! through `completion::is_kept`; nothing here queues without a bound.

mod access;
mod admission;
mod broker;
mod carried;
mod commit;
mod completion;
mod config;
mod config_file;
mod consumer_filters;
mod consumers;
mod delay;
mod duplicates;
mod durable_table;
mod error;
mod fast_send;
mod forward;
mod gate;
mod groups;
mod halves;
mod handed_back;
mod http;
mod jobs;
mod leases;
mod live;
mod members;
mod metrics;
mod offset_file;
mod offsets;
mod owed;
mod peer;
mod pops;
mod processor;
mod producers;
mod properties;
mod put;
mod queue_locks;
mod refusal;
mod registration;
mod replication;
mod request_modes;
mod retry;
mod send_times;
mod serving;
mod settings;
mod state;
mod statistics;
mod subscription;
mod tables;
mod topic_attributes;
mod topics;
mod transactions;
mod undecided;

pub use access::read as read_accounts;
pub use broker::Broker;
pub use config::{BrokerConfig, Peers, Role};
pub use error::{ShutdownError, StartError};
