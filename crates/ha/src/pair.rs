//! A master with slaves: finds the master, resolves a split brain, and recovers a lost log tail.

use std::io;
use std::time::Duration;

use cluster_auth::ClusterSecret;
use election::epochs::PROMOTION;
use election::identity::Provenance;
use runtime::sync::{Either, race};
use runtime::{Listener, Monotonic};

use crate::auth::{Authenticator, HANDSHAKE_TIMEOUT};
use crate::follower::{BACKOFF, FollowError};
use crate::frame::{Frame, NodeInfo, VERSION, invalid_data};
use crate::handles::Handles;
use crate::node::{Ha, Shared};
use crate::outage_log::Stage;
use crate::replica_state::{AssignedRole, ReplicaState, ReplicaStateError};

/// The interval at which a master probes its known peers for a newer master.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a starting master waits for its slaves without receiving any missing log data.
const TAIL_RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failure to accept a connection.
const BACKOFF_AFTER_FAILURE: Duration = Duration::from_secs(1);
/// The interval at which clients refresh their routes.
const ROUTE_REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// How long a stopping master waits for its slaves, and a promoted slave for each of its peers.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which a stopping master checks whether its slaves have disconnected.
const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Ha {
    /// Prepares a master to accept messages; see [`Ha::take_the_lead`].
    pub(crate) async fn lead_pair(&self) -> Result<bool, ReplicaStateError> {
        // A slave of RocketMQ or an empty slave has no epochs, but its promotion must be recorded.
        let is_promoted = self.state().promoting;
        if is_promoted || !self.state().epochs.is_empty() {
            let end = self.0.store.replicated_to();
            self.recover_tail().await;
            // The broker derives its pending transactions and queue ends from the store's recovery,
            // which has not seen the records that were just fetched.
            let has_grown = self.0.store.replicated_to() > end;
            if has_grown || self.0.changed.is_stopped() {
                return Ok(false);
            }
            let is_handover = match (is_promoted, self.was_slave()) {
                (false, false) => false,
                (false, true) if !self.may_lack_masters_tail() => true,
                _ => self.has_final_log().await,
            };
            self.begin_epoch().await?;
            if is_handover {
                let epoch = Some(self.epoch());
                self.update_state(|state| state.handover_epoch = epoch).await?;
            }
            self.update_state(|state| state.attach(false)).await?;
        } else if self.state().catch_up_to.is_some() {
            // The configuration has made a slave of RocketMQ the master.
            self.update_state(|state| state.catch_up_to = None).await?;
        }
        self.establish_identity().await;
        Ok(true)
    }

    /// Sends the rest of the log to the slaves of a pair, and notifies them that it is complete. The
    /// master must have stopped serving clients.
    pub async fn hand_over(&self) {
        let Shared { handles, replicas, sealed, changed, .. } = &*self.0;
        if !self.has_had_slaves() || changed.is_stopped() {
            return;
        }
        sealed.stop();
        let deadline = handles.clock.monotonic() + HANDOVER_TIMEOUT;
        while !replicas.connections().is_empty() && handles.clock.monotonic() < deadline {
            handles.clock.sleep(HANDOVER_POLL_INTERVAL).await;
        }
    }

    /// Returns true if the last promotion gave this broker every record of the previous master.
    pub fn has_complete_handover(&self) -> bool {
        let epoch = self.state().handover_epoch;
        epoch.is_some_and(|epoch| epoch / PROMOTION == self.promotions())
    }

    /// Returns true if a change of `brokerRole` has made this slave the master, and it may lack
    /// records of the previous master.
    pub fn may_lack_masters_tail(&self) -> bool {
        let epoch = Some(self.epoch());
        self.0.config.leads && self.was_slave() && self.state().handover_epoch != epoch
    }

    /// Returns true if the master has stopped at the end of this slave's log, and has not run since.
    async fn has_final_log(&self) -> bool {
        let state = self.state().clone();
        // Every startup of a master registers a new epoch.
        let is_last_epoch = state.registered_epoch.is_some_and(|epoch| epoch <= self.epoch());
        if !is_last_epoch || state.master_stopped_at != Some(self.0.store.replicated_to()) {
            return false;
        }
        let peers = state.confirmed_peers();
        for peer in &peers {
            let probing = probe(&self.0.auth, peer, self.node_info());
            // An unreachable master may have restarted in a network partition.
            let may_lead = match self.0.handles.within(HANDOVER_TIMEOUT, probing).await {
                // The tail recovery has already made a running master step down, but its epoch remains.
                Ok(info) => {
                    info.is_leader || info.epoch.is_some_and(|last| last.number > self.epoch())
                }
                Err(error) => error.kind() != io::ErrorKind::ConnectionRefused,
            };
            if may_lead {
                return false;
            }
        }
        true
    }

    /// Makes this master a slave, because a name server reports that the log has the later `epoch`.
    /// `free_id` is the configured broker id of that epoch's master.
    pub async fn yield_to_epoch(&self, epoch: u64, free_id: i64) {
        let config = &self.0.config;
        if !config.leads || !self.has_had_slaves() || epoch <= self.epoch() {
            return;
        }
        let id = if config.configured_id > 0 { config.configured_id } else { free_id.max(1) };
        match self.update_state(|state| state.yield_to(epoch, id)).await {
            Ok(()) => self.0.changed.stop(),
            Err(error) => tracing::error!(%error, "failed to step down as master; retrying"),
        }
    }

    /// Returns true if this broker is part of a pair, and knows another replica.
    pub fn has_had_slaves(&self) -> bool {
        self.election().is_none() && !self.state().peers.is_empty()
    }

    /// Returns true if this slave is a replaced master that clients may still use as the master.
    pub fn is_recently_replaced(&self) -> bool {
        !self.0.config.leads
            && self.election().is_none()
            && matches!(self.state().seat, Some(AssignedRole::Slave { .. }))
            && self.0.handles.clock.monotonic().since(self.0.began) < ROUTE_REFRESH_INTERVAL
    }

    /// Returns true if this slave is a replaced master that has not yet compared its log with its
    /// successor's. The successor may have given the offsets of its last messages to other messages.
    pub fn may_have_diverged(&self) -> bool {
        let state = self.state();
        self.election().is_none()
            && matches!(state.seat, Some(AssignedRole::Slave { .. }))
            && !state.was_slave
    }

    /// Accepts connections until shutdown.
    pub(crate) async fn accept_loop(self, listener: Listener) {
        let accept = || self.0.handles.accept(&listener, BACKOFF_AFTER_FAILURE);
        while let Either::Right(stream) = race(self.0.ended.stopped(), accept()).await {
            let ha = self.clone();
            self.0.handles.tasks.grouped().detach("ha.serve", async move {
                if let Some(peer) = ha.serve(None, stream).await {
                    race(ha.0.ended.stopped(), ha.handle_probe(&peer)).await;
                }
            });
        }
    }

    /// Steps down if the sender of a probe is a newer master of this pair.
    async fn handle_probe(&self, sender: &NodeInfo) {
        let is_rival = self.0.config.leads && is_replaced_by(&self.node_info(), sender);
        if is_rival && self.admits_master(sender).await {
            self.step_down_if_replaced(sender).await;
        }
    }

    /// Ends the current role, so that the broker starts it again; see [`Ha::changed`].
    pub fn restart_role(&self) {
        self.0.changed.stop();
    }

    /// Persists a new role and requests a restart in that role.
    pub(crate) async fn assign_role(&self, role: AssignedRole) -> Result<(), ReplicaStateError> {
        let saved = self.update_state(|state| {
            state.promoting |= role == AssignedRole::Master;
            state.seat = Some(role);
        });
        saved.await.map(|()| self.0.changed.stop())
    }

    /// Sets the master's replication address as reported by a name server or by the master itself.
    /// If the operator has configured an address, the hint only helps to find that master's successor.
    pub fn set_master_hint(&self, address: &str) {
        let config = &self.0.config;
        if address.is_empty() || address == config.ha_address {
            return;
        }
        // A replaced master's `config.master` is the saved address of its successor.
        let is_replaced = matches!(self.state().seat, Some(AssignedRole::Slave { .. }));
        let is_fixed = self.election().is_some() || config.master.is_some() && !is_replaced;
        let mut link = self.link();
        link.registered = Some(address.to_owned());
        if link.address.is_none() || !is_fixed && !link.is_connected {
            link.address = Some(address.to_owned());
        }
    }

    /// Returns true if the master is a hotfire broker that replicates on another host address than
    /// `client_address`. A slave may be unable to reach such a master's client address, for example
    /// behind a NAT, so the master is identified on its replication port.
    pub async fn identify_on_replication_port(&self, client_address: &str) -> bool {
        let Some(address) = self.link().address.clone() else { return false };
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        // The known peers are probed in any case.
        let is_known = self.state().confirmed_peers().contains(&address);
        !is_known
            && host(&address) != host(client_address)
            && self.0.auth.is_hotfire(&address).await
    }

    /// Periodically probes the known peers, and steps down if one is a newer master.
    pub(crate) async fn probe_peers(self) {
        let Shared { handles, ended, .. } = &*self.0;
        while !ended.is_stopped() {
            let peers = self.state().confirmed_peers();
            for peer in peers {
                if let Ok(info) = probe(&self.0.auth, &peer, self.node_info()).await {
                    self.step_down_if_replaced(&info).await;
                }
                if ended.is_stopped() {
                    return;
                }
            }
            race(ended.stopped(), handles.clock.sleep(PROBE_INTERVAL)).await;
        }
    }

    /// Steps down if `other` is also a master and has a newer epoch.
    async fn step_down_if_replaced(&self, other: &NodeInfo) {
        let config = &self.0.config;
        if !config.leads || !is_replaced_by(&self.node_info(), other) {
            return;
        }
        if is_foreign(&self.provenance(), other)
            && (self.has_had_slaves() || self.0.tables.is_restored())
        {
            return;
        }
        tracing::warn!(
            master = other.ha_address,
            "found a newer master; this broker becomes its slave"
        );
        if let Err(error) = self.assign_role(slave_role(other, config.configured_id)).await {
            tracing::error!(%error, "failed to step down as master; retrying");
        }
    }

    /// Returns true if this slave can keep its broker id under `master`. Otherwise requests a restart
    /// with another id.
    ///
    /// The broker that is configured with id 0 borrows the id of the promoted slave. It must return
    /// that id when yet another slave is promoted, because the owner then uses it again.
    async fn keep_id_under(&self, master: &NodeInfo) -> bool {
        let config = &self.0.config;
        let is_borrowed = config.configured_id == 0 && self.state().seat.is_some();
        let is_ours = master.name == config.name && master.cluster == config.cluster;
        if !is_borrowed || !is_ours || master.free_id.max(1) == config.id {
            return true;
        }
        if let Err(error) = self.assign_role(slave_role(master, 0)).await {
            tracing::error!(%error, "failed to save a new broker id; retrying");
        }
        false
    }

    /// Requests a restart with another id if this broker has borrowed one of `slave_ids`, whose owner
    /// is a slave again. A name server lists one replica per id, so the tools would miss the other.
    async fn return_id_to_slave(&self, slave_ids: &[i64]) {
        let config = &self.0.config;
        let Some(AssignedRole::Slave { master, .. }) = self.state().seat.clone() else { return };
        if config.configured_id != 0 || !slave_ids.contains(&config.id) {
            return;
        }
        let Some(id) = (1..=i64::MAX).find(|id| !slave_ids.contains(id)) else { return };
        if let Err(error) = self.assign_role(AssignedRole::Slave { master, id }).await {
            tracing::error!(%error, "failed to save a new broker id; retrying");
        }
    }

    /// Returns the master with the newest epoch among the configured master and the known peers.
    ///
    /// If `is_ours` is false, the configured master is not probed. It may be a RocketMQ master,
    /// which would interpret the probe as a replicated offset.
    pub(crate) async fn find_master(&self, is_ours: bool) -> Option<String> {
        let config = &self.0.config;
        let known = self.link().address.clone();
        let mut candidates: Vec<String> = known.iter().filter(|_| is_ours).cloned().collect();
        candidates.extend(self.state().confirmed_peers());
        // The configured master may have been replaced by a slave that this broker has never met.
        let has_replicated = is_ours && !self.state().epochs.is_empty();
        let registered = self.link().registered.clone();
        candidates.extend(registered.filter(|it| has_replicated && !candidates.contains(it)));
        candidates.dedup();
        let mut found: Option<(_, String, NodeInfo)> = None;
        let (mut causes, mut slave_ids) = (Vec::new(), Vec::new());
        for candidate in candidates.iter().filter(|it| **it != config.ha_address) {
            let cause = match probe(&self.0.auth, candidate, self.node_info()).await {
                Ok(info) if info.is_leader => {
                    // The master of another broker name may have inherited a known address. It is
                    // the last choice, and its refusal then reports the mismatch.
                    let is_same_broker = info.name == config.name
                        && info.cluster == config.cluster
                        && !is_foreign(&self.provenance(), &info);
                    let rank = (is_same_broker, info.epoch.map(|epoch| epoch.rank()));
                    if found.as_ref().is_none_or(|(best, ..)| rank > *best) {
                        found = Some((rank, candidate.clone(), info));
                    }
                    continue;
                }
                Ok(info) => {
                    let is_ours = info.name == config.name && info.cluster == config.cluster;
                    slave_ids.extend(is_ours.then_some(info.free_id));
                    format!("{candidate} is not a master")
                }
                Err(error) => format!("failed to reach {candidate}: {error}"),
            };
            if !causes.contains(&cause) {
                causes.push(cause);
            }
        }
        if found.is_none() {
            causes.extend(self.0.tables.master_denial());
            if causes.is_empty() {
                causes.push(format!(
                    "no master of broker {} is both registered with the name servers and \
                     reachable; check brokerName, namesrvAddr and the master's brokerIP1",
                    config.name
                ));
            }
            let registered_epoch = self.state().registered_epoch;
            if registered_epoch > Some(self.epoch()) {
                causes.push(format!(
                    "a later master has replaced this broker; start that master, or run `hotfire \
                     promote {}` to continue without its messages",
                    config.name
                ));
            }
            self.record_failure(Stage::Search, known.as_deref(), causes.join("; "));
            self.return_id_to_slave(&slave_ids).await;
        }
        let (_, master, info) = found?;
        self.keep_id_under(&info).await.then_some(master)
    }

    /// Fetches from the slaves any data beyond the end of this master's log, because it may have
    /// been acknowledged before a power loss. The caller must prevent appends until this returns.
    async fn recover_tail(&self) {
        let Self(shared) = self;
        let peers = self.state().confirmed_peers();
        let clock = &shared.handles.clock;
        let mut end = clock.monotonic() + TAIL_RECOVERY_TIMEOUT;
        // An asynchronous master does not wait for unreachable slaves. Neither does a promoted
        // slave, which was chosen because its log is the longest.
        let waits = shared.config.copies.is_some() && !self.state().promoting;
        // A replaced master restarts as a slave when it is probed. It may be the only replica with
        // some acknowledged messages, so a synchronous master waits for that restart.
        let mut replaced = Vec::new();
        let mut left = peers;
        while !left.is_empty() && clock.monotonic() < end && !shared.changed.is_stopped() {
            let mut unreachable = Vec::new();
            for peer in left {
                let before = shared.store.replicated_to();
                let attempt = race(self.recover_tail_from(&peer), self.wait_for_stall(&mut end));
                let Either::Left(result) = attempt.await else {
                    tracing::warn!(
                        peer,
                        "failed to recover the log tail from a slave: the transfer stalled"
                    );
                    continue;
                };
                let after = shared.store.replicated_to();
                match result {
                    Ok(()) if after > before => {
                        runtime::sometimes!("ha: a master took back what it had lost");
                        tracing::warn!(peer, before, after, "recovered the log tail from a slave");
                    }
                    Ok(()) => {}
                    Err(FollowError::Io(_)) => unreachable.push(peer),
                    Err(FollowError::NotYetFollower) if shared.config.copies.is_some() => {
                        replaced.push(peer.clone());
                        unreachable.push(peer);
                    }
                    Err(error) => tracing::info!(peer, %error, "no log tail to recover"),
                }
            }
            left = unreachable;
            left.retain(|peer| waits || replaced.contains(peer));
            if left.is_empty() {
                break;
            }
            clock.sleep(BACKOFF).await;
        }
    }

    /// Returns at `deadline`, which is extended for as long as the log grows.
    async fn wait_for_stall(&self, deadline: &mut Monotonic) {
        let (store, clock) = (&self.0.store, &self.0.handles.clock);
        loop {
            let more = store.appended().wait(store.appended().reached() + 1);
            let Ok(Ok(())) = clock.timeout_at(*deadline, more).await else { return };
            *deadline = clock.monotonic() + TAIL_RECOVERY_TIMEOUT;
        }
    }

    async fn recover_tail_from(&self, peer: &str) -> Result<(), FollowError> {
        let info = probe(&self.0.auth, peer, self.node_info()).await?;
        if info.is_leader {
            self.step_down_if_replaced(&info).await;
            return match self.0.changed.is_stopped() {
                true => Err(FollowError::Changed),
                false => Err(FollowError::NotYetFollower),
            };
        }
        let (stream, response) = self.handshake(peer, self.hello(true)).await?;
        let welcome = response.map_err(|refused| match refused.is_not_leader() {
            true => FollowError::NotYetFollower,
            false => FollowError::Refused(refused.cause),
        })?;
        // Records must not be appended without their epochs, and a replaced master would outrank its
        // successor with those epochs.
        let is_replaced = self.state().epochs.lacks_promotion_of(&welcome.epochs);
        if is_replaced && !self.state().promoting {
            return Err(FollowError::Refused("the slave has followed a later master".into()));
        }
        if let Some(theirs) = &welcome.expired {
            self.0.store.adopt_expired_offsets(theirs).await?;
        }
        let saved = self.update_state(|state| {
            if state.epochs.is_older_than(&welcome.epochs) {
                // A master has run since the shutdown that this slave observed.
                state.master_stopped_at = None;
            }
            state.epochs.adopt(&welcome.epochs);
        });
        saved.await.map_err(io::Error::other)?;
        self.replicate_from(stream, &welcome, None).await
    }
}

