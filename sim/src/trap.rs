//! Traps: notifications that a node has reached a `sometimes!` probe, so that a fault can hit it there.

use runtime::sync::Mutex;
use tokio::sync::oneshot;

use crate::node::Node;

/// The traps that are set.
#[derive(Default)]
pub(crate) struct Traps(Mutex<Vec<Trap>>);

struct Trap {
    probe: String,
    /// How many more times the probe must be reached.
    left: u64,
    to: oneshot::Sender<Node>,
}

impl Traps {
    /// Sets a trap that receives the node that reaches `probe` for the `count`th time from now.
    pub(crate) fn set(&self, probe: &str, count: u64) -> oneshot::Receiver<Node> {
        let (to, reached) = oneshot::channel();
        let trap = Trap { probe: probe.to_owned(), left: count, to };
        self.0.lock().push(trap);
        reached
    }

    /// Records that the node returned by `node` has reached `probe`.
    pub(crate) fn reached(&self, probe: &str, node: impl Fn() -> Option<Node>) {
        let mut traps = self.0.lock();
        let is_due = |trap: &mut Trap| {
            trap.left = trap.left.saturating_sub(u64::from(trap.probe == probe));
            trap.left == 0
        };
        for trap in traps.extract_if(.., is_due) {
            // The receiver is gone after the heal.
            let _ = node().map(|node| trap.to.send(node));
        }
    }
}
