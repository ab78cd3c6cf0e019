//! The broker, which serves RocketMQ's remoting requests from the message store.
//!
//! ```text
//! connection ── one read ──► send::fast_path ──► store ──► send::pending ──► responses
//!      │                     (sends to known topics, appended under one lock)
//!      └── other frames ──► requests ──► a feature's handler ──► response
//! ```
//!
//! Each feature directory contains that feature's state and request handlers. `requests` maps
//! request codes to handlers, and `state` lends each handler the parts of the shared state that it
//! uses. [`Broker::run`] drives startup, role changes and shutdown.
//!
//! *Invariants:* this crate defines neither the wire format nor the log format. Every other
//! change, such as a new topic, is a record in the log; see `replicated`. A send returns SEND_OK only
//! after `send::ack::is_reached` holds. Every queue is bounded.

mod broker;
mod clients;
mod cluster;
mod config;
mod consume;
mod delay;
mod endpoint;
mod error;
mod jobs;
mod limiter;
mod loading;
mod metadata;
mod metrics;
mod pop;
mod properties;
mod query;
mod replicated;
mod requests;
mod response;
mod retry;
mod role;
mod security;
mod send;
mod service;
mod state;
mod supervisor;
mod takeover;
mod transactions;

pub use broker::Broker;
pub use cluster::namesrv_auth::authenticate as authenticate_to_namesrv;
pub use cluster_auth::{AuthFailure, AuthMode, ClusterSecret};
pub use config::limits::Limits;
pub use config::{BrokerConfig, Peers, Role};
pub use error::{RunError, ShutdownError, StartError};
pub use security::access::read as read_accounts;
pub use supervisor::{StartAttempt, Supervisor};
pub use takeover::{check_contents, check_store};
