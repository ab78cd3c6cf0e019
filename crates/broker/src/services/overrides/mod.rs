//! The settings and accounts that administrators change at runtime.

mod catch_up;
pub(crate) mod edits;
mod first_users;
mod local_file;
pub(crate) mod name_servers;
pub(crate) mod proposals;
pub(crate) mod reconcile;
pub(crate) mod update;
