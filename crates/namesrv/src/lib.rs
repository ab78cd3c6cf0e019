//! The name server, which tracks which brokers serve each topic.
//!
//! A broker stays in the route table while its connection is open and it keeps registering. Clients
//! query the table for routes. Name servers are independent of each other. Brokers resend all state
//! within 30 s, except for the key-value configuration, which is stored in a file and includes the
//! names of all brokers that have registered.
//!
//! *Invariant:* the route table uses neither the clock nor the network; the time and connection ids
//! are arguments. No response waits for another server, except with a test's topic creator.

mod access;
mod admin;
mod broker_auth;
mod claims;
mod config;
mod expire;
mod gateways;
mod handlers;
mod known_brokers;
mod kv_config;
mod kv_store;
mod masters;
mod metrics;
mod missing_routes;
mod namesrv;
mod query;
mod register;
mod request_error;
mod rocketmq_masters;
mod service;
mod state;
mod table;
mod tools;
mod write_names;

pub use admin::WritePermission;
pub use config::{NamesrvConfig, ORDER_TOPIC_CONFIG};
pub use expire::Expired;
pub use kv_config::{KvConfig, KvConfigError};
pub use kv_store::KvLoadError;
#[expect(deprecated, reason = "a released name")]
pub use metrics::METRICS;
pub use metrics::{ALL_METRICS, Metric};
pub use namesrv::{Namesrv, StartError};
pub use query::Units;
pub use register::{CONFLICT_TOLD_EVERY, Registered, Registration};
pub use table::{MASTER_ID, RouteTable};
