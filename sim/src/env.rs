//! The services that all simulated devices share: true time, the trace and the root random stream.

use std::fmt;
use std::time::Duration;

use madsim::runtime::NodeHandle;
use runtime::Rng;

use crate::incident::Incidents;
use crate::journal::Journal;
use crate::node::Node;
use crate::removal::Removals;
use crate::timer::{Timer, Timers};
use crate::trace::{Aspect, Event, Passage, Trace};

/// The services that all simulated devices share. Clones share the same state.
#[derive(Clone)]
pub(crate) struct SimEnv {
    pub(crate) timers: Timers,
    pub(crate) trace: Trace,
    pub(crate) root: Rng,
    pub(crate) incidents: Incidents,
    pub(crate) removals: Removals,
    pub(crate) journal: Journal,
    /// The node that runs the simulator's own background tasks. It lives as long as the world.
    pub(crate) background: NodeHandle,
}

impl SimEnv {
    /// Returns the true time since the start of the simulation.
    pub(crate) fn now(&self) -> Duration {
        self.timers.now()
    }

    /// Returns a timer that fires after `duration` of true time.
    pub(crate) fn after(&self, duration: Duration) -> Timer {
        self.timers.after(duration)
    }

    /// Returns the random stream named `name`.
    pub(crate) fn stream(&self, name: &str) -> Rng {
        self.root.stream(name)
    }

    /// Adds an event on `node` to the trace.
    pub(crate) fn record(
        &self,
        node: &Node,
        what: &'static str,
        numbers: [u64; 2],
        detail: fmt::Arguments<'_>,
    ) {
        let event = Event { what, numbers, detail, aspect: Aspect::Plain };
        self.trace.record(self.now(), Some(node), event);
    }

    /// Adds bytes that `node` wrote to or read from a connection to the trace.
    pub(crate) fn record_passage(&self, node: &Node, what: &'static str, passage: Passage<'_>) {
        let numbers = [passage.connection, passage.bytes.len() as u64];
        let (detail, aspect) = (format_args!("{}", passage.peer), Aspect::Passage(passage));
        self.trace.record(self.now(), Some(node), Event { what, numbers, detail, aspect });
    }
}
