//! Runs `cluster check` on the application's node, and applies the rules of `HEALTH` to each result.

use std::time::Duration;

use hotfire_client::health::{Finding, Kind};
use protocol::replication::FullStatus;
use runtime::sync::{Either, race};
use runtime::{Boxed, Rng};
use sim::Node;
use sim::fault::slow_disk;
use sim_capsule::Flush;

use super::application::{Application, Progress};
use super::cluster::Cluster;
use super::faults::{Fault, pick};
use crate::seed::config::BROKER_PORT;
use crate::seed::director::Director;

const CHECK_INTERVAL: Duration = Duration::from_secs(7);
/// The time limit for one command, whose requests each time out after 3 s.
const COMMAND_MAX: Duration = Duration::from_secs(60);
/// Longer than every timeout, of which a name server's 120 s for a silent broker is the longest.
const FAULT_TIME: Duration = Duration::from_secs(135);
/// The duration of an outage from which the check must report an error.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
/// The time limit for detecting a fault, electing a leader, and the timeout of a long poll.
const REACTION_MAX: Duration = Duration::from_secs(75);
/// The longest time without a success in a cluster that serves. Single sends can still fail, because
/// the routes also lead to a faulty member.
const GAP_MAX: Duration = Duration::from_secs(20);
/// The time limit for a repaired cluster to serve and to clear its findings.
const RECOVERY_MAX: Duration = Duration::from_secs(150);
const BUSY_TIME: Duration = Duration::from_secs(35);
/// The duration of an fsync of the log in a busy cluster, a fifth of the limit for `disk-slow`.
const BUSY_FSYNC: Duration = Duration::from_millis(100);

/// The result of a step, with the description of a violation as the error.
pub(super) type Step<T = ()> = Result<T, String>;

/// One run of the check.
#[derive(Debug)]
struct Sample {
    started: Duration,
    /// The application's progress at the end of the check.
    progress: Progress,
    findings: Result<Vec<Finding>, String>,
}

impl Sample {
    fn is_clean(&self) -> bool {
        self.findings.as_ref().is_ok_and(Vec::is_empty)
    }

    fn kinds(&self) -> Vec<Kind> {
        self.findings.iter().flatten().map(|finding| finding.kind).collect()
    }

    fn has_served_within(&self, period: Duration) -> bool {
        self.progress.has_served_since(self.started.saturating_sub(period))
    }

    /// Returns true if the check succeeded without an error in the middle of a long outage.
    fn misses_outage(&self) -> bool {
        let has_error = self.findings.is_err() || self.kinds().into_iter().any(Kind::is_error);
        !has_error && !self.has_served_within(OUTAGE_MAX)
    }

    fn violation(&self, problem: &str) -> Step {
        Err(format!("{problem}\n{self:?}"))
    }
}

pub(super) struct Monitor<'a> {
    /// Receives only the log and the counters. Its model does not know this cluster.
    director: &'a mut Director,
    cluster: &'a Cluster,
    application: Application,
    rng: Rng,
    /// The last result of the check that was logged.
    logged: String,
}

impl<'a> Monitor<'a> {
    pub(super) async fn start(director: &'a mut Director, cluster: &'a Cluster, rng: Rng) -> Self {
        let application = Application::start(cluster).await;
        Self { director, cluster, application, rng, logged: String::new() }
    }

    /// Waits until the application is served and the check reports nothing.
    pub(super) async fn await_health(&mut self, event: &str) -> Step {
        let began = self.cluster.control.elapsed();
        loop {
            let sample = self.sample().await?;
            if sample.is_clean() && sample.has_served_within(CHECK_INTERVAL) {
                return Ok(());
            }
            if sample.started >= began + RECOVERY_MAX {
                return sample.violation(&format!("the cluster is not healthy after {event}"));
            }
        }
    }

    /// Checks that loaded disks and a growing backlog cause neither a finding nor an election.
    pub(super) async fn check_busy_period(&mut self) -> Step {
        let before = self.leader().await;
        let end = self.cluster.control.elapsed() + BUSY_TIME;
        self.set_busy(true);
        while self.cluster.control.elapsed() < end {
            let sample = self.sample().await?;
            if !sample.is_clean() {
                return sample.violation("a busy but healthy cluster failed the check");
            }
            if !sample.has_served_within(GAP_MAX) {
                return sample.violation("a busy but healthy cluster stopped serving");
            }
        }
        self.set_busy(false);
        let after = self.leader().await;
        if after != before {
            return Err(format!("a busy group changed its leader\nfrom {before:?} to {after:?}"));
        }
        Ok(())
    }

    fn set_busy(&self, is_busy: bool) {
        self.application.set_busy(is_busy);
        let delay = if is_busy { BUSY_FSYNC } else { Duration::ZERO };
        for node in &self.cluster.brokers {
            slow_disk::files(&self.cluster.control, node, "/commitlog/", delay);
        }
    }

    /// Injects `fault`, checks the reaction of the cluster, and waits for the recovery from it.
    pub(super) async fn check_fault(&mut self, fault: &Fault<'_>) -> Step {
        self.director.observer.count(fault.class());
        self.director.log(&fault.node, &format!("FAULT {fault}"));
        fault.inject();
        self.watch_fault(fault).await.map_err(|problem| format!("with {fault}, {problem}"))?;
        self.director.log(&fault.node, "is repaired");
        fault.repair();
        self.await_health(&fault.to_string()).await
    }

