//! The services of one replication role, which the handlers call.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use acl::Denial;
use arc_swap::ArcSwap;
use protocol::RemotingCommand;
use runtime::sync::{Mutex, Stop, Watermark, race};
use runtime::{Monotonic, Tasks};

use crate::base::chaos::handle::Chaos;
use crate::base::counters::group_events::Hindrance;
use crate::base::counters::rejected;
use crate::base::{Limiter, Permit, Refusal};
use crate::commit::StateLog;
use crate::handlers::write_names::Originals;
use crate::log::applier::Cursor;
use crate::log::last_run::LastRun;
use crate::log::{Replica, deref_to_replica};
use crate::services::clients::registry::ClientRegistry;
use crate::services::cluster::forward::Upstream;
use crate::services::cluster::forward_auth::ForwardAuth;
use crate::services::cluster::registration::Registrar;
use crate::services::consume::Pulls;
use crate::services::consume::new_groups::NewGroups;
use crate::services::consume::queue_locks::QueueLocks;
use crate::services::decommission::Decommission;
use crate::services::diagnosis::service::Diagnoses;
use crate::services::foreign::dispatch::Dispatcher;
use crate::services::foreign::transfer::Transfers;
use crate::services::health::watch::Health;
use crate::services::metadata::Tables;
use crate::services::overrides::reconcile::{Reconciler, WrittenOverrides};
use crate::services::pop::service::Pops;
use crate::services::quotas::throttle::Throttle;
use crate::services::security::access::Access;
use crate::services::security::accounts;
use crate::services::security::audit::{Audit, consumer_groups};
use crate::services::send::ordinary::Sends;
use crate::services::send_back::SendBacks;
use crate::services::transactions::service::Transactions;
use crate::snapshot::{Saved, Snapshots};

/// The state that lasts for as long as the store is open, across role changes.
pub(crate) struct Shared {
    /// The handles of the latest role, from which the next role derives its own.
    pub(crate) latest: Arc<ArcSwap<Replica>>,
    /// The progress in applying state records.
    pub(crate) cursor: Arc<tokio::sync::Mutex<Cursor>>,
    /// The snapshot on disk.
    pub(crate) saved: Arc<tokio::sync::Mutex<Saved>>,
    pub(crate) written_overrides: Arc<tokio::sync::Mutex<WrittenOverrides>>,
    /// Serializes the requests that change accounts.
    pub(crate) account_edits: tokio::sync::Mutex<()>,
    /// True if the store had no topic file. The first role resets it.
    pub(crate) is_new: Mutex<bool>,
    /// Closed with the reason if a state record cannot be applied.
    pub(crate) failure: Watermark,
    /// The access control state, or `None` if access control is disabled.
    pub(crate) access: Option<Arc<Access>>,
    /// The log and counters of denied requests and administrative changes.
    pub(crate) audit: Audit,
    /// The connected producers and consumers.
    pub(crate) clients: Arc<ClientRegistry>,
    /// The groups that have recently started to consume a topic.
    pub(crate) new_groups: Arc<NewGroups>,
    /// Limits in-flight batches, forwarded sends and sends on the ordinary path.
    pub(crate) send_limiter: Limiter,
    /// Limits in-flight pulls and pops.
    pub(crate) pull_limiter: Limiter,
    pub(crate) forward_auth: ForwardAuth,
    /// The time of the last query for consumers from a gateway that uses a follower.
    pub(crate) gateway_fallback_at: Mutex<Option<Monotonic>>,
    /// The connections on which this broker forwards requests to its leader.
    pub(crate) forward_pool: remoting::Client,
    /// Runs the sends of envelopes that take the ordinary path.
    pub(crate) tasks: Tasks,
    /// The gRPC endpoint. It is set once the endpoint listens.
    pub(crate) grpc: OnceLock<GrpcStatus>,
    pub(crate) startup: Startup,
    pub(crate) health: Health,
    pub(crate) last_run: LastRun,
    /// The configuration's chaos plan, which each request reads without loading the configuration.
    pub(crate) chaos: Option<Chaos>,
}

/// The facts about the gRPC endpoint that logs and metrics report.
pub(crate) struct GrpcStatus {
    pub(crate) port: u16,
    /// Returns the number of open connections.
    pub(crate) connections: Box<dyn Fn() -> usize + Send + Sync>,
}

/// The time and the log end offset at startup.
#[derive(Clone, Copy)]
pub(crate) struct Startup {
    pub(crate) wall_ms: u64,
    pub(crate) at: Monotonic,
    pub(crate) log_end: u64,
}

/// The services that only one role has.
pub(crate) enum ActiveRole {
    Leader(Arc<Leader>),
    /// A follower forwards changes to its leader in a replica group, but not in a pair.
    Follower(Option<Arc<Upstream>>),
}

/// The services that append to the log.
pub(crate) struct Leader {
    pub(crate) log: Arc<StateLog>,
    pub(crate) sends: Arc<Sends>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) pops: Arc<Pops>,
    pub(crate) send_backs: Arc<SendBacks>,
    pub(crate) transfers: Transfers,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) queue_locks: Mutex<QueueLocks>,
    pub(crate) decommission: Decommission,
    pub(crate) originals: Originals,
}

deref_to_replica!(Leader.log);

/// All services of one replication role.
pub(crate) struct Context {
    pub(crate) shared: Arc<Shared>,
    pub(crate) active: ActiveRole,
    pub(crate) tables: Arc<Tables>,
    pub(crate) clients: Arc<ClientRegistry>,
    pub(crate) pulls: Pulls,
    pub(crate) diagnoses: Diagnoses,
    pub(crate) throttle: Arc<Throttle>,
    pub(crate) registrar: Arc<Registrar>,
    pub(crate) reconciler: Reconciler,
    pub(crate) snapshots: Snapshots,
    /// The context of the next role.
    pub(crate) successor: OnceLock<Arc<Context>>,
    /// Signalled once `successor` is set.
    pub(crate) replaced: Stop,
}

