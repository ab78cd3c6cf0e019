//! Selects the replica that serves a port, and probes whether it accepts the gateway.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use protocol::leader::{STATUS_TIMEOUT, break_tie, status_request};
use protocol::route::{FORWARDS_TO_FIELD, MASTER_ID};
use protocol::{RemotingCommand, RequestCode};
use runtime::Monotonic;
use runtime::sync::race;

use crate::dial::{CONNECT_TIMEOUT, QueryError};
use crate::port::{Health, Port, rejection};
use crate::shared::Shared;

/// The interval between two selections while the name servers' lists are unchanged.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between two probes of a working leader. A partition causes no connection error.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The time without a master after which a slave is used. An election usually ends sooner, so its
/// clients switch only once.
const SLAVE_DELAY: Duration = Duration::from_secs(3);
/// The time for which a follower stays in use after the leader has rejected the gateway. A leader at
/// its connection limit accepts a probe as soon as the sessions have left.
const RETURN_DELAY: Duration = Duration::from_secs(30);

struct Selector<'a> {
    shared: &'a Shared,
    port: &'a Port,
    /// The registered masters, in the order in which they appeared.
    masters: Vec<String>,
    masterless_since: Option<Monotonic>,
    /// The port's number of failures before the last probe.
    probed_failures: u64,
    probed_at: Monotonic,
    /// The replica that should serve the port. It differs from the target during a fallback.
    selected: Option<String>,
    /// The result of the last probe of `selected`.
    health: Option<Health>,
    /// The last time at which `selected` rejected the gateway, unless it may have restarted since.
    rejected_at: Option<Monotonic>,
}

/// Keeps the target of the port at `index` current. This function never returns.
pub(crate) async fn follow(shared: &Shared, index: usize) {
    let port = &shared.ports[index];
    let mut selector = Selector {
        shared,
        port,
        masters: Vec::new(),
        masterless_since: None,
        probed_failures: 0,
        probed_at: Monotonic::default(),
        selected: None,
        health: None,
        rejected_at: None,
    };
    let changes = &shared.directory.changes;
    loop {
        let changed = changes.wait(changes.reached() + 1);
        let review = async {
            if let Some(name) = shared.broker_name(index) {
                selector.select(name).await;
                selector.check(name).await;
            }
            shared.clock.sleep(REVIEW_INTERVAL).await;
        };
        race(changed, review).await;
    }
}

