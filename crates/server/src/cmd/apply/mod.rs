//! `hotfire apply`: makes topics, consumer groups, accounts and quotas match a YAML file.

mod changes;
mod command;
pub(crate) mod export;
mod file;
mod retention_limit;
mod settings;
mod yaml;

pub(crate) use command::{ApplyArgs, run};
