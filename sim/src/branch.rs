//! Branches a run at a `sometimes!` probe: the history is unchanged up to the probe, and continues
//! with reseeded random streams.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use runtime::sync::{Mutex, Stop};

use crate::env::SimEnv;
use crate::node::Node;

/// The probes at which a run could branch, and the pending branches.
#[derive(Default)]
#[non_exhaustive]
pub struct Branches(Mutex<State>);

#[derive(Default)]
struct State {
    nodes: Vec<Node>,
    until: Option<Stop>,
    hits: BTreeMap<&'static str, u64>,
    pending: Vec<Branch>,
}

struct Branch {
    probe: String,
    hit: u64,
    salt: u64,
    notify: Box<dyn FnOnce(Node) + Send>,
}

impl Branches {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Counts the probe that the running node has reached, and starts the branches that are due.
    pub(crate) fn reached(
        &self,
        probe: &'static str,
        env: &SimEnv,
        node: impl FnOnce() -> Option<Node>,
    ) {
        let mut state = self.state();
        if state.until.as_ref().is_none_or(Stop::is_stopped) {
            return;
        }
        let Some(node) = node().filter(|node| state.nodes.contains(node)) else { return };
        let hit = *state.hits.entry(probe).and_modify(|hits| *hits += 1).or_insert(1);
        for branch in state.pending.extract_if(.., |it| it.probe == probe && it.hit == hit) {
            env.record(&node, "branch", [hit, 0], format_args!("{probe}"));
            env.root.reseed_all(branch.salt);
            (branch.notify)(node.clone());
        }
    }

    /// Starts counting the probes that `nodes` reach, until `until` is signalled.
    pub fn count(&self, nodes: Vec<Node>, until: Stop) {
        let mut state = self.state();
        (state.nodes, state.until) = (nodes, Some(until));
    }

    /// Returns how often each probe was counted.
    pub fn points(&self) -> BTreeMap<String, u64> {
        self.state().hits.iter().map(|(probe, hits)| ((*probe).to_owned(), *hits)).collect()
    }

    /// Reseeds the random streams with `salt` when the count of `probe` reaches `hit`. Then passes
    /// the node that reached the probe to `notify`, which must not access the world.
    pub fn arm(
        &self,
        probe: &str,
        hit: u64,
        salt: u64,
        notify: impl FnOnce(Node) + Send + 'static,
    ) {
        let branch = Branch { probe: probe.to_owned(), hit, salt, notify: Box::new(notify) };
        self.state().pending.push(branch);
    }
}
