//! Samples a replica's health, and decides whether another member should lead.
//!
//! A follower declines the leadership sooner than a leader gives it up. A problem that all members
//! share therefore causes no transfer.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::sync::{Mutex, race};
use runtime::{Monotonic, Net};
use store::FlushMode;

use crate::log::Replica;
use crate::services::cluster::registration::Registrar;
use crate::services::health::disk::{Progress, Speed};
use crate::services::health::{client_port, reserve};
use crate::services::retention::lacks_space_to_lead;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The number of samples without a registration after which a name server is unreachable.
pub(super) const UNREGISTERED_SAMPLES: u32 = 10;

/// The time for which a member declines the leadership after clients could not reach it.
const BLOCKED_TIME: Duration = Duration::from_secs(600);

/// The time for which the leadership does not return to a preferred member that led with a slow disk.
const SLOW_LEADER_TIME: Duration = Duration::from_secs(600);

/// The bytes per sample from which long fsyncs are normal with ASYNC_FLUSH.
const BULK_LEN: u64 = 4 << 20;

/// The samples of one open store, across its roles.
#[derive(Default)]
pub(crate) struct Health(pub(super) Mutex<Samples>);

#[derive(Default)]
pub(super) struct Samples {
    stored: Progress,
    dispatched: Progress,
    flushed: u64,
    pub(super) speed: Speed,
    /// The number of consecutive samples without a registration, by name server.
    pub(super) unregistered: BTreeMap<String, u32>,
    /// Rises while no name server is reachable, and falls afterwards, so that the leader can register first.
    isolation: u32,
    blocked_at: Option<Monotonic>,
}

impl Health {
    /// Returns the cause if the replica's disk has stopped making progress.
    pub(crate) fn stall(&self, replica: &Replica) -> Option<&'static str> {
        let samples = self.0.lock();
        if replica.store.is_fsync_stalled() {
            Some("an fsync of the CommitLog does not complete")
        } else if samples.stored.is_stalled() {
            Some("the stored offset of the CommitLog does not advance")
        } else {
            samples.dispatched.is_stalled().then_some("stored messages do not reach their queues")
        }
    }

    /// Runs until the role ends.
    pub(crate) async fn keep_watching(&self, registrar: &Registrar, net: &Net) {
        let group = registrar.ha.as_ref().filter(|ha| ha.election().is_some());
        registrar.machine.retention_inputs.lock().blocked_leader = None;
        registrar.machine.blocked_followers.lock().clear();
        if let Some(election) = group.and_then(ha::Ha::election) {
            election.set_preferred_blocked(suspends_preference(registrar, election));
        }
        // An operator may have chosen this member after a repair, and the probes begin again.
        self.0.lock().blocked_at.take_if(|_| registrar.is_leader());
        let sampling = async {
            let mut logged = None;
            while registrar.sleep(SAMPLE_INTERVAL).await {
                self.sample(registrar);
                let Some(ha) = group else { continue };
                if let Some(election) = ha.election().filter(|_| !registrar.is_leader()) {
                    election.set_preferred_blocked(suspends_preference(registrar, election));
                }
                let lacks_tier = registrar.missing_tier_url().is_some();
                ha.set_prefers_to_follow(lacks_tier || lacks_space_to_lead(registrar));
                let cause = self.impairment(registrar);
                ha.set_impaired(cause.is_some());
                if std::mem::replace(&mut logged, cause) != cause
                    && cause.is_some()
                    && registrar.is_leader()
                {
                    tracing::warn!(cause, "this leader hands over if another member is healthier");
                }
            }
        };
        let Some(ha) = group else { return sampling.await };
        ha.set_impaired(self.impairment(registrar).is_some());
        let probing = async {
            if !registrar.is_leader() {
                return client_port::keep_probing_leader(registrar, ha, net).await;
            }
            let on_blocked = || self.0.lock().blocked_at = Some(registrar.clock.monotonic());
            client_port::keep_probing_followers(registrar, ha, net, on_blocked).await;
        };
        race(sampling, race(probing, reserve::maintain(registrar))).await;
    }

    fn sample(&self, registrar: &Registrar) {
        let store = &registrar.store;
        // A full disk and a corrupt log have their own findings.
        let must_advance = store.disk_full().is_none() && store.log_defect().is_none();
        let held = store.held().reached();
        let dispatched = store.dispatched().reached();
        let is_appending = held < store.appended().reached() || store.append_held_ms() > 0;
        let mut samples = self.0.lock();
        samples.stored.sample(held, must_advance && is_appending);
        samples
            .dispatched
            .sample(dispatched, must_advance && dispatched < store.visible().reached());
        let fsyncs = &store.timings().flush;
        samples.speed.sample(fsyncs.counts().iter().sum(), fsyncs.sum());
        let flushed = store.flushed().reached();
        let len = flushed.saturating_sub(std::mem::replace(&mut samples.flushed, flushed));
        if len > BULK_LEN && registrar.config().store.flush != FlushMode::Sync {
            samples.speed.forget();
        }
        if registrar.is_leader()
            && samples.speed.slow_mean().is_some()
            && let Some(election) = registrar.ha.as_ref().and_then(ha::Ha::election)
        {
            election.record_slow_leadership(registrar.clock.monotonic());
        }
        let earlier = std::mem::take(&mut samples.unregistered);
        for server in registrar.servers.current() {
            let is_missing = registrar.must_register() && !server.is_responsive();
            let count = if is_missing {
                earlier.get(&server.address).map_or(1, |count| count + 1)
            } else {
                0
            };
            samples.unregistered.insert(server.address.clone(), count);
        }
        samples.isolation = match samples.unregistered.values().min() {
            Some(count @ 2..) => UNREGISTERED_SAMPLES.min(*count),
            _ => samples.isolation.saturating_sub(1),
        };
    }

    /// Returns the problem because of which another member would serve the clients better.
    fn impairment(&self, replica: &Replica) -> Option<&'static str> {
        let samples = self.0.lock();
        let now = replica.clock.monotonic();
        let leads = replica.is_leader();
        let is_slow =
            if leads { samples.speed.slow_mean().is_some() } else { !samples.speed.is_fast() };
        let is_unregistered =
            if leads { samples.isolation >= UNREGISTERED_SAMPLES } else { samples.isolation > 0 };
        let is_blocked = samples.blocked_at.is_some_and(|at| now.since(at) < BLOCKED_TIME);
        let problems = [
            (is_slow || samples.dispatched.is_stalled(), "its disk is slow"),
            (is_unregistered, "it reaches no name server"),
            (is_blocked, "no follower can connect to its client port"),
        ];
        problems.into_iter().find_map(|(is_present, cause)| is_present.then_some(cause))
    }
}

/// Returns true if this follower is the preferred member, and has recently led with a slow disk. That
/// disk can look fast without a leader's load.
fn suspends_preference(replica: &Replica, election: &ha::Election) -> bool {
    let now = replica.clock.monotonic();
    let was_slow = election.led_slowly_at().is_some_and(|at| now.since(at) < SLOW_LEADER_TIME);
    let is_preferred =
        replica.config().peers.as_ref().is_some_and(|peers| peers.preferred == Some(peers.own));
    was_slow && is_preferred && !replica.is_leader()
}
