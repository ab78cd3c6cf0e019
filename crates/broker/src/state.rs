//! The state that all requests of one broker share, and the per-feature views of it that handlers
//! receive.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::{Arc, MutexGuard, OnceLock};

use ha::Ha;
use protocol::body::KvTable;
use runtime::sync::{Mutex, Stop, Watermark, race};
use runtime::{Clock, Disk, Monotonic, Rng};
use store::Store;

use crate::clients::heartbeat::ClientContext;
use crate::clients::registry::ClientRegistry;
use crate::cluster::name_servers::NameServers;
use crate::cluster::registration::RegistrationContext;
use crate::config::dynamic::DynamicConfig;
use crate::config::update::ConfigContext;
use crate::consume::assignment::AssignmentContext;
use crate::consume::commit::Committer;
use crate::consume::context::OffsetContext;
use crate::consume::new_groups::NewGroups;
use crate::consume::pull_message::PullContext;
use crate::consume::queue_locks::QueueLocks;
use crate::limiter::Limiter;
use crate::metadata::tables::Tables;
use crate::metrics::activity::Activity;
use crate::metrics::send_times::SendTimes;
use crate::metrics::statistics::Statistics;
use crate::pop::context::PopContext;
use crate::pop::table::PopTable;
use crate::replicated::applier::{Applier, Cursor};
use crate::replicated::log::StateLog;
use crate::replicated::machine::Machine;
use crate::replicated::reconcile::Reconciler;
use crate::replicated::snapshot::{Saved, Snapshots};
use crate::retry::recent::RecentSendBacks;
use crate::retry::send_back::RetryContext;
use crate::security::access::Access;
use crate::security::accounts::AccountContext;
use crate::security::audit::Audit;
use crate::send::context::SendContext;
use crate::send::deduplication::Deduplicator;
use crate::send::writer::Writer;
use crate::transactions::context::TransactionContext;
use crate::transactions::state::Transactions;

/// The state that lasts for as long as the store is open, across role changes.
pub(crate) struct Shared {
    pub(crate) clock: Clock,
    pub(crate) disk: Disk,
    /// Chooses a queue when the request does not specify one.
    pub(crate) rng: Rng,
    /// The committed topics, groups, offsets and locks.
    pub(crate) machine: Arc<Machine>,
    /// The progress in applying state records.
    pub(crate) cursor: tokio::sync::Mutex<Cursor>,
    /// The snapshot on disk.
    pub(crate) saved: tokio::sync::Mutex<Saved>,
    /// True if the store had no topic file. The first role resets it.
    pub(crate) is_new: Mutex<bool>,
    /// Closed with the reason if a state record cannot be applied.
    pub(crate) failure: Watermark,
    /// The access control state, or `None` if access control is disabled.
    pub(crate) access: Option<Access>,
    /// The log and counters of denied requests and administrative changes.
    pub(crate) audit: Audit,
    /// The connected producers and consumers.
    pub(crate) clients: ClientRegistry,
    /// The groups that have recently started to consume a topic.
    pub(crate) new_groups: NewGroups,
    /// Limits in-flight batches, forwarded sends and sends on the ordinary path.
    pub(crate) send_limiter: Limiter,
    /// Limits in-flight pulls and pops.
    pub(crate) pull_limiter: Limiter,
    /// The address in routes and message IDs. It is set by the time the broker has started.
    pub(crate) advertised: OnceLock<SocketAddr>,
    /// The client for requests to name servers and other brokers. It is set once the broker
    /// listens.
    pub(crate) outbound: OnceLock<remoting::Client>,
    /// The gRPC endpoint. It is set once the endpoint listens.
    pub(crate) grpc: OnceLock<GrpcStatus>,
    /// The message counters.
    pub(crate) statistics: Mutex<Statistics>,
    /// The send latency histograms.
    pub(crate) send_times: SendTimes,
    /// The request, message size and transaction metrics.
    pub(crate) activity: Mutex<Activity>,
    /// The time and the log end at startup.
    pub(crate) startup: Startup,
    /// Signalled when the broker shuts down or restarts.
    pub(crate) stopping: Stop,
}

/// The facts about the gRPC endpoint that logs and metrics report.
pub(crate) struct GrpcStatus {
    pub(crate) port: u16,
    /// Returns the number of open connections.
    pub(crate) connections: Box<dyn Fn() -> usize + Send + Sync>,
}

