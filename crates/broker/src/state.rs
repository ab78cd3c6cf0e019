//! The state that all requests of one broker share, and the per-feature views of it that handlers
//! receive.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use ha::Ha;
use message::PhysicalOffset;
use protocol::ResponseCode;
use protocol::body::KvTable;
use runtime::sync::{Stop, Watermark};
use runtime::{Clock, Disk, Monotonic, Rng};
use store::{FlushMode, Store};

use crate::access::Access;
use crate::carried::Carried;
use crate::config::{BrokerConfig, Role};
use crate::duplicates::Duplicates;
use crate::durable_table::DurableTable;
use crate::gate::Gate;
use crate::handed_back::HandedBack;
use crate::live::LiveConfig;
use crate::members::Members;
use crate::offsets::{CommittedHere, Offsets};
use crate::pops::Pops;
use crate::queue_locks::QueueLocks;
use crate::refusal::Refusal;
use crate::request_modes::RequestModes;
use crate::send_times::SendTimes;
use crate::statistics::Statistics;
use crate::tables::Tables;
use crate::undecided::Transactions;

/// The shared state of one broker.
pub(crate) struct State {
    pub(crate) config: Arc<LiveConfig>,
    /// The settings that operators changed at runtime. The lock is held while a change is written.
    pub(crate) changed_settings: tokio::sync::Mutex<KvTable>,
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    /// Chooses a queue when the request does not specify one.
    pub(crate) rng: Rng,
    pub(crate) store: Store,
    /// The access control state, or `None` if access control is disabled.
    pub(crate) access: Option<Access>,
    /// The topics and subscription groups.
    pub(crate) tables: Tables,
    /// The committed consumer offsets.
    pub(crate) offsets: Mutex<Offsets>,
    /// The replication service, or `None` if replication is disabled.
    pub(crate) ha: Option<Ha>,
    /// On a slave, the local offset commits that the master may not have yet.
    pub(crate) committed_here: Mutex<CommittedHere>,
    /// The files that keep the store compatible with RocketMQ.
    pub(crate) carried: Carried,
    /// The connected producers and consumers.
    pub(crate) members: Members,
    /// The queue locks of ordered consumers.
    pub(crate) locks: Mutex<QueueLocks>,
    /// Limits in-flight batches, forwarded sends and sends on the ordinary path.
    pub(crate) sends: Gate,
    /// Limits in-flight pulls and pops.
    pub(crate) pulls: Gate,
    /// The address in routes and message IDs. It is set by the time the broker has started.
    pub(crate) advertised: OnceLock<SocketAddr>,
    /// The client for requests to name servers and other brokers. It is set once the broker
    /// listens.
    pub(crate) outbound: OnceLock<remoting::Client>,
    /// For each name server, the version of the topic table that is registered there.
    pub(crate) registered: Vec<Watermark>,
    /// The leases on popped messages.
    pub(crate) pops: Pops,
    /// The groups that pop rather than pull.
    pub(crate) request_modes: DurableTable<RequestModes>,
    /// The index of recent sends, if deduplication is enabled.
    pub(crate) duplicates: Option<Duplicates>,
    /// The recent send-backs, for deduplication.
    pub(crate) handed_back: HandedBack,
    /// The pending transactions.
    pub(crate) transactions: Transactions,
    /// The message counters.
    pub(crate) statistics: Mutex<Statistics>,
    /// The send latency histograms.
    pub(crate) send_times: SendTimes,
    /// The time and the log end at startup.
    pub(crate) began: Began,
    /// Signalled at shutdown, so that held requests respond and background tasks stop.
    pub(crate) draining: Stop,
}

/// The time and the log end offset at startup.
#[derive(Clone, Copy)]
pub(crate) struct Began {
    pub(crate) wall_ms: u64,
    pub(crate) at: Monotonic,
    pub(crate) log_end: u64,
}

