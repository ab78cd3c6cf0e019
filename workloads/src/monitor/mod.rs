//! A monitor that runs `cluster check` periodically, optionally beside a canary application.

mod canary;
pub(crate) mod check;

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use futures_util::future::join;
pub use invariants::device::Device;
use invariants::history::MONITOR;
use runtime::Boxed;
use runtime::sync::{Either, race};
use serde::{Deserialize, Serialize};

use self::canary::Canary;
use crate::smaller::{Number, Planned};
use crate::stage::{Stage, Workload};

/// The plan of the monitor. A run has at most one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Plan {
    /// The interval between two checks, or `None` if the shrinker has removed the monitor.
    pub interval_ms: Option<u64>,
    /// The broker name that the canary uses, if there is a canary.
    pub canary: Option<String>,
}

impl Plan {
    /// Returns the plan of a monitor.
    pub fn new(interval_ms: u64, canary: Option<String>) -> Self {
        Self { interval_ms: Some(interval_ms), canary }
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        Arc::new(Monitor { plan: self.clone(), next_message: Arc::default() })
    }

    fn topics(&self) -> &[String] {
        &[]
    }

    fn operations(&self) -> usize {
        usize::from(self.canary.is_some())
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        self.canary.take_if(|_| should_remove());
    }

    fn retain_topics(&mut self, _kept: &[bool]) {}

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        if !keep(MONITOR) {
            *self = Self { interval_ms: None, canary: None };
        }
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        Vec::new()
    }
}

struct Monitor {
    plan: Plan,
    /// The number of the canary's next message, which survives restarts.
    next_message: Arc<AtomicU32>,
}

impl Workload for Monitor {
    fn clients(&self) -> Vec<String> {
        Vec::from_iter(self.plan.interval_ms.map(|_| MONITOR.to_owned()))
    }

    fn drive(&self, _client: usize, stage: Stage) -> Boxed<'static, ()> {
        let plan = self.plan.clone();
        let next_message = self.next_message.clone();
        Box::pin(async move {
            let Some(interval) = plan.interval_ms.map(Duration::from_millis) else { return };
            let canary = plan.canary.map(|broker| Canary::new(&stage, broker));
            let sending = async {
                if let Some(canary) = &canary {
                    canary.run(&next_message).await;
                }
            };
            let checking = keep_checking(&stage, interval, canary.as_ref());
            join(sending, race(stage.leave.stopped(), checking)).await;
            check::run_at_end(&stage).await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    fn topics(&self) -> Vec<String> {
        Vec::from_iter(self.plan.canary.as_ref().map(|_| canary::TOPIC.to_owned()))
    }
}

async fn keep_checking(stage: &Stage, interval: Duration, canary: Option<&Canary>) {
    let clock = &stage.runtime.clock;
    while let Either::Right(()) = race(stage.quiet.stopped(), clock.sleep(interval)).await {
        check::run(stage, canary).await;
    }
}