/// The state of one replication role. It dereferences to the state that all roles share.
pub(crate) struct State {
    pub(crate) shared: Arc<Shared>,
    /// The state of the next role.
    pub(crate) successor: OnceLock<Arc<State>>,
    /// Signalled once `successor` is set.
    pub(crate) replaced: Stop,
    pub(crate) config: Arc<DynamicConfig>,
    /// The settings that operators changed at runtime. The lock is held while a change is written.
    pub(crate) changed_settings: tokio::sync::Mutex<KvTable>,
    /// This role's handle to the store, which rejects appends once the role has ended.
    pub(crate) store: Store,
    /// The writer of state records.
    pub(crate) log: Arc<StateLog>,
    /// The topics and subscription groups.
    pub(crate) tables: Tables,
    /// The replication service, or `None` if replication is disabled.
    pub(crate) ha: Option<Ha>,
    /// The queue locks of ordered consumers.
    pub(crate) queue_locks: Mutex<QueueLocks>,
    /// The current name servers, and the state of the registration with each.
    pub(crate) registered: NameServers,
    /// The leases on popped messages.
    pub(crate) pops: PopTable,
    /// The index of recent sends, if deduplication is enabled.
    pub(crate) deduplicator: Option<Deduplicator>,
    /// The recent send-backs, for deduplication.
    pub(crate) recent_send_backs: RecentSendBacks,
    /// The pending transactions.
    pub(crate) transactions: Transactions,
    /// Signalled when the role ends, so that held requests respond and background tasks stop.
    pub(crate) draining: Stop,
}

impl Deref for State {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

impl Shared {
    /// Returns the view for applying records and writing snapshots in one role.
    pub(crate) fn snapshots<'a>(
        &'a self,
        store: &'a Store,
        config: &'a DynamicConfig,
    ) -> Snapshots<'a> {
        let Self { clock, machine, cursor, statistics, disk, saved, .. } = self;
        let applier = Applier { config, clock, store, machine, cursor, statistics };
        Snapshots { applier, disk, saved }
    }
}

/// The time and the log end offset at startup.
#[derive(Clone, Copy)]
pub(crate) struct Startup {
    pub(crate) wall_ms: u64,
    pub(crate) at: Monotonic,
    pub(crate) log_end: u64,
}

impl State {
    /// Returns the state of the latest role.
    pub(crate) fn latest(self: &Arc<Self>) -> &Arc<Self> {
        let mut state = self;
        while let Some(successor) = state.successor.get() {
            state = successor;
        }
        state
    }

    /// Returns the state of the latest role, after waiting for a role change that is in progress.
    pub(crate) async fn current(self: &Arc<Self>) -> Arc<Self> {
        let mut state = self.latest();
        while state.draining.is_stopped() && !state.stopping.is_stopped() {
            race(state.replaced.stopped(), state.stopping.stopped()).await;
            state = state.latest();
        }
        state.clone()
    }

    /// Locks the statistics after counting the messages stored since the last sample.
    pub(crate) fn statistics_now(&self) -> MutexGuard<'_, Statistics> {
        let queues = self.store.queues();
        let ends = queues.iter().map(|queue| (queue.topic(), queue.known_end().0));
        let mut statistics = self.statistics.lock();
        statistics.count_stored(ends, self.clock.monotonic());
        statistics
    }

    /// Returns the reason if this broker is an elected leader that has lost its quorum.
    pub(crate) fn lacks_majority(&self) -> Option<String> {
        self.ha.as_ref()?.lacks_majority()
    }
}

