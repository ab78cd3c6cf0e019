//! Distinguishes the topics and consumer groups that users create from those that brokers create.

pub(crate) use hotfire_client::health::{is_user_group, is_user_topic};
