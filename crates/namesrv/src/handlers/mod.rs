//! The request handlers, grouped by subject. Numbers in parentheses are RocketMQ request codes.

pub(crate) mod broker;
pub(crate) mod kv;
pub(crate) mod route;
pub(crate) mod settings;
