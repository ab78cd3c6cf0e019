//! Serves sends, commits and offset queries inside the connection's task, in arrival order.

pub(crate) mod commits;
pub(crate) mod connection;
pub(crate) mod envelopes;
pub(crate) mod permissions;
pub(crate) mod senders;
pub(crate) mod sends;
mod space_wait;
pub(crate) mod typed_sends;
