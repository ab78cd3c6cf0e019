//! The two sites of the last broker name, their link, and the commands that move the group.

use std::time::Duration;

use hotfire_client::Client;
use hotfire_client::sites::SiteSwitch;
use invariants::ledger::Fault;
use runtime::sync::{Either, race};
use sim::fault::{latency, partition};
use sim::{Latency, Node};
use sim_capsule::Strike;
use workloads::scenario::NemesisKind::NearlyFullDisk;

use crate::seed::config::BROKER_PORT;
use crate::seed::operator::{Operator, Step};

/// The time after the end of the faults within which a repeated command must succeed.
const COMPLETION_MAX: Duration = Duration::from_secs(150);
/// The interval between two attempts of a command, and between two entries of a lasting fault.
const INTERVAL: Duration = Duration::from_secs(1);
/// The longest one-way delay of the link between the sites, in ms.
const LINK_MS_MAX: u64 = 40;

pub(in crate::seed) fn has_standby(operator: &Operator<'_>) -> bool {
    operator.director().observer.watch().ledger().sites().is_some()
}

/// Returns true if the standby can become active. A single host must hand the group back at once, which
/// is impossible after full disks have trimmed the logs of the other site.
pub(in crate::seed) fn can_move(operator: &Operator<'_>) -> bool {
    let fills_all_disks = |strike: &Strike| strike.kind == NearlyFullDisk && strike.whole_group;
    has_standby(operator)
        && (Group::of(operator).standby.len() > 1
            || !operator.plan.strikes.iter().any(fills_all_disks))
}

/// Returns true if a switch was refused because a full disk has trimmed every log of its site. Only the
/// expiry of the missing range ends that state. `WHOLE` checks that the disks explain it.
pub(super) fn is_trimmed(error: &str) -> bool {
    error.contains("no replica is whole") && error.contains("which the leader has not released")
}

/// The members of both sites, as they are when an action begins.
pub(super) struct Group<'a, 'run> {
    pub(super) operator: &'a Operator<'run>,
    pub(super) active: Vec<Node>,
    pub(super) standby: Vec<Node>,
}

impl<'a, 'run> Group<'a, 'run> {
    pub(super) fn of(operator: &'a Operator<'run>) -> Self {
        let has_switched = operator.director().has_switched;
        let is_active = |node: &Node| operator.broker(node).is_standby == has_switched;
        let (active, standby) = operator.replicas(&operator.node).into_iter().partition(is_active);
        Self { operator, active, standby }
    }

    pub(super) fn members(&self) -> Vec<Node> {
        [self.active.clone(), self.standby.clone()].concat()
    }

    /// Gives the link between the sites its usual delay. The end of a latency fault removes that delay.
    pub(super) fn slow_down_link(&self) {
        let delay =
            Duration::from_millis(1 + self.operator.control.stream("site link").below(LINK_MS_MAX));
        self.delay_link(delay);
    }

    pub(super) fn delay_link(&self, delay: Duration) {
        for (active, standby) in self.links() {
            for (from, to) in [(active, standby), (standby, active)] {
                let range = Latency::between(delay, delay + delay / 4);
                latency::one_way(&self.operator.control, from, to, Some(range));
            }
        }
    }

    pub(super) fn cut_link(&self) {
        self.links().for_each(|(active, standby)| {
            partition::both_ways(&self.operator.control, active, standby);
        });
    }

    pub(super) fn heal_link(&self) {
        self.links()
            .for_each(|(active, standby)| partition::heal(&self.operator.control, active, standby));
    }

    fn links(&self) -> impl Iterator<Item = (&Node, &Node)> {
        self.active
            .iter()
            .flat_map(|active| self.standby.iter().map(move |standby| (active, standby)))
    }

    /// Runs `task`, and records a network fault of all members for as long as it runs.
    pub(super) async fn record_during<T>(&self, what: &str, task: impl Future<Output = T>) -> T {
        let recording = async {
            loop {
                for node in self.members() {
                    let for_ms = 2 * INTERVAL.as_millis() as u64;
                    let fault = Fault::Network { what: what.to_owned(), for_ms };
                    self.operator.director().observer.doubt(node.name(), fault);
                }
                self.operator.sleep(INTERVAL).await;
            }
        };
        let (Either::Left(output) | Either::Right(output)) = race(recording, task).await;
        output
    }

    /// Returns a function that prepares a switch to the site of the `targets`.
    pub(super) fn switch_to(&self, targets: &[Node]) -> impl Fn(&Client) -> SiteSwitch + use<> {
        let operator = self.operator;
        let broker = operator.broker(&operator.node).name().to_owned();
        let describe = |node: Node| {
            let number = operator.broker(&node).id + 1;
            (number, format!("{}:{BROKER_PORT}", node.ip()), targets.contains(&node))
        };
        let members = Vec::from_iter(self.members().into_iter().map(describe));
        move |client| {
            let mut switch = SiteSwitch::new(client);
            for (number, address, is_target) in &members {
                switch.add_member(&broker, *number, address.clone(), *is_target);
            }
            switch
        }
    }

    /// Waits until the site of the `targets` is in sync, so that a planned switch to it could begin.
    pub(super) async fn await_sync(&self, targets: &[Node]) -> Step {
        self.await_plan(targets, 0).await
    }

    /// Waits until the formerly active site is a standby in sync. While no node of the new site runs, the
    /// old site elects a leader of its own.
    pub(super) async fn await_return(&self) -> Step {
        self.await_plan(&self.active, self.active.len()).await
    }

    /// Waits until a switch to the `targets` could begin, and would promote at least `promoted_min`.
    async fn await_plan(&self, targets: &[Node], promoted_min: usize) -> Step {
        let prepare = self.switch_to(targets);
        let attempt = async || {
            let plans = self
                .operator
                .run(&|client| {
                    let switch = prepare(&client);
                    Box::pin(async move { Ok(switch.plan().await?) })
                })
                .await?;
            match plans[0].promoted.len() >= promoted_min {
                true => Ok(()),
                false => Err("the site still has voters".to_owned()),
            }
        };
        match self.repeat(attempt).await {
            Err(error) if !is_trimmed(&error) => {
                Err(format!("the standby did not catch up: {error}"))
            }
            _ => Ok(()),
        }
    }

    /// Repeats a command until it succeeds. Beyond the fault budget, the group may need other commands,
    /// so a failure is no violation.
    pub(super) async fn repeat(&self, attempt: impl AsyncFn() -> Step) -> Step {
        let operator = self.operator;
        let began = operator.control.elapsed();
        loop {
            let Err(error) = attempt().await else { return Ok(()) };
            if !self.is_exact() {
                return Ok(());
            }
            let faults_end = operator.director().heals_at.max(began);
            if is_trimmed(&error) || operator.control.elapsed() >= faults_end + COMPLETION_MAX {
                return Err(error);
            }
            operator.sleep(INTERVAL).await;
        }
    }

    /// Returns true if the run is within the fault budget.
    pub(super) fn is_exact(&self) -> bool {
        self.operator.director().observer.watch().beyond_budget().is_none()
    }
}
