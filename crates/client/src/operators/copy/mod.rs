//! Copies a consumer group's backlog to another topic, in the same or in another cluster.
//!
//! The copy advances in *windows* of consecutive messages. It sends a window, waits until the target
//! has acknowledged it, and then commits the group's offsets. The next window is read meanwhile.
//!
//! *Invariant:* a committed offset never passes a message that the target has not acknowledged.
//!
//! *Invariant:* before the first send, the group has an offset in every target queue, unless the target
//! has rejected that commit.
//!
//! *Invariant:* a key always selects the same target queue, and each target queue has one request in
//! flight. A message is therefore sent only after, or in one batch with, the earlier messages of its
//! key. A retry or a resumed copy can add duplicates, but cannot reorder the first occurrences.
//!
//! The copy takes no lock, because a lock would delay the resumption after a crash. It stops if the
//! group has a consumer, or if another client has advanced the group's offset. Until then, a
//! concurrent client causes only duplicates.

mod backlog;
mod checks;
mod error;
mod outgoing;
mod pacing;
mod progress;
mod queue_reader;
mod requests;
mod source;
mod target;
mod target_offsets;
mod topic_copy;

pub use error::{CopyError, SourceMessage};
pub use progress::{CopyProgress, QueueProgress};
pub use topic_copy::{CopyOptions, TopicCopy};
