//! Code that several subcommands share.

pub(crate) mod admin;
pub(crate) mod args;
pub(crate) mod banner;
pub(crate) mod tool;