/// Returns true if `other` is a master of the same broker name with a newer epoch.
fn is_replaced_by(own: &NodeInfo, other: &NodeInfo) -> bool {
    let is_newer = other.epoch.map(|it| it.rank()) > own.epoch.map(|it| it.rank());
    other.is_leader && is_newer && other.name == own.name && other.cluster == own.cluster
}

/// Returns true if `other` has another log. Such a master replaces only a master that never had a
/// slave, such as a master on a new disk.
fn is_foreign(own: &Provenance, other: &NodeInfo) -> bool {
    other.store.as_ref().is_some_and(|theirs| own.is_foreign_to(theirs))
}

/// Sends this replica's [`NodeInfo`] to `address` and returns the peer's.
async fn probe(auth: &Authenticator, address: &str, info: NodeInfo) -> io::Result<NodeInfo> {
    match auth.request(address, Frame::NodeInfo(info), HANDSHAKE_TIMEOUT).await?.0 {
        Frame::NodeInfo(info) => Ok(info),
        Frame::Refused(it) => Err(io::Error::new(io::ErrorKind::PermissionDenied, it.cause)),
        _ => Err(invalid_data("unexpected response to a role probe")),
    }
}

/// Returns the slave role under `master` for a broker whose configured id is `id`.
fn slave_role(master: &NodeInfo, id: i64) -> AssignedRole {
    let id = if id > 0 { id } else { master.free_id.max(1) };
    AssignedRole::Slave { master: master.ha_address.clone(), id }
}

