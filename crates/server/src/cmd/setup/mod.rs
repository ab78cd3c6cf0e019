//! The `hotfire cluster` commands that write the directories for `hotfire node`.
//!
//! Each command changes the inputs (`directory`) in memory and calls the `generator`, which writes
//! the files that `plan` derives from the `templates` and the operator's edits.

mod admission;
mod authority;
mod directory;
pub(crate) mod extend;
pub(crate) mod files;
mod generator;
mod host;
pub(crate) mod hosts;
pub(crate) mod init;
mod layout;
mod merge;
mod old_cluster;
mod plan;
mod probe;
mod record;
pub(crate) mod renew;
mod report;
pub(crate) mod rotate;
mod sites;
pub(crate) mod standby;
pub(crate) mod switch;
mod templates;
mod unlisted;
