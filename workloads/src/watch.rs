//! Operators that poll the name servers for the broker list, like `hotfire top`.
//!
//! The plan draws the number of operators and then the polling interval of each.

use std::sync::Arc;
use std::time::Duration;

use runtime::sync::{Either, race};
use runtime::{Boxed, Rng};
use serde::{Deserialize, Serialize};

use crate::scenario::Span;
use crate::settle::ask_name_servers;
use crate::smaller::{Number, Planned};
use crate::stage::{Stage, Workload};

/// The planned polling operators of one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The plan of each operator.
    pub watchers: Vec<Watcher>,
}

/// The plan of one operator that polls the name servers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Watcher {
    /// The name of the operator's node.
    pub name: String,
    /// The polling interval.
    pub pause_ms: u64,
}

/// Draws a plan whose operators are numbered from `first`.
pub fn plan(rng: &Rng, first: u32, watchers: Span) -> Plan {
    let count = watchers.draw(rng) as u32;
    let watcher = |number: u32| Watcher {
        name: format!("watcher-{number}"),
        pause_ms: 5_000 + rng.below(15_000),
    };
    Plan { watchers: (first..first + count).map(watcher).collect() }
}

/// A workload that runs the polling operators of a [`Plan`].
struct Watch(Arc<Plan>);

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Watch(Arc::new(self.clone())))
    }

    fn topics(&self) -> &[String] {
        &[]
    }

    fn operations(&self) -> usize {
        0
    }

    fn remove_operations(&mut self, _goes: &mut dyn FnMut() -> bool) {}

    fn retain_topics(&mut self, _kept: &[bool]) {}

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.watchers.retain(|watcher| keep(&watcher.name));
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        self.watchers.iter_mut().map(|it| Number::new(&mut it.pause_ms, 1_000)).collect()
    }
}

impl Workload for Watch {
    fn clients(&self) -> Vec<String> {
        self.0.watchers.iter().map(|watcher| watcher.name.clone()).collect()
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let pause = Duration::from_millis(self.0.watchers[client].pause_ms);
        Box::pin(async move {
            let pausing = || stage.runtime.clock.sleep(pause);
            while let Either::Right(()) = race(stage.quiet.stopped(), pausing()).await {
                ask_name_servers(&stage).await;
            }
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    fn topics(&self) -> Vec<String> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_is_deterministic_and_round_trips_through_toml() {
        let drawn = plan(&Rng::from_seed([1; 32]), 7, Span { low: 1, high: 3 });
        assert_eq!(drawn, plan(&Rng::from_seed([1; 32]), 7, Span { low: 1, high: 3 }));
        let text = toml::to_string(&drawn).expect("a plan is plain data");
        assert_eq!(toml::from_str::<Plan>(&text).expect("a serialized plan parses"), drawn);
    }
}