/// The per-feature views. Each borrows only the fields that its feature uses.
impl State {
    pub(crate) fn writer(&self) -> Writer<'_> {
        Writer {
            config: &self.config,
            clock: &self.clock,
            store: &self.store,
            ha: self.ha.as_ref(),
            deduplicator: self.deduplicator.as_ref(),
            send_times: &self.send_times,
            activity: &self.activity,
        }
    }

    pub(crate) fn send_context(&self) -> SendContext<'_> {
        SendContext {
            config: &self.config,
            clock: &self.clock,
            rng: &self.rng,
            store: &self.store,
            tables: &self.tables,
            clients: &self.clients,
            send_limiter: &self.send_limiter,
            advertised: &self.advertised,
            draining: &self.draining,
            writer: self.writer(),
            transaction_context: self.transaction_context(),
        }
    }

    pub(crate) fn transaction_context(&self) -> TransactionContext<'_> {
        TransactionContext {
            config: &self.config,
            clock: &self.clock,
            store: &self.store,
            tables: &self.tables,
            clients: &self.clients,
            access: self.access.as_ref(),
            offsets: &self.machine.offsets,
            transactions: &self.transactions,
            draining: &self.draining,
            writer: self.writer(),
        }
    }

    pub(crate) fn pull_context(&self) -> PullContext<'_> {
        PullContext {
            config: &self.config,
            clock: &self.clock,
            store: &self.store,
            tables: &self.tables,
            clients: &self.clients,
            offsets: &self.machine.offsets,
            statistics: &self.statistics,
            ha: self.ha.as_ref(),
            pull_limiter: &self.pull_limiter,
            draining: &self.draining,
        }
    }

    pub(crate) fn offset_context(&self) -> OffsetContext<'_> {
        OffsetContext {
            config: &self.config,
            clock: &self.clock,
            store: &self.store,
            tables: &self.tables,
            clients: &self.clients,
            offsets: &self.machine.offsets,
            new_groups: &self.new_groups,
            statistics: &self.statistics,
            advertised: &self.advertised,
            draining: &self.draining,
        }
    }

    pub(crate) fn committer(&self) -> Committer<'_> {
        Committer { config: &self.config, clock: &self.clock, ha: self.ha.as_ref(), log: &self.log }
    }

    pub(crate) fn snapshots(&self) -> Snapshots<'_> {
        self.shared.snapshots(&self.store, &self.config)
    }

    pub(crate) fn assignment_context(&self) -> AssignmentContext<'_> {
        AssignmentContext {
            config: &self.config,
            tables: &self.tables,
            clients: &self.clients,
            outbound: &self.outbound,
        }
    }

    pub(crate) fn pop_context(&self) -> PopContext<'_> {
        PopContext {
            config: &self.config,
            clock: &self.clock,
            rng: &self.rng,
            store: &self.store,
            tables: &self.tables,
            clients: &self.clients,
            log: &self.log,
            offsets: &self.machine.offsets,
            new_groups: &self.new_groups,
            statistics: &self.statistics,
            pops: &self.pops,
            pull_limiter: &self.pull_limiter,
            draining: &self.draining,
            writer: self.writer(),
        }
    }

    pub(crate) fn retry_context(&self) -> RetryContext<'_> {
        RetryContext {
            config: &self.config,
            clock: &self.clock,
            rng: &self.rng,
            store: &self.store,
            tables: &self.tables,
            statistics: &self.statistics,
            clients: &self.clients,
            pops: &self.pops,
            recent_send_backs: &self.recent_send_backs,
            draining: &self.draining,
            writer: self.writer(),
        }
    }

    pub(crate) fn client_context(&self) -> ClientContext<'_> {
        ClientContext {
            config: &self.config,
            clock: &self.clock,
            tables: &self.tables,
            clients: &self.clients,
            transactions: &self.transactions,
        }
    }

    pub(crate) fn config_context(&self) -> ConfigContext<'_> {
        ConfigContext {
            config: &self.config,
            disk: &self.disk,
            store: &self.store,
            tables: &self.tables,
            name_servers: &self.registered,
            changed_settings: &self.changed_settings,
            draining: &self.draining,
        }
    }

    pub(crate) fn account_context(&self) -> AccountContext<'_> {
        AccountContext {
            config: &self.config,
            disk: &self.disk,
            access: self.access.as_ref(),
            advertised: &self.advertised,
        }
    }

    pub(crate) fn reconciler(&self) -> Reconciler<'_> {
        Reconciler {
            clock: &self.clock,
            machine: &self.machine,
            settings: self.config_context(),
            accounts: self.account_context(),
        }
    }

    pub(crate) fn registration_context(&self) -> RegistrationContext<'_> {
        RegistrationContext {
            config: &self.config,
            clock: &self.clock,
            tables: &self.tables,
            ha: self.ha.as_ref(),
            registered: &self.registered,
            advertised: &self.advertised,
            draining: &self.draining,
        }
    }
}