    async fn watch_fault(&mut self, fault: &Fault<'_>) -> Step {
        let began = self.cluster.control.elapsed();
        let mut was_reported = false;
        loop {
            let sample = self.sample().await?;
            was_reported |= sample.kinds().into_iter().any(|kind| fault.is_reported_by(kind));
            runtime::sometimes!(
                "runner: a cluster check ran during a long outage",
                !sample.has_served_within(OUTAGE_MAX)
            );
            if sample.misses_outage() {
                return sample.violation("the check reported no error after a minute of failures");
            }
            if sample.started >= began + REACTION_MAX {
                self.check_reaction(fault, &sample).await?;
                if fault.requires_finding() && !was_reported {
                    return sample.violation("no check reported the fault");
                }
            }
            if sample.started >= began + FAULT_TIME {
                if sample.is_clean() {
                    let others = self.cluster.brokers_except(&fault.node);
                    self.check_loss(&others).await?;
                }
                return Ok(());
            }
        }
    }

    async fn check_reaction(&self, fault: &Fault<'_>, sample: &Sample) -> Step {
        if fault.requires_service() && !sample.has_served_within(GAP_MAX) {
            return sample.violation("sends or deliveries still fail");
        }
        let delivers = sample.progress.has_delivered_since(sample.started - GAP_MAX);
        if fault.requires_deliveries() && !delivers {
            return sample.violation("the master still delivers nothing");
        }
        if fault.requires_handover()
            && self.leader().await.is_none_or(|(leader, _)| leader == fault.node)
        {
            return sample.violation("no healthy member has become the leader");
        }
        Ok(())
    }

    /// Checks that a replica group serves without one of `candidates`, and then restarts that member.
    /// The latest check must have reported nothing.
    pub(super) async fn check_loss(&mut self, candidates: &[Node]) -> Step {
        let cluster = self.cluster;
        if !cluster.is_group() {
            return Ok(());
        }
        let node = pick(candidates, &self.rng);
        self.director.observer.count("health_lost_member");
        self.director.log(&node, "is lost after a check without findings");
        // With ASYNC_FLUSH, a power loss would take a token of the fault budget.
        if cluster.flush == Flush::Sync && self.rng.chance(0.5) {
            cluster.control.power_fail(&node);
        } else {
            cluster.control.kill(&node);
        }
        let began = cluster.control.elapsed();
        loop {
            let sample = self.sample().await?;
            // Earlier successes can be responses that were already in flight.
            if sample.progress.has_served_since(began + CHECK_INTERVAL) {
                cluster.restart(&node);
                return Ok(());
            }
            if sample.started >= began + REACTION_MAX {
                return sample.violation(&format!(
                    "a group without findings stopped with the loss of {node}"
                ));
            }
        }
    }

    /// Returns the master, or the reachable leader with the highest term and that term.
    pub(super) async fn leader(&self) -> Option<(Node, Option<u64>)> {
        if !self.cluster.is_group() {
            return Some((self.cluster.brokers[0].clone(), None));
        }
        let mut leaders = Vec::new();
        for node in &self.cluster.brokers {
            let client = self.application.client.clone();
            let address = format!("{}:{BROKER_PORT}", node.ip());
            let query = async move { FullStatus::read(&client.copies(&address).await.ok()?).ok() };
            let status: Option<FullStatus> = self.run(Box::pin(query)).await.flatten();
            if let Some(status) = status.filter(|status| status.leads) {
                leaders.push((node.clone(), Some(status.epoch)));
            }
        }
        leaders.into_iter().max_by_key(|(_, term)| *term)
    }

    /// Waits for one interval, and runs the check.
    async fn sample(&mut self) -> Step<Sample> {
        let cluster = self.cluster;
        cluster.control.sleep(CHECK_INTERVAL).await;
        for (node, result) in cluster.restart_exited() {
            self.director.log(&node, &format!("has exited and is restarted: {result}"));
        }
        let started = cluster.control.elapsed();
        let client = self.application.client.clone();
        let check = async move {
            let result = client.admin().check_cluster().await;
            result.map(|report| report.findings).map_err(|error| error.to_string())
        };
        let findings = self.run(Box::pin(check)).await.ok_or("the check did not complete")?;
        let sample = Sample { started, progress: self.application.progress(), findings };
        self.director.health_checks += 1;
        let line = match &sample.findings {
            Ok(_) => format!("the check reports {:?}", sample.kinds()),
            Err(error) => format!("the check fails: {error}"),
        };
        if line != self.logged {
            self.director.log(&cluster.terminal, &line);
            self.logged = line;
        }
        Ok(sample)
    }

    /// Runs `command` on the application's node. Returns `None` if the command hangs.
    async fn run<T: Send + 'static>(&self, command: Boxed<'static, T>) -> Option<T> {
        let control = &self.cluster.control;
        match race(control.on(&self.cluster.terminal, command), control.sleep(COMMAND_MAX)).await {
            Either::Left(result) => result,
            Either::Right(()) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clean_check_misses_a_minute_without_sends_or_without_deliveries() {
        let sample = |sent_s, delivered_s| Sample {
            started: Duration::from_secs(100),
            progress: Progress {
                sent: Some(Duration::from_secs(sent_s)),
                delivered: Some(Duration::from_secs(delivered_s)),
            },
            findings: Ok(Vec::new()),
        };
        assert!(!sample(41, 41).misses_outage());
        assert!(sample(40, 99).misses_outage());
        assert!(sample(99, 40).misses_outage());
        let failed = Sample { findings: Err("no name server".to_owned()), ..sample(40, 40) };
        assert!(!failed.misses_outage());
    }
}
