//! The send path without maps of owned strings.
//!
//! Headers are scanned in place, replies and requests are written straight into a buffer. These
//! functions know the common shapes only: whatever is unusual (a repeated key, an escape, white
//! space, a missing or a strange field) is `None`, and the ordinary path decides what it means.
//! Where a fast function answers, its answer is the ordinary one's; tests hold it to that.

mod end_transaction;
mod fields;
mod last_reply;
mod last_send;
mod pattern;
mod peek;
mod pull_commit;
mod reply;
mod reply_view;
mod request;
mod send_form;
mod send_view;
mod walk;

pub use end_transaction::{EndTransaction, end_transaction};
pub use last_reply::LastReply;
pub use last_send::LastSend;
pub use peek::peek;
pub use pull_commit::{PullCommit, pull_commit};
pub use reply::{SendReply, encode_delayed_reply, encode_half_reply, encode_send_reply};
pub use reply_view::{half_reply_view, send_reply_view};
pub use request::{SendRequest, encode_end_transaction, encode_send_request};
pub use send_form::SendForm;
pub use send_view::{SendView, send_view};
pub use walk::Peeked;
