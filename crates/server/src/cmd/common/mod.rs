//! Code that several subcommands share.

pub(crate) mod admin;
pub(crate) mod args;
pub(crate) mod banner;
pub(crate) mod contexts;
pub(crate) mod diagnosis;
pub(crate) mod planning;
pub(crate) mod pop_lag;
pub(crate) mod pop_modes;
pub(crate) mod queue;
pub(crate) mod quota_account;
pub(crate) mod retention;
pub(crate) mod retries;
pub(crate) mod system_names;
pub(crate) mod text_file;
pub(crate) mod timers;
pub(crate) mod tool;
