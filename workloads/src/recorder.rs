//! Collects the events that workloads observe. The `invariants` crate checks them.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use invariants::history::What;
use runtime::sync::Mutex;

/// A clock that returns true time in ms.
type TrueTime = dyn Fn() -> u64 + Send + Sync;

/// A callback that receives each recorded event with its client name and its index in the history.
type Listener = dyn Fn(&str, usize, &What) + Send + Sync;

/// An event log with a true-time clock. Clones share the log, so all clients of a run write one
/// totally ordered history.
#[derive(Clone)]
pub struct Recorder {
    true_ms: Arc<TrueTime>,
    notes: Arc<Mutex<Notes>>,
    listener: Option<Arc<Listener>>,
    /// The node name of the client that uses this clone.
    who: Arc<str>,
}

#[derive(Default)]
struct Notes {
    /// The number of events that [`Recorder::take`] has already returned.
    taken: usize,
    fresh: Vec<(u64, What)>,
    /// The time and description of each client's last unsuccessful request.
    refusals: BTreeMap<Arc<str>, (u64, String)>,
}

impl Recorder {
    /// Creates an empty recorder. `true_ms` must return true time in ms and never run backwards:
    /// use the simulator's time, or a single clock on a real machine.
    pub fn new(true_ms: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        let (true_ms, notes) = (Arc::new(true_ms), Arc::default());
        Self { true_ms, notes, listener: None, who: Arc::from("") }
    }

    /// Adds a listener, such as a trace, that is called for each event. The listener must not
    /// record events itself.
    #[must_use]
    pub fn overheard(self, listener: impl Fn(&str, usize, &What) + Send + Sync + 'static) -> Self {
        Self { listener: Some(Arc::new(listener)), ..self }
    }

    /// Returns a clone that attributes its events to the client on node `who`.
    #[must_use]
    pub fn held_by(&self, who: &str) -> Self {
        Self { who: Arc::from(who), ..self.clone() }
    }

    /// Records an event at the current time.
    pub fn record(&self, what: What) {
        let mut notes = self.notes();
        if let Some(listener) = &self.listener {
            listener(&self.who, notes.taken + notes.fresh.len(), &what);
        }
        // Read the clock under the lock, so that events are ordered by time.
        let at_ms = (self.true_ms)();
        notes.fresh.push((at_ms, what));
    }

    /// Records the description of a request that failed or got no response. Only the last
    /// description per client is kept, and only reports use it.
    pub fn refused(&self, words: String) {
        let at_ms = (self.true_ms)();
        self.notes().refusals.insert(self.who.clone(), (at_ms, words));
    }

    /// Returns the last failed request of each client: client name, true time in ms, and
    /// description.
    pub fn refusals(&self) -> Vec<(String, u64, String)> {
        let notes = self.notes();
        let told = notes.refusals.iter();
        told.map(|(who, (at_ms, words))| (who.to_string(), *at_ms, words.clone())).collect()
    }

    /// Returns the current true time in ms.
    pub fn now_ms(&self) -> u64 {
        (self.true_ms)()
    }

    /// Removes and returns the events recorded since the previous call, oldest first.
    pub fn take(&self) -> Vec<(u64, What)> {
        let mut notes = self.notes();
        let fresh = std::mem::take(&mut notes.fresh);
        notes.taken += fresh.len();
        fresh
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock()
    }
}
