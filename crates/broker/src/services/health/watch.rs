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

/// The samples of one open store, across its roles.
#[derive(Default)]
pub(crate) struct Health(pub(super) Mutex<Samples>);

#[derive(Default)]
pub(super) struct Samples {
    stored: Progress,
    dispatched: Progress,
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
        let sampling = async {
            while registrar.sleep(SAMPLE_INTERVAL).await {
                self.sample(registrar);
                if let Some(ha) = group {
                    let lacks_tier = registrar.missing_tier_url().is_some();
                    ha.set_prefers_to_follow(
                        lacks_tier || lacks_space_to_lead(registrar) || self.is_unfit(registrar),
                    );
                }
            }
        };
        let Some(ha) = group else { return sampling.await };
        let probing = async {
            while registrar.is_leader() {
                client_port::wait_until_blocked(registrar, ha, net).await;
                tracing::error!(
                    "no follower can connect to this leader's client port; transferring the leadership"
                );
                self.0.lock().blocked_at = Some(registrar.clock.monotonic());
            }
            client_port::keep_probing(registrar, ha, net).await;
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
        // With ASYNC_FLUSH, no request waits for an fsync, and a busy broker has long ones.
        if registrar.config().store.flush == FlushMode::Sync {
            let fsyncs = &store.timings().flush;
            samples.speed.sample(fsyncs.counts().iter().sum(), fsyncs.sum());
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

    /// Returns true if clients would be served better by a member without this member's problems.
    fn is_unfit(&self, replica: &Replica) -> bool {
        let samples = self.0.lock();
        let now = replica.clock.monotonic();
        if samples.dispatched.is_stalled()
            || samples.blocked_at.is_some_and(|at| now.since(at) < BLOCKED_TIME)
        {
            return true;
        }
        if !replica.is_leader() {
            return !samples.speed.is_fast() || samples.isolation > 0;
        }
        let is_slow = samples.speed.slow_mean().is_some();
        let is_unregistered = samples.isolation >= UNREGISTERED_SAMPLES;
        is_slow || is_unregistered
    }
}
