//! The files in `config/`, which RocketMQ and the versions before store format 6 use as their snapshot.

pub(super) mod chunks;
pub(super) mod evidence;
pub(super) mod export;
pub(super) mod files;
pub(super) mod import;
pub(crate) mod legacy;
