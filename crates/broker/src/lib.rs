//! The broker, which serves RocketMQ's remoting requests from the message store.
//!
//! Each layer imports only the layers after it: `node`, `handlers`, `services`, `snapshot`, `commit`,
//! `log` and `base`.
//! [`Broker::run`] drives startup, role changes and shutdown.
//!
//! *Invariants:* this crate defines neither the wire format nor the log format. Every change, such
//! as a new topic, is a record in the log; see the `state` crate. Only `commit` appends records
//! and acknowledges them. Every queue is bounded.

mod base;
mod commit;
mod handlers;
mod log;
mod node;
mod services;
mod snapshot;

/// Seeded faults for testing applications; see [`BrokerConfig::chaos`].
pub mod chaos {
    pub use crate::base::chaos::handle::{Chaos, SendHook};
    pub use crate::base::chaos::plan::{FaultKind, Faults, Plan, PlanError};
    pub use crate::base::chaos::report::{
        Finding, FindingKind, InjectedFault, Report, ShortenedDelay,
    };
}

pub use crate::node::metrics::names::STANDBY_METRICS;
pub use base::config::certificate::CertificateExpiry;
pub use base::config::limits::Limits;
pub use base::config::{BrokerConfig, Peers, Role};
pub use base::error::{RunError, ShutdownError, StartError};
pub use cluster_auth::{AuthFailure, AuthMode, ClusterSecret, SecretTooShort};
pub use node::broker::Broker;
pub use node::supervisor::{StartAttempt, Supervisor};
pub use protocol::settings::is_rocketmq_namesrv;
pub use services::backup::error::RestoreError;
pub use services::backup::restore::{RestoreOptions, Restored, restore};
pub use services::backup::rollback::tiered_topics;
pub use services::cluster::forward_auth::authenticate as authenticate_to_broker;
pub use services::cluster::namesrv_auth::authenticate as authenticate_to_namesrv;
pub use services::overrides::reconcile::forget_account_files;
pub use services::security::access::read as read_accounts;
pub use services::takeover::{check_contents, check_store};
pub use services::tier::check::{BucketCheck, BucketCheckError, check_bucket};