impl Selector<'_> {
    async fn select(&mut self, name: &str) {
        let replicas = self.shared.directory.replicas(name);
        self.masters.retain(|address| replicas.contains(&(MASTER_ID, address.clone())));
        let mut slaves = Vec::new();
        for (id, address) in replicas {
            if id != MASTER_ID {
                slaves.push(address);
            } else if !self.masters.contains(&address) {
                self.masters.push(address);
            }
        }
        if !self.masters.is_empty() {
            self.masterless_since = None;
        }
        let selected = if self.masters.is_empty() {
            self.rejected_at = None;
            self.next_slave(&slaves)
        } else {
            self.find_leader(name).await
        };
        if selected != self.selected
            && let Some(address) = selected
        {
            self.set_target(name, &address, false);
            self.selected = Some(address);
            self.health = None;
            self.rejected_at = None;
        }
    }

    fn set_target(&self, name: &str, address: &str, is_fallback: bool) {
        let was_fallback = self.port.is_fallback.swap(is_fallback, Relaxed);
        if was_fallback == is_fallback && self.port.target().as_deref() == Some(address) {
            return;
        }
        tracing::info!(broker = name, address, is_fallback, "selected a replica");
        runtime::sometimes!("gateway: a follower replaced an unreachable leader", is_fallback);
        *self.port.target.lock() = Some(address.to_owned());
        *self.port.health.lock() = None;
        self.port.selections.fetch_add(1, Relaxed);
        self.port.changes.raise_to(self.port.changes.reached() + 1);
    }

    /// Returns the leader, or `None` if the current target should stay selected.
    async fn find_leader(&self, name: &str) -> Option<String> {
        let mut candidates = self.shared.directory.leaders(name);
        if let [only] = &candidates[..] {
            // While the target's name servers are down, only a deposed leader may be listed.
            let keeps_target = only.is_overdue()
                && self.port.health() == Some(Health::Reachable)
                && self.port.target().is_some_and(|target| !self.masters.contains(&target));
            return (!keeps_target).then(|| only.address.clone());
        }
        // Among equal candidates, the last to appear is probably the successor.
        candidates.sort_by_key(|candidate| {
            self.masters.iter().rev().position(|master| *master == candidate.address)
        });
        let mut queries = Vec::new();
        for candidate in &candidates {
            queries.push(self.shared.dialer.query(
                &candidate.address,
                status_request(),
                STATUS_TIMEOUT,
            ));
        }
        let statuses = join_all(queries).await;
        Some(break_tie(&candidates, &statuses)?.address.clone())
    }

    /// Returns a slave if the current target has failed. A reachable target stays selected, because
    /// a restarted name server can list the slaves before their master.
    fn next_slave(&mut self, slaves: &[String]) -> Option<String> {
        let now = self.shared.clock.monotonic();
        let since = *self.masterless_since.get_or_insert(now);
        let Some(current) = self.port.target() else { return slaves.first().cloned() };
        if now.since(since) < SLAVE_DELAY || self.port.health()? == Health::Reachable {
            return None;
        }
        let next = slaves.iter().rposition(|slave| *slave == current).map_or(0, |index| index + 1);
        slaves.get(next).or(slaves.first()).cloned()
    }

    /// Probes the selected replica, and uses a follower from the second consecutive failure.
    async fn check(&mut self, name: &str) {
        let Some(selected) = self.selected.clone() else { return };
        let now = self.shared.clock.monotonic();
        let failures = self.port.failures.load(Relaxed);
        if self.health == Some(Health::Reachable)
            && failures == self.probed_failures
            && !self.masters.is_empty()
            && now.since(self.probed_at) < PROBE_INTERVAL
        {
            return;
        }
        let mut health = self.probe(&selected).await;
        let previous = self.health.replace(health);
        self.probed_failures = failures;
        self.probed_at = now;
        let keeps_failing =
            health != Health::Reachable && previous.is_some_and(|last| last != Health::Reachable);
        match health {
            Health::Rejecting => self.rejected_at = Some(now),
            Health::Unreachable => self.rejected_at = None,
            Health::Reachable | Health::Closed => {}
        }
        let delays_return = self.port.is_fallback.load(Relaxed)
            && self.rejected_at.is_some_and(|at| now.since(at) < RETURN_DELAY);
        let needs_follower = keeps_failing || delays_return;
        if needs_follower && let Some(follower) = self.find_follower(name, &selected).await {
            self.set_target(name, &follower, true);
            health = Health::Reachable;
        } else {
            self.set_target(name, &selected, false);
        }
        *self.port.health.lock() = Some(health);
        if health == Health::Reachable && !self.shared.directory.reachable().is_empty() {
            *self.port.served_at.lock() = Some(self.shared.clock.monotonic());
        }
    }

    /// Returns a follower that is connected to `leader`, preferably the current target.
    async fn find_follower(&self, name: &str, leader: &str) -> Option<String> {
        let current = self.port.target().filter(|target| target != leader);
        if let Some(current) = current
            && self.forwards_to(&current, leader).await
        {
            return Some(current);
        }
        let mut queries = Vec::new();
        for (_, address) in self.shared.directory.replicas(name) {
            if address != leader {
                queries.push(Box::pin(async move {
                    let is_usable = self.forwards_to(&address, leader).await;
                    is_usable.then_some(address).ok_or(())
                }));
            }
        }
        if queries.is_empty() {
            return None;
        }
        Some(select_ok(queries).await.ok()?.0)
    }

    async fn forwards_to(&self, follower: &str, leader: &str) -> bool {
        let response = self.shared.dialer.query(follower, probe_request(), CONNECT_TIMEOUT).await;
        response.is_ok_and(|response| response.ext_fields.get(FORWARDS_TO_FIELD) == Some(leader))
    }

    async fn probe(&self, broker: &str) -> Health {
        let previous = self.health;
        match self.shared.dialer.query(broker, probe_request(), CONNECT_TIMEOUT).await {
            Ok(_) => Health::Reachable,
            Err(QueryError::Unreachable(error)) => {
                if previous != Some(Health::Unreachable) {
                    tracing::warn!("failed to reach the broker {broker}: {error}; retrying");
                }
                Health::Unreachable
            }
            Err(QueryError::Closed(error)) => match previous {
                Some(Health::Closed) => {
                    tracing::warn!(%error, "failed to relay requests: {}", rejection(broker));
                    Health::Rejecting
                }
                Some(Health::Rejecting) => Health::Rejecting,
                _ => Health::Closed,
            },
        }
    }
}

/// Returns the first request of an unauthenticated forwarding connection. Unlike other requests, it
/// causes no ACL denial. Any response suffices.
pub(crate) fn probe_request() -> RemotingCommand {
    let mut request = RemotingCommand::request_without_header(RequestCode::CLUSTER_AUTH_CHALLENGE);
    request.ext_fields.insert("forwarding", "1");
    request
}
