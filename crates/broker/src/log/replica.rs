//! The handles that every service of one replication role owns.

use std::net::SocketAddr;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use ha::Ha;
use protocol::body::DecommissionState;
use runtime::sync::{Either, Mutex, Stop, race};
use runtime::{Clock, Disk, Rng};
use state::State;
use store::{FlushMode, Store};

use crate::base::counters::activity::Activity;
use crate::base::counters::send_times::SendTimes;
use crate::base::counters::statistics::Statistics;
use crate::base::pause::Pause;
use crate::base::{BrokerConfig, Role};
use crate::log::machine::Machine;
use crate::log::tier::Tier;

/// The role that the configuration, a promotion or an election has given this broker.
#[derive(Clone)]
pub(crate) struct ResolvedRole {
    pub(crate) kind: Role,
    /// The broker ID in routes.
    pub(crate) id: i64,
    /// The replication address of the leader of a pair, if it is known.
    pub(crate) leader_address: Option<String>,
    /// The number of replicas that must have a record before a synchronous leader acknowledges it.
    pub(crate) quorum: usize,
    /// The id of the log, if this broker leads.
    pub(crate) log_id: Option<String>,
}

/// This replica in one role. Clones refer to the same store, state and counters.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) name: String,
    pub(crate) cluster: String,
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    /// Chooses a queue when the request does not specify one.
    pub(crate) rng: Rng,
    pub(crate) machine: Arc<Machine>,
    pub(crate) statistics: Arc<Mutex<Statistics>>,
    pub(crate) send_times: Arc<SendTimes>,
    pub(crate) activity: Arc<Mutex<Activity>>,
    /// The address in routes and message IDs. It is set by the time the broker has started.
    pub(crate) advertised: Arc<OnceLock<SocketAddr>>,
    /// The client for name servers and other brokers. It is set once the broker listens.
    pub(crate) outbound: Arc<OnceLock<remoting::Client>>,
    /// Signalled when the broker shuts down or restarts.
    pub(crate) stopping: Stop,
    /// Signalled when the drain that precedes a shutdown begins.
    pub(crate) leaving: Stop,
    /// The bucket, or `None` if `tierUrl` is not set.
    pub(crate) tier: Option<Arc<Tier>>,

    // A role change replaces the following fields.
    pub(crate) role: ResolvedRole,
    pub(crate) config: Arc<ArcSwap<BrokerConfig>>,
    /// This role's handle to the store, which rejects appends once the role has ended.
    pub(crate) store: Store,
    /// The replication service, or `None` if replication is disabled.
    pub(crate) ha: Option<Ha>,
    /// The end of the log when this role began.
    pub(crate) role_start: u64,
    /// Signalled when the role ends, so that held requests respond and background tasks stop.
    pub(crate) draining: Stop,
    pub(crate) pause: Pause,
}

impl Replica {
    /// Returns the current configuration. Later updates do not affect the result.
    pub(crate) fn config(&self) -> Guard<Arc<BrokerConfig>> {
        self.config.load()
    }

    /// Returns the committed state.
    pub(crate) fn state(&self) -> Guard<Arc<State>> {
        self.machine.state()
    }

    pub(crate) fn decommission_state(&self) -> DecommissionState {
        self.state().overrides.decommission_state()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.role.kind != Role::Slave
    }

    /// Returns true if routes list this broker's followers under write names.
    pub(crate) fn has_write_names(&self) -> bool {
        self.config().peers.as_ref().is_some_and(|peers| peers.write_names)
    }

    /// Returns true while `waitForJoin` keeps the cluster's system topics out of the routes.
    pub(crate) fn waits_for_join(&self) -> bool {
        self.config().wait_for_join && self.state().topics.get(&self.cluster).is_none()
    }

    /// Returns false on a leader that has not applied all records of earlier leaders yet.
    pub(crate) fn is_ready(&self) -> bool {
        self.machine.applied.reached() >= self.role_start || !self.is_leader()
    }

    /// Returns true if the store has performed a topic deletion that the state lacks, or has not rebuilt
    /// its queues after reverting one. The start of a queue may then be too high.
    pub(crate) fn hides_undeleted_messages(&self) -> bool {
        let state = self.state();
        let mut deleted = self.store.deleted_queues().into_iter();
        self.machine.must_reopen.is_stopped()
            || deleted.any(|(topic, starts)| {
                starts.into_iter().any(|(id, start)| start > state.topics.queue_start(&topic, id))
            })
    }

    /// Returns the reason if this broker is an elected leader that has lost its quorum.
    pub(crate) fn lacks_majority(&self) -> Option<String> {
        self.ha.as_ref()?.lacks_majority()
    }

    /// Returns how long a request waits for its flush and for replication.
    pub(crate) fn ack_timeout(&self) -> Duration {
        let config = self.config();
        let (flush, replication) = (config.sync_flush_timeout_ms, config.slave_timeout_ms);
        Duration::from_millis(match (self.role.kind, config.store.flush) {
            (Role::SyncMaster, FlushMode::Async) => replication,
            (Role::SyncMaster, FlushMode::Sync) => flush.max(replication),
            _ => flush,
        })
    }

    /// Returns the store host for messages that arrive on a connection to `local`.
    pub(crate) fn store_host(&self, local: SocketAddr) -> SocketAddr {
        self.advertised.get().copied().unwrap_or(local)
    }

    /// Sleeps for `interval`. Returns false if the role ends first.
    pub(crate) async fn sleep(&self, interval: Duration) -> bool {
        race(self.draining.stopped(), self.clock.sleep(interval)).await == Either::Right(())
    }

    /// Locks the statistics after counting the messages stored since the last sample.
    pub(crate) fn statistics_now(&self) -> MutexGuard<'_, Statistics> {
        let queues = self.store.queues();
        let ends = queues.iter().map(|queue| (queue.topic(), queue.known_end().0));
        let mut statistics = self.statistics.lock();
        statistics.count_stored(ends, self.clock.monotonic());
        let appended = queues.iter().map(|queue| (queue.topic(), queue.appended_bytes()));
        statistics.count_bytes(appended.filter(|(_, bytes)| *bytes > 0));
        statistics.count_dead_letters(self.is_leader());
        statistics
    }
}

/// Gives a service direct access to the [`Replica`] that it owns through `field`.
macro_rules! deref_to_replica {
    ($service:ident.$field:ident) => {
        impl std::ops::Deref for $service {
            type Target = $crate::log::Replica;

            fn deref(&self) -> &Self::Target {
                &self.$field
            }
        }
    };
}
pub(crate) use deref_to_replica;
