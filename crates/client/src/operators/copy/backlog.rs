//! Merges the source queues by store time, and divides the result into windows.
//!
//! The merge keeps the order of a key whose messages are in several queues, for example because queues
//! were added to the source. A *pass* reads up to the ends that were known when it started. It queries
//! the ends again, so it also sees every message that was stored before one of those messages.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use message::record::View;

use super::error::{CopyError, SourceMessage};
use super::outgoing::{Outgoing, is_same_copy};
use super::queue_reader::{Amount, QueueReader};
use super::requests::concurrently;
use super::source::Source;
use crate::transport::invalid_response;

/// The maximum size of a window, which is also the most that an interruption duplicates.
const WINDOW_MAX: Amount = Amount { messages: 4_096, bytes: 4 << 20 };

/// Messages that are sent and committed together.
#[derive(Default)]
pub(super) struct Window {
    /// The messages, oldest first.
    pub(super) messages: Vec<Outgoing>,
    /// The offset of each source queue after this window.
    pub(super) positions: Vec<u64>,
    /// The end of each source queue.
    pub(super) ends: Vec<u64>,
    /// True if the window completes its pass.
    pub(super) is_last: bool,
}

/// The unread messages of all source queues.
pub(super) struct Backlog {
    pub(super) readers: Vec<QueueReader>,
    /// The number of the target's writable queues.
    destinations: usize,
    /// The number of messages in the next window. It starts at 1 and doubles, so a copy that fails
    /// immediately, or that meets another copy, causes few duplicates.
    window_len: usize,
    /// The properties of the first copy. If the source returns it, the source is also the target,
    /// which the checks cannot detect without the permission to read both.
    first_copy: Option<Vec<u8>>,
}

impl Backlog {
    pub(super) fn new(destinations: usize) -> Self {
        Self { readers: Vec::new(), destinations, window_len: 1, first_copy: None }
    }

    pub(super) fn start_pass(&mut self) {
        self.readers.iter_mut().for_each(QueueReader::start_pass);
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.readers.iter().any(QueueReader::has_backlog)
    }

    /// Reads the next window. Not cancel safe, and the backlog is unusable after an error.
    pub(super) async fn next_window(&mut self, source: &Source) -> Result<Window, CopyError> {
        let mut window = Window::default();
        let mut bytes = 0;
        loop {
            self.fill(source).await?;
            if self.merge(&mut window, &mut bytes)? {
                break;
            }
        }
        if window.messages.len() == self.window_len {
            self.window_len = WINDOW_MAX.messages.min(2 * self.window_len);
        }
        window.positions = self.readers.iter().map(QueueReader::position).collect();
        window.ends = self.readers.iter().map(|reader| reader.end).collect();
        Ok(window)
    }

    /// Pulls until the next message of every queue is known.
    async fn fill(&mut self, source: &Source) -> Result<(), CopyError> {
        while self.readers.iter().any(QueueReader::needs_pull) {
            let active = self.readers.iter().filter(|reader| reader.has_backlog()).count().max(1);
            let share =
                Amount { messages: WINDOW_MAX.messages / active, bytes: WINDOW_MAX.bytes / active };
            let mut fills = Vec::new();
            for reader in &mut self.readers {
                if reader.needs_pull() || reader.is_low(share) {
                    fills.push(reader.fill(source, share));
                }
            }
            concurrently(fills).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Moves the oldest buffered messages into `window`, and adds their size to `bytes`. Returns true if
    /// the window is complete, and false if a queue needs another pull first.
    fn merge(&mut self, window: &mut Window, bytes: &mut usize) -> Result<bool, CopyError> {
        let head =
            |index: usize, reader: &QueueReader| Some(Reverse((reader.peek()?.order, index)));
        let mut heads = BinaryHeap::new();
        heads.extend(self.readers.iter().enumerate().filter_map(|(at, reader)| head(at, reader)));
        let mut unfinished =
            self.readers.iter().filter(|reader| !reader.has_reached_goal()).count();
        while unfinished > 0 {
            if window.messages.len() == self.window_len || *bytes >= WINDOW_MAX.bytes {
                return Ok(true);
            }
            let Reverse((_, index)) = heads.pop().expect("an unfinished queue has a message");
            let message = match self.convert_head(index) {
                Ok(message) => message,
                Err(error) if window.messages.is_empty() => return Err(error),
                // The earlier messages are copied first.
                Err(_) => return Ok(true),
            };
            self.first_copy.get_or_insert_with(|| message.properties.clone());
            *bytes += message.size();
            window.messages.push(message);
            let reader = &mut self.readers[index];
            let was_unfinished = !reader.has_reached_goal();
            reader.pop();
            unfinished -= usize::from(was_unfinished && reader.has_reached_goal());
            if unfinished > 0 && reader.needs_pull() {
                return Ok(false);
            }
            heads.extend(head(index, reader));
        }
        window.is_last = true;
        Ok(true)
    }

    fn convert_head(&self, index: usize) -> Result<Outgoing, CopyError> {
        let reader = &self.readers[index];
        let queue = &reader.queue;
        let record = &reader.peek().expect("the merge selects only buffered messages").record;
        let view = View::parse(record)
            .map_err(|error| CopyError::Source(invalid_response(&queue.broker_name, error)))?;
        if self.first_copy.as_ref().is_some_and(|first| is_same_copy(first, view.properties)) {
            return Err(CopyError::SameTopic);
        }
        Outgoing::new(&view, record, (index, queue), self.destinations).map_err(|defect| {
            let id = view.to_ext(record).message_id();
            let message = SourceMessage { queue: queue.clone(), offset: view.queue_offset.0, id };
            CopyError::Defective { message: Box::new(message), defect }
        })
    }
}
