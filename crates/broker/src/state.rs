//! What every request of one broker works on.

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

/// One broker, as its processors see it.
pub(crate) struct State {
    pub(crate) config: Arc<LiveConfig>,
    /// What operators changed of it while a broker ran. Held while a change is written.
    pub(crate) changed_settings: tokio::sync::Mutex<KvTable>,
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    /// Chooses the queue where a producer leaves it open.
    pub(crate) rng: Rng,
    pub(crate) store: Store,
    /// Who may use it; `None`: everybody.
    pub(crate) access: Option<Access>,
    /// Topics and groups.
    pub(crate) tables: Tables,
    /// How far groups have consumed.
    pub(crate) offsets: Mutex<Offsets>,
    /// The other members of this broker's name, if it may have any.
    pub(crate) ha: Option<Ha>,
    /// Of a slave: what was committed here and is not known to be in its master's table.
    pub(crate) committed_here: Mutex<CommittedHere>,
    /// What RocketMQ left for services that this broker does not have yet.
    pub(crate) carried: Carried,
    /// Who is connected.
    pub(crate) members: Members,
    /// Who consumes a queue in order.
    pub(crate) locks: Mutex<QueueLocks>,
    /// Sends at work on the ordinary path, and all batches.
    pub(crate) sends: Gate,
    /// Pulls at work or held.
    pub(crate) pulls: Gate,
    /// What clients dial and message ids carry; known once the broker listens.
    pub(crate) advertised: OnceLock<SocketAddr>,
    /// Connections to name servers; there once the broker listens.
    pub(crate) outbound: OnceLock<remoting::Client>,
    /// For each name server, the count of topic changes that it has heard of.
    pub(crate) registered: Vec<Watermark>,
    /// What groups have popped.
    pub(crate) pops: Pops,
    /// Which groups pop.
    pub(crate) request_modes: DurableTable<RequestModes>,
    /// What producers sent lately, where repetitions are stored once.
    pub(crate) duplicates: Option<Duplicates>,
    /// What consumers handed back lately.
    pub(crate) handed_back: HandedBack,
    /// Messages whose producers have not decided yet.
    pub(crate) transactions: Transactions,
    /// What passed through.
    pub(crate) statistics: Mutex<Statistics>,
    /// How long sends took.
    pub(crate) send_times: SendTimes,
    /// When it started, and where its log ended then.
    pub(crate) began: Began,
    /// Raised when the broker ends: what is held is answered, what waits for work stops.
    pub(crate) draining: Stop,
}

/// The start of a broker.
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
