//! The trace of a run: a rolling hash of all events and, on request, a stream of the events.
//!
//! The hash covers each event's time, node, kind and two numbers, so two runs with the same hash had
//! the same history. After [`Trace::hash_sent_bytes`], they also had the same responses.
//!
//! A sink receives complete events. It must not use randomness or change the world, so the hash is
//! the same with and without it. Without a sink, events are never formatted.
//!
//! Observers can add *notes*, such as client operations and violations. Notes go to the sink
//! between the events and are not hashed.

use std::fmt;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use runtime::sync::Mutex;

use crate::node::Node;

/// A callback that receives trace events.
type Sink = Box<dyn FnMut(&TraceEvent<'_>) + Send>;

/// One event or note in the trace.
pub struct TraceEvent<'a> {
    /// The event's index, counting from 1. A note has the index of the preceding event.
    pub index: u64,
    /// The true time since the start of the simulation.
    pub at: Duration,
    /// The node on which the event occurred, or `None` for the world itself.
    pub node: Option<&'a Node>,
    /// The event's kind, such as `kill`, `write` or `send`.
    pub what: &'static str,
    /// Two hashed values whose meaning depends on the kind.
    pub numbers: [u64; 2],
    /// Details for display, such as a path, a peer or a unit.
    pub detail: fmt::Arguments<'a>,
    /// Additional data for the sink.
    pub aspect: Aspect<'a>,
}

/// Additional data that a trace event passes to the sink.
#[derive(Clone, Copy)]
pub enum Aspect<'a> {
    /// No additional data.
    Plain,
    /// Bytes were written to or read from a connection.
    Passage(Passage<'a>),
    /// The entry is an observer's note, not an event of the world.
    Note,
}

impl Aspect<'_> {
    /// Returns the checksum of the bytes that the event carries, if there are any.
    fn checksum(&self) -> Option<u32> {
        match self {
            Self::Passage(Passage { bytes, .. }) if !bytes.is_empty() => {
                Some(crc32fast::hash(bytes))
            }
            _ => None,
        }
    }
}

/// Bytes written or read at one end of a connection.
#[derive(Clone, Copy)]
pub struct Passage<'a> {
    /// The connection's unique number.
    pub connection: u64,
    /// The end of the connection: 0 for the client, 1 for the server.
    pub end: usize,
    /// The node at the other end.
    pub peer: &'a Node,
    /// The bytes, in stream order.
    pub bytes: &'a [u8],
}

impl fmt::Display for TraceEvent<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.node.map_or("world", Node::name);
        let (secs, micros) = (self.at.as_secs(), self.at.subsec_micros());
        let (what, [first, second], detail) = (self.what, self.numbers, self.detail);
        write!(to, "{secs:>6}.{micros:06} {name:<12} {what} {first} {second} {detail}")?;
        match self.aspect.checksum() {
            Some(checksum) => write!(to, " crc {checksum:08x}"),
            None => Ok(()),
        }
    }
}

/// The trace of a world. Clones share the trace.
#[derive(Clone, Default)]
pub struct Trace(Arc<Mutex<State>>);

struct State {
    lanes: [u64; 2],
    events: u64,
    /// The hash checkpoints, one per [`EVENTS_PER_MARK`] events.
    marks: Vec<u64>,
    /// The event count at which the run fails.
    events_max: u64,
    hashes_sent_bytes: bool,
    sink: Option<Sink>,
}

/// The number of events between hash checkpoints (marks), which locate where two histories diverge.
pub const EVENTS_PER_MARK: u64 = 1_024;

impl Default for State {
    fn default() -> Self {
        Self {
            lanes: [0x9e37_79b9_7f4a_7c15, 0xd1b5_4a32_d192_ed03],
            events: 0,
            marks: Vec::new(),
            events_max: u64::MAX,
            hashes_sent_bytes: false,
            sink: None,
        }
    }
}

