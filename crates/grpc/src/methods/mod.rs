//! The methods of the service. Each translates its call into remoting requests.

pub(crate) mod dispatch;
mod group_age;
mod health;
pub(crate) mod keepalive;
mod lease;
mod names;
mod pop;
mod receive;
mod registration;
mod renew;
mod request;
mod route;
mod send;
mod settings;
mod telemetry;
mod transaction;
