//! Read-only lookups of messages, queue entries and queue offsets.

pub(crate) mod consume_queue;
pub(crate) mod query_message;
pub(crate) mod queue_offset;
pub(crate) mod view_message;
