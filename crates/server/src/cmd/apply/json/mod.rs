//! The format of RocketMQ's `mqadmin exportMetadata`, plus the table of POP modes. A broker's
//! `topics.json`, `subscriptionGroup.json` and `messageRequestMode.json` are valid subsets.

pub(super) mod merge;
mod syntax;
pub(super) mod tables;
