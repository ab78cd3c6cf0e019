//! Compares the brokers that a cluster should have with those that it has, and changes all of them.
//!
//! | Method | Queries | Result |
//! |---|---|---|
//! | [`Admin::known_brokers`](crate::Admin::known_brokers) | Every name server | All broker names, registered or not |
//! | [`Admin::survey`](crate::Admin::survey) | Also the status of every replica | The replicas, and [their problems](Survey::findings) |
//! | [`Admin::check_status`](crate::Admin::check_status) | Also rival masters, the gateways' reports and the leaders' diagnoses | Also the problems of masters, gateways and consumer groups |
//! | [`Admin::check_cluster`](crate::Admin::check_cluster) | Also all accounts, topics, groups and settings | Also the differences between brokers |

mod availability;
mod changes;
mod check;
mod compare;
mod finding;
mod gateways;
mod groups;
mod incidents;
mod known;
mod masters;
mod members;
mod metrics;
mod rejections;
mod report;
mod settings;
mod standby;
mod survey;
mod user_names;

pub(crate) use availability::reported_in;
pub use finding::{Finding, Kind};
pub use gateways::{Gateway, Gateways};
pub use incidents::Incident;
pub use known::{KnownBroker, KnownBrokers, Missed, Outcome};
pub use members::Guarantee;
pub use metrics::{METRICS, format_metrics};
pub use protocol::body::{FilterUse, GatewayReport, GroupDiagnosis, GroupFinding};
pub use report::Report;
pub use standby::Standby;
pub use survey::{Replica, Survey};
pub(crate) use user_names::{is_adjustable_topic, is_read_only, is_reserved_topic, is_trace_topic};
pub use user_names::{is_user_group, is_user_topic};