deref_to_replica!(Context.tables);

impl Context {
    pub(crate) fn as_leader(&self) -> Option<&Arc<Leader>> {
        if let ActiveRole::Leader(leader) = &self.active { Some(leader) } else { None }
    }

    /// Returns the path to the leader, if this broker is a follower in a replica group.
    pub(crate) fn upstream(&self) -> Option<&Arc<Upstream>> {
        if let ActiveRole::Follower(upstream) = &self.active { upstream.as_ref() } else { None }
    }

    /// Returns the leader's services, or the error with which a follower rejects a change.
    pub(crate) fn leader(&self) -> Result<&Arc<Leader>, Refusal> {
        self.as_leader().ok_or_else(|| {
            let leader = self.ha.as_ref().and_then(|ha| ha.status().master);
            let at = leader.map_or(String::new(), |it| format!(" (replication address {})", it.0));
            let remark = format!("this broker is a slave; send the request to its master{at}");
            Refusal::unavailable(remark)
        })
    }

    /// Returns an error if this broker is an elected leader that has lost its quorum.
    pub(crate) fn check_quorum(&self) -> Result<(), Refusal> {
        self.lacks_majority().map_or(Ok(()), |cause| Err(Refusal::unavailable(cause)))
    }

    /// Returns the leader's services, unless the ordinary path would delay or reject a change, or
    /// inject a fault into it.
    pub(crate) fn leader_for_typed_calls(&self) -> Option<&Arc<Leader>> {
        let is_serving = !self.pause.is_active()
            && !self.draining.is_stopped()
            && self.is_ready()
            && self.check_quorum().is_ok()
            && self.shared.access.as_ref().is_none_or(|access| access.confirmed.is_stopped())
            && self.shared.chaos.is_none()
            && !runtime::buggify!("broker: a typed call is declined");
        self.as_leader().filter(|_| is_serving)
    }

    /// Returns the broker's accounts, or an error if access control is disabled.
    pub(crate) fn access(&self) -> Result<&Access, Refusal> {
        accounts::enabled(self.shared.access.as_deref())
    }

    /// Acquires a permit for a pull or pop, or returns SYSTEM_BUSY if too many are in flight.
    pub(crate) fn acquire_pull_permit(&self) -> Result<Permit, Refusal> {
        self.shared.pull_limiter.acquire("pulls are in flight")
    }

    /// Returns the context of the latest role.
    pub(crate) fn latest(self: &Arc<Self>) -> &Arc<Self> {
        let mut cx = self;
        while let Some(successor) = cx.successor.get() {
            cx = successor;
        }
        cx
    }

    /// Returns the context of the latest role, after waiting for a transfer or a role change.
    pub(crate) async fn current(self: &Arc<Self>) -> Arc<Self> {
        if self.latest().is_paused() {
            Box::pin(self.latest().clone().resumed()).await;
        }
        let mut cx = self.latest();
        while cx.draining.is_stopped() && !cx.stopping.is_stopped() {
            race(cx.replaced.stopped(), cx.stopping.stopped()).await;
            cx = cx.latest();
        }
        cx.clone()
    }

    /// Returns true while this leader holds new requests for its successor.
    pub(crate) fn is_paused(&self) -> bool {
        self.pause.is_active() && !self.replaced.is_stopped() && !self.stopping.is_stopped()
    }

    /// Waits until [`Context::is_paused`] is false.
    pub(crate) async fn resumed(self: Arc<Self>) {
        tokio::select! {
            biased;
            () = self.pause.ended() => {}
            () = self.replaced.stopped() => {}
            () = self.stopping.stopped() => {}
        }
    }

    /// Logs a denied request, and counts it for the findings of its group or its account.
    pub(crate) fn record_denial(
        &self,
        peer: SocketAddr,
        request: &RemotingCommand,
        denied: &Denial,
    ) {
        if denied.is_routine(request) {
            return;
        }
        let at = self.clock.monotonic();
        self.shared.audit.record_denial(at, peer, request, denied);
        let mut groups = consumer_groups(request);
        // A tool reports the denial to its user, and no application is stuck.
        let is_tool = |group: &String| message::group::treatment(group).is_browsing;
        let is_browsing = groups.iter().any(is_tool);
        groups.retain(|group| !is_tool(group));
        groups.retain(|group| self.tables.group(group).is_some());
        if groups.is_empty() && !is_browsing {
            rejected::record_denial(&self.machine.rejections, (at, peer.ip()), request, denied);
        }
        for group in groups {
            let cause = format!(
                "access control denies the consumer at {}: {:.300}",
                peer.ip(),
                denied.to_string()
            );
            self.machine
                .group_events
                .update(&group, |events| events.denied = Some(Hindrance { at, cause }));
        }
    }

    /// Removes the clients of a closed connection and notifies the remaining consumers.
    pub(crate) fn remove_connection(&self, connection: u64) {
        for group in self.clients.closed(connection) {
            self.notify_changed(&group);
        }
    }

    /// Notifies a group's consumers to rebalance, unless the broker or the group disables that.
    pub(crate) fn notify_changed(&self, group: &str) {
        let known = self.tables.group(group);
        let wanted = known.is_none_or(|group| group.notify_consumer_ids_changed_enable);
        if wanted && self.config().notify_consumer_ids_changed {
            self.clients.notify_changed(group);
        }
    }
}
