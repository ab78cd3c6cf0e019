//! The broker, which serves RocketMQ's remoting requests from the message store.
//!
//! ```text
//! connection ── one read ──► send::fast_path ──► store ──► send::pending ──► responses
//!      │                     (sends to known topics, appended under one lock)
//!      └── other frames ──► requests ──► a feature's handler ──► response
//! ```
//!
//! Each feature directory contains that feature's state and request handlers. `broker` manages the
//! lifecycle, `requests` routes requests, and `state` holds the shared state and passes each
//! handler the parts that it uses.
//!
//! *Invariants:* this crate defines neither the wire format nor the log format. A metadata change,
//! such as a new topic or group, is durable before it is acknowledged. A send returns SEND_OK only
//! after `send::ack::is_reached` holds. Every queue is bounded.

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