impl Trace {
    /// Returns the hash of all events so far.
    pub fn hash(&self) -> u128 {
        let [high, low] = self.state().lanes;
        (u128::from(high) << 64) | u128::from(low)
    }

    /// Returns the number of events so far.
    pub fn events(&self) -> u64 {
        self.state().events
    }

    /// Returns the hash checkpoints, folded to 64 bits, one per [`EVENTS_PER_MARK`] events. Two
    /// histories with an equal checkpoint are identical up to it.
    pub fn marks(&self) -> Vec<u64> {
        self.state().marks.clone()
    }

    /// Fails the run after `events` more events. A time limit alone is not enough, because a loop
    /// that never sleeps uses no simulated time.
    pub fn allow(&self, events: u64) {
        let mut state = self.state();
        state.events_max = state.events.saturating_add(events);
    }

    /// Adds a checksum of every later packet to the hash. The run must not use TLS, whose ciphertext
    /// differs between replays.
    pub fn hash_sent_bytes(&self) {
        self.state().hashes_sent_bytes = true;
    }

    /// Sends every later event to `sink`, which must not access the world.
    pub fn watch(&self, sink: impl FnMut(&TraceEvent<'_>) + Send + 'static) {
        self.state().sink = Some(Box::new(sink));
    }

    /// Removes the sink set by [`Trace::watch`].
    pub fn unwatch(&self) {
        self.state().sink = None;
    }

    /// Returns true if the trace has a sink. Without a sink, callers need not format notes.
    pub fn is_watched(&self) -> bool {
        self.state().sink.is_some()
    }

    pub(crate) fn record(&self, at: Duration, node: Option<&Node>, event: Event<'_>) {
        let mut state = self.state();
        state.events += 1;
        state.mix(at.as_nanos() as u64);
        state.mix(node.map_or(0, |node| u64::from(node.index())));
        for chunk in event.what.as_bytes().chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            state.mix(u64::from_le_bytes(word));
        }
        state.mix(event.numbers[0]);
        state.mix(event.numbers[1]);
        if state.hashes_sent_bytes
            && let Some(checksum) = event.aspect.checksum()
        {
            state.mix(u64::from(checksum));
        }
        if state.events.is_multiple_of(EVENTS_PER_MARK) {
            let [high, low] = state.lanes;
            state.marks.push(high ^ low.rotate_left(32));
        }
        let (what, is_over) = (event.what, state.events == state.events_max);
        state.emit(at, node, event);
        drop(state);
        // Panic only at the exact limit, because unwinding records further events.
        assert!(!is_over, "the run exceeded its event limit; the last event is `{what}`");
    }

    /// Sends a note to the sink without hashing it.
    pub(crate) fn note(&self, at: Duration, node: Option<&Node>, event: Event<'_>) {
        self.state().emit(at, node, event);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    /// Mixes a word into both halves of the hash, each with its own multiplier.
    fn mix(&mut self, word: u64) {
        let [high, low] = &mut self.lanes;
        *high = (*high ^ word).wrapping_mul(0x9fb2_1c65_1e98_df25).rotate_left(29);
        *low = (low.rotate_left(17) ^ word).wrapping_mul(0xd6e8_feb8_6659_fd93) ^ (*high >> 31);
    }

    fn emit(&mut self, at: Duration, node: Option<&Node>, event: Event<'_>) {
        let index = self.events;
        if let Some(sink) = &mut self.sink {
            let Event { what, numbers, detail, aspect } = event;
            sink(&TraceEvent { index, at, node, what, numbers, detail, aspect });
        }
    }
}

/// An event as a device reports it. The caller supplies the time and the node separately.
pub(crate) struct Event<'a> {
    /// The event's kind.
    pub(crate) what: &'static str,
    /// Two hashed values whose meaning depends on the kind.
    pub(crate) numbers: [u64; 2],
    /// Details for display, which are not hashed.
    pub(crate) detail: fmt::Arguments<'a>,
    /// Additional data for the sink. Only the bytes of a passage can be hashed.
    pub(crate) aspect: Aspect<'a>,
}