/// Probes the known peers of a starting master. If one is a master with a newer epoch, returns the
/// slave role that this broker must take.
pub async fn role_at_startup(
    handles: &Handles,
    broker: (&str, &str, i64),
    state: &ReplicaState,
) -> Option<AssignedRole> {
    role_at_startup_with_secret(handles, broker, state, None).await
}

/// Determines the role like [`role_at_startup`], and authenticates the peers with `secret`.
pub async fn role_at_startup_with_secret(
    handles: &Handles,
    (cluster, name, id): (&str, &str, i64),
    state: &ReplicaState,
    secret: Option<ClusterSecret>,
) -> Option<AssignedRole> {
    let auth = Authenticator::new(handles.clone(), secret);
    let info = NodeInfo {
        version: VERSION,
        cluster: cluster.to_owned(),
        name: name.to_owned(),
        is_leader: false,
        epoch: state.epochs.last(),
        ha_address: String::new(),
        address: None,
        free_id: id,
        store: None,
    };
    // The store is not open yet. A master with the log's id but no shared epoch is found later.
    let own = Provenance::new(None, state.epochs.clone(), state.epochs.is_empty());
    for peer in &state.confirmed_peers() {
        let Ok(other) = probe(&auth, peer, info.clone()).await else { continue };
        if is_foreign(&own, &other) {
            continue;
        }
        // Only the process that began an epoch leads it, so this store is a slave's or a copy.
        let leads_own_epoch = other.is_leader && other.epoch.is_some() && other.epoch == info.epoch;
        if leads_own_epoch && other.name == name && other.cluster == cluster {
            return Some(slave_role(&other, id));
        }
        if is_replaced_by(&info, &other) {
            return Some(slave_role(&other, id));
        }
    }
    None
}