impl State {
    /// What is counted.
    pub(crate) fn statistics(&self) -> MutexGuard<'_, Statistics> {
        self.statistics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The same, with everything counted that was stored until now.
    pub(crate) fn statistics_now(&self) -> MutexGuard<'_, Statistics> {
        let queues = self.store.queues();
        let ends = queues.iter().map(|queue| (queue.topic(), queue.known_end().0));
        let mut statistics = self.statistics();
        statistics.count_stored(ends, self.clock.monotonic());
        statistics
    }

    /// The committed offsets.
    pub(crate) fn offsets(&self) -> MutexGuard<'_, Offsets> {
        self.offsets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What was committed at this slave.
    pub(crate) fn committed_here(&self) -> MutexGuard<'_, CommittedHere> {
        self.committed_here.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a consumer's commit. A slave tells its master, which takes it only if it is further: were
    /// another one in force here, the two would differ until the next commit.
    pub(crate) fn commit(&self, topic: &str, group: &str, queue_id: i32, offset: i64) {
        if self.is_slave() {
            if self.offsets().get(topic, group, queue_id).is_some_and(|known| offset < known) {
                return;
            }
            self.committed_here().commit(topic, group, queue_id, offset);
        }
        self.offsets().commit(topic, group, queue_id, offset);
    }

    /// Whether another broker takes the messages.
    pub(crate) fn is_slave(&self) -> bool {
        self.config.role == Role::Slave
    }

    /// The answer to a send whose promise holds: a master without slaves says so.
    pub(crate) fn code_when_kept(&self, end: u64) -> ResponseCode {
        match &self.ha {
            Some(ha) if !ha.hold(end) => {
                runtime::sometimes!("broker: no slave was there for a send");
                ResponseCode::SLAVE_NOT_AVAILABLE
            }
            _ => ResponseCode::SUCCESS,
        }
    }

    /// Refuses to confirm a transaction's decision that stands, and that this copy alone holds. Who
    /// promotes a slave later lets its broker ask the producer again.
    pub(crate) fn check_copies(&self, end: u64) -> Result<(), Refusal> {
        match self.code_when_kept(end) {
            ResponseCode::SUCCESS => Ok(()),
            code => {
                let remark = "the transaction is decided, and this broker alone holds the decision: \
                              no slave is in sync";
                Err(Refusal::new(code, remark))
            }
        }
    }

    /// Why no message can be acknowledged at the moment, if so.
    pub(crate) fn lacks_majority(&self) -> Option<String> {
        self.ha.as_ref()?.lacks_majority()
    }

    /// The answer to a send whose promise does not hold in time.
    pub(crate) fn code_when_late(&self, end: u64) -> ResponseCode {
        if self.config.peers.is_some() {
            // Another member may go on without it, and clients take "stored, but" for a success.
            return ResponseCode::SYSTEM_ERROR;
        }
        match self.config.role == Role::SyncMaster && end <= self.store.held().reached() {
            true => ResponseCode::FLUSH_SLAVE_TIMEOUT,
            false => ResponseCode::FLUSH_DISK_TIMEOUT,
        }
    }

    /// The leases of queues.
    pub(crate) fn locks(&self) -> MutexGuard<'_, QueueLocks> {
        self.locks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The address that a message stored through a connection to `local` names as its host.
    pub(crate) fn store_host(&self, local: SocketAddr) -> SocketAddr {
        self.advertised.get().copied().unwrap_or(local)
    }

    /// How long a send waits for its flush and its slaves.
    pub(crate) fn sync_flush_timeout(&self) -> Duration {
        let BrokerConfig { sync_flush_timeout_ms: flush, slave_timeout_ms: slave, .. } =
            **self.config;
        Duration::from_millis(match (self.config.role, self.config.store.flush) {
            (Role::SyncMaster, FlushMode::Async) => slave,
            (Role::SyncMaster, FlushMode::Sync) => flush.max(slave),
            _ => flush,
        })
    }

    /// How far a record lies behind the end of the log, in bytes.
    pub(crate) fn bytes_behind(&self, offset: PhysicalOffset) -> u64 {
        self.store.appended().reached().saturating_sub(offset.0)
    }

    /// A connection is gone, and whoever was a member by it; those who stay are told.
    pub(crate) fn forget_members(&self, connection: u64) {
        for group in self.members.closed(connection) {
            self.notify_changed(&group);
        }
    }

    /// Tells the members of a group to rebalance, unless broker or group say otherwise.
    pub(crate) fn notify_changed(&self, group: &str) {
        let known = self.tables.groups().get(group);
        let wanted = known.is_none_or(|group| group.notify_consumer_ids_changed_enable);
        if wanted && self.config.notify_consumer_ids_changed {
            self.members.notify_changed(group);
        }
    }
}
