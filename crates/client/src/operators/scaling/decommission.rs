//! Retires a broker without losing a message.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::body::DecommissionState::{self, Closed, Done, Draining, Off};
use protocol::body::{DecommissionRequestBody, DecommissionStatus};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Monotonic;

use super::added_queues::Preparation;
use super::error::ScalingError;
use super::inventory::{Cluster, Inventory, is_writable};
use super::recent_groups::RecentGroups;
use super::rocketmq::{self, Backlog, Drain};
use super::supported;
use super::transfer::{Transfer, check_destination};
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::plan::is_fifo;
use crate::transport::invalid_response;

/// The interval between two queries of the backlog, and the backoff after an error.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which messages are moved before the progress is reported again.
const MOVE_TIME: Duration = Duration::from_secs(5);
/// The interval at which a waiting command renews its lease on the decommission.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which a Java consumer sends heartbeats to the brokers in its routes.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
/// The time that the replicas have to unregister.
const UNREGISTER_TIME: Duration = Duration::from_secs(30);

/// The options of [`Admin::decommission`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DecommissionOptions {
    /// Whether a broker with FIFO topics may be retired, although their keys move.
    pub include_fifo: bool,
    /// The time that producers have to refresh their routes. The default is 35 s.
    pub route_wait: Duration,
    /// The time for all other steps. The default is 10 minutes.
    pub timeout: Duration,
    /// Whether consumed messages may be dropped although their topic's own retention has not ended.
    pub drop_history: bool,
    /// Whether a RocketMQ broker may be retired although some of its counts are unknown.
    pub accept_unknown: bool,
}

impl Default for DecommissionOptions {
    fn default() -> Self {
        Self {
            include_fifo: false,
            route_wait: Duration::from_secs(35),
            timeout: Duration::from_secs(600),
            drop_history: false,
            accept_unknown: false,
        }
    }
}

impl Admin {
    /// Returns the state and the backlog of the broker called `name`, and changes nothing.
    ///
    /// # Errors
    /// Returns an error if any broker of the cluster is unavailable.
    pub async fn decommission_status(
        &self,
        name: &str,
    ) -> Result<DecommissionStatus, ScalingError> {
        self.status_in(&self.cluster_of(name).await?).await
    }

    /// Checks that the other brokers can take over the topics and messages of the broker called `name`.
    ///
    /// # Errors
    /// Returns the error with which [`Admin::decommission`] would refuse to start, or fail to move
    /// messages.
    pub async fn check_decommission(
        &self,
        name: &str,
        options: &DecommissionOptions,
    ) -> Result<(), ScalingError> {
        let cluster = self.cluster_of(name).await?;
        check_before_start(self, &cluster, options).await?;
        if cluster.subject.is_rocketmq()
            && !Box::pin(rocketmq::may_update_any_topic(self, &cluster.subject)).await?
        {
            tracing::warn!(
                "failed to verify that this account may update the topics: RocketMQ does not list it \
                 as an administrator; the decommission verifies that before its first change"
            );
        }
        check_topics(&cluster, options)?;
        let status = self.status_in(&cluster).await?;
        check_retention(&cluster, &status, options)?;
        check_counts(&status, options)?;
        for target in &cluster.others {
            if cluster.is_destination(target) && status.delayed + status.dead_letters > 0 {
                check_destination(self, &target.master.address).await?;
            }
        }
        Ok(())
    }

    /// Starts or resumes the decommission of the broker called `name`, and calls `report` with each
    /// status. Returns the last status, whose state is [`DecommissionState::Done`] unless messages
    /// remain at the timeout.
    ///
    /// A RocketMQ broker delivers its delayed messages itself, keeps its copied dead letters, and stays
    /// registered until it stops. It cannot exclude a second call, which may duplicate dead letters.
    ///
    /// # Errors
    /// Returns an error if the broker cannot be retired, if another decommission of the broker is
    /// running, or if a request still fails at the timeout.
    pub async fn decommission(
        &self,
        name: &str,
        options: &DecommissionOptions,
        mut report: impl FnMut(&DecommissionStatus) + Send,
    ) -> Result<DecommissionStatus, ScalingError> {
        let clock = &self.0.0.clock;
        let mut run = Run {
            admin: self,
            // The clients of one runtime draw the same random numbers.
            id: self.0.0.rng.next_u64() ^ clock.monotonic().0.as_nanos() as u64,
            leader: None,
            name,
            options,
            deadline: clock.monotonic() + options.timeout,
            status: DecommissionStatus::default(),
            has_waited_for_routes: false,
            is_permitted: false,
            recent_groups: RecentGroups::default(),
            transfer: Transfer::default(),
            finishing_replicas: Vec::new(),
            drain: Drain::default(),
        };
        let mut last_error = None;
        while run.status.state != Done {
            let result = run.step(&mut report).await;
            let has_expired = clock.monotonic() >= run.deadline;
            let previous_error =
                std::mem::replace(&mut last_error, result.as_ref().err().map(ToString::to_string));
            match result {
                Ok(Progress::NextState) => continue,
                Ok(_) if has_expired => {
                    run.release().await;
                    return Ok(run.status);
                }
                Ok(Progress::Moved) => continue,
                Ok(Progress::Waiting) => {}
                Err(_) if run.has_finished().await => continue,
                Err(error) if has_expired || !error.is_transient() => {
                    run.release().await;
                    return Err(error);
                }
                Err(_) if last_error == previous_error => {}
                Err(error) => {
                    tracing::warn!(%error, "failed to continue the decommission; retrying")
                }
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        report(&run.status);
        if run.status.rocketmq_version.is_some() {
            return Ok(run.status);
        }
        let deadline = clock.monotonic() + UNREGISTER_TIME;
        loop {
            match self.forget_broker(name).await.map_err(ScalingError::StillKnown) {
                Err(error) if error.is_transient() && clock.monotonic() < deadline => {
                    clock.sleep(POLL_INTERVAL).await
                }
                result => return result.map(|_| run.status),
            }
        }
    }

    /// Returns the broker called `name` to normal service. Moved messages stay on their new brokers.
    ///
    /// # Errors
    /// Returns an error if the broker is unavailable, or if its decommission is done.
    pub async fn cancel_decommission(&self, name: &str) -> Result<(), ScalingError> {
        let known = self.known_brokers().await?;
        if !known.brokers.contains_key(name) {
            return Err(ScalingError::UnknownBroker(name.to_owned()));
        }
        let master = known.masters().into_iter().find(|it| it.name == name);
        let master = master.ok_or_else(|| ClientError::no_master(name))?;
        let body = request(name, Off).encode();
        match self.post(&master.address, RequestCode::SET_DECOMMISSION_STATE, body).await {
            Err(ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ..
            }) => {
                let subject = self.inventory(&master).await?;
                Box::pin(rocketmq::restore_sends(self, &subject, &known)).await
            }
            result => Ok(result.map(drop)?),
        }
    }

    async fn status_in(&self, cluster: &Cluster) -> Result<DecommissionStatus, ScalingError> {
        if cluster.subject.is_rocketmq() {
            return Ok(Box::pin(Backlog::read(self, cluster)).await?.status);
        }
        Ok(self.backlog_at(&cluster.subject.master.address, &request_in(cluster, Off)).await?)
    }

    async fn backlog_at(
        &self,
        address: &str,
        request: &DecommissionRequestBody,
    ) -> Result<DecommissionStatus, ClientError> {
        let response =
            self.post(address, RequestCode::GET_DECOMMISSION_STATUS, request.encode()).await?;
        DecommissionStatus::decode(&response.body).map_err(|error| invalid_response(address, error))
    }
}

/// Performs the checks that a run needs only once. A dry run performs them too.
async fn check_before_start(
    admin: &Admin,
    cluster: &Cluster,
    options: &DecommissionOptions,
) -> Result<(), ScalingError> {
    check_order(admin, cluster, options).await?;
    // A broker without a backlog has no messages to move, so it needs no administrator.
    if let Err(error) = check_permissions(admin, cluster).await
        && !(error.is_denied() && admin.status_in(cluster).await?.is_drained())
    {
        return Err(error.into());
    }
    if cluster.subject.is_rocketmq() {
        for target in cluster.destinations() {
            supported::check([], handover(cluster, target).groups.values())?;
        }
        Box::pin(Drain::check_permissions(admin, cluster)).await?;
    }
    Ok(())
}

/// Returns the groups and offsets that `target` needs from the retiring broker.
fn handover(cluster: &Cluster, target: &Inventory) -> Preparation {
    let mut preparation = Preparation::default();
    for topic in target.user_topics() {
        preparation.add(target, &[&cluster.subject], topic);
    }
    preparation
}

/// Checks that the caller may move messages, because a later denial would leave the broker closed.
async fn check_permissions(admin: &Admin, cluster: &Cluster) -> Result<(), ClientError> {
    let requests = [
        RequestCode::SET_DECOMMISSION_STATE,
        RequestCode::EXPORT_MESSAGES,
        RequestCode::IMPORT_MESSAGES,
    ]
    .map(RemotingCommand::request_without_header);
    let mut brokers = vec![&cluster.subject];
    brokers.retain(|subject| !subject.is_rocketmq());
    brokers.extend(cluster.destinations());
    for broker in brokers {
        let address = &broker.master.address;
        // An empty import needs the same permission on an older broker, and stores nothing.
        if !admin.check_permissions(address, &requests).await?
            && let Err(error) = check_destination(admin, address).await
            && error.is_denied()
        {
            return Err(error);
        }
    }
    Ok(())
}

/// One call of [`Admin::decommission`].
struct Run<'a> {
    admin: &'a Admin,
    /// Identifies this call to the broker, which serves one call at a time.
    id: u64,
    /// The address of the leader that has granted this call its lease.
    leader: Option<String>,
    name: &'a str,
    options: &'a DecommissionOptions,
    deadline: Monotonic,
    status: DecommissionStatus,
    has_waited_for_routes: bool,
    /// Whether the brokers have confirmed the permissions for all steps.
    is_permitted: bool,
    recent_groups: RecentGroups,
    transfer: Transfer,
    /// The broker's addresses once `done` has been requested, which removes them from the routes.
    finishing_replicas: Vec<String>,
    /// The state of a RocketMQ broker, which stores none itself.
    drain: Drain,
}

enum Progress {
    NextState,
    Moved,
    Waiting,
}

impl Run<'_> {
    /// Reads the cluster, and performs the work of the broker's current state.
    async fn step(
        &mut self,
        report: &mut (impl FnMut(&DecommissionStatus) + Send),
    ) -> Result<Progress, ScalingError> {
        let cluster = match self.admin.cluster_of(self.name).await {
            // RocketMQ's name servers list only the registered brokers.
            Err(ScalingError::UnknownBroker(name)) if self.status.state != Off => {
                Err(ClientError::no_master(&name).into())
            }
            cluster => cluster,
        }?;
        let is_rocketmq = cluster.subject.is_rocketmq();
        if !self.is_permitted {
            check_before_start(self.admin, &cluster, self.options).await?;
            if is_rocketmq {
                Box::pin(rocketmq::check_updates(self.admin, &cluster.subject)).await?;
            }
            self.is_permitted = true;
        }
        let status = if is_rocketmq {
            Box::pin(self.drain.status(self.admin, &cluster, self.status.state)).await?
        } else {
            self.renew(&cluster).await?
        };
        if status.state == Off && self.status.state != Off {
            return Err(ScalingError::Cancelled);
        }
        self.status = status;
        if self.status.state == Done {
            return Ok(Progress::NextState);
        }
        report(&self.status);
        check_topics(&cluster, self.options)?;
        check_retention(&cluster, &self.status, self.options)?;
        check_counts(&self.status, self.options)?;
        // Every step repeats this, because a topic can be created at any time.
        if is_rocketmq && self.drain.stop_sends(self.admin, &cluster).await? {
            self.status.state = Draining;
            self.has_waited_for_routes = false;
            return Ok(Progress::NextState);
        }
        let next = match self.status.state {
            Off => Draining,
            Draining if !self.has_waited_for_routes => {
                if is_rocketmq {
                    Box::pin(rocketmq::check_routes(self.admin, &cluster.subject)).await?;
                }
                self.wait_for_routes(&cluster).await;
                self.deadline = self.deadline + self.options.route_wait;
                self.has_waited_for_routes = true;
                return Ok(Progress::NextState);
            }
            Draining => Closed,
            _ => {
                self.hand_over_groups(&cluster).await?;
                let is_finished = if is_rocketmq {
                    let result = Box::pin(self.drain.is_finished(self.admin, &cluster)).await;
                    if matches!(result, Err(ScalingError::StillRouted { .. })) {
                        self.status.state = Draining;
                        self.has_waited_for_routes = false;
                    }
                    result?
                } else {
                    self.status.is_drained()
                };
                if !is_finished {
                    return self.move_messages(&cluster).await;
                }
                self.finishing_replicas.clone_from(&cluster.replicas);
                Done
            }
        };
        if !is_rocketmq {
            let address = &cluster.subject.master.address;
            let mut change = request_in(&cluster, next);
            self.recent_groups.add_to(&mut change);
            let route_wait = self.options.route_wait;
            let reconnect_time = route_wait + route_wait.min(HEARTBEAT_INTERVAL);
            change.reconnect_ms = reconnect_time.as_millis() as u64;
            self.admin.post(address, RequestCode::SET_DECOMMISSION_STATE, change.encode()).await?;
        }
        self.status.state = next;
        Ok(Progress::NextState)
    }

    /// Acquires or renews this call's lease, and returns the status.
    async fn renew(&mut self, cluster: &Cluster) -> Result<DecommissionStatus, ClientError> {
        let address = &cluster.subject.master.address;
        let mut query = request_in(cluster, Off);
        query.run = Some(self.id);
        let status = self.admin.backlog_at(address, &query).await?;
        self.leader = Some(address.clone());
        self.recent_groups.record(&cluster.subject, &status, self.admin.0.0.clock.monotonic());
        if status.is_drained() && self.recent_groups.add_to(&mut query) {
            return self.admin.backlog_at(address, &query).await;
        }
        Ok(status)
    }

    /// Lets another command resume immediately.
    async fn release(&self) {
        let Some(address) = &self.leader else { return };
        let mut query = request(self.name, Off);
        (query.run, query.ends_run) = (Some(self.id), true);
        // After a failure, the lease expires.
        let _ = self.admin.backlog_at(address, &query).await;
    }

    async fn wait_for_routes(&mut self, cluster: &Cluster) {
        let clock = &self.admin.0.0.clock;
        let until = clock.monotonic() + self.options.route_wait;
        while !cluster.subject.is_rocketmq() && clock.monotonic() + RENEWAL_INTERVAL < until {
            clock.sleep(RENEWAL_INTERVAL).await;
            // The next step repeats the request, and reports its error.
            let _ = clock.timeout_at(until, self.renew(cluster)).await;
        }
        clock.sleep_until(until).await;
    }

    /// Keeps a group that has offsets only on the retiring broker from starting as a new group.
    async fn hand_over_groups(&self, cluster: &Cluster) -> Result<(), ClientError> {
        for target in cluster.destinations() {
            handover(cluster, target).apply(self.admin, &target.master).await?;
        }
        Ok(())
    }

    async fn move_messages(&mut self, cluster: &Cluster) -> Result<Progress, ScalingError> {
        let clock = &self.admin.0.0.clock;
        let (until, mut progress) = (clock.monotonic() + MOVE_TIME, Progress::Waiting);
        while clock.monotonic() < until && self.move_batch(cluster).await? {
            progress = Progress::Moved;
        }
        Ok(progress)
    }

    /// Returns false if no message can be moved now.
    async fn move_batch(&mut self, cluster: &Cluster) -> Result<bool, ScalingError> {
        if cluster.subject.is_rocketmq() {
            return Box::pin(self.drain.copy_batch(self.admin, cluster)).await;
        }
        let mut export = request(self.name, Off);
        export.run = Some(self.id);
        self.transfer.move_batch(self.admin, cluster, export.encode()).await
    }

    /// Returns true if a request for `done` has taken effect although it failed.
    async fn has_finished(&mut self) -> bool {
        for address in &self.finishing_replicas {
            if let Ok(status) = self.admin.backlog_at(address, &request(self.name, Off)).await
                && status.state == Done
            {
                self.status = status;
                return true;
            }
        }
        false
    }
}

/// Checks that the consumers of a RocketMQ broker do not depend on the order of a key's messages.
async fn check_order(
    admin: &Admin,
    cluster: &Cluster,
    options: &DecommissionOptions,
) -> Result<(), ScalingError> {
    let subject = &cluster.subject;
    if options.include_fifo || !subject.is_rocketmq() || !subject.is_in_service() {
        return Ok(());
    }
    let ordered = Box::pin(rocketmq::ordered_topics(admin, subject)).await?;
    // The keys of a read-only topic have already moved.
    let would_move = |name: &String| subject.topics.get(name).is_some_and(is_writable);
    let unknown = ordered.unknown.iter().filter(|(topic, _)| would_move(topic));
    for group in BTreeSet::from_iter(unknown.flat_map(|(_, groups)| groups)) {
        tracing::warn!(
            "failed to determine whether group {group} consumes in order: its consumers do not \
             report it; if it does, pause its producers before keys move"
        );
    }
    let moving = Vec::from_iter(ordered.certain.into_iter().filter(would_move));
    if moving.is_empty() { Ok(()) } else { Err(ScalingError::FifoTopics(moving)) }
}

fn check_counts(
    status: &DecommissionStatus,
    options: &DecommissionOptions,
) -> Result<(), ScalingError> {
    if status.unknown.is_empty() || options.accept_unknown {
        return Ok(());
    }
    Err(ScalingError::UnknownCounts(status.unknown.values().flatten().cloned().collect()))
}

fn check_topics(cluster: &Cluster, options: &DecommissionOptions) -> Result<(), ScalingError> {
    if cluster.in_service().next().is_none() {
        return Err(ScalingError::NoOtherBroker);
    }
    if cluster.destinations().next().is_none() {
        return Err(ScalingError::NoHotfireBroker);
    }
    if let Some(waiting) = cluster.destinations().find(|other| other.waits_for_join()) {
        return Err(ScalingError::NotJoined(waiting.master.name.clone()));
    }
    let sole =
        cluster.subject.user_topics().filter(|it| cluster.successors(&it.topic_name).is_empty());
    let sole: Vec<_> = sole.map(|it| it.topic_name.clone()).collect();
    if !sole.is_empty() {
        return Err(ScalingError::SoleTopics(sole));
    }
    let fifo: Vec<_> = cluster
        .subject
        .user_topics()
        .filter(|it| is_fifo(it) && (!cluster.subject.is_rocketmq() || is_writable(it)))
        .map(|it| it.topic_name.clone())
        .collect();
    // The keys have already moved in any later state.
    if !fifo.is_empty() && !options.include_fifo && cluster.subject.is_in_service() {
        return Err(ScalingError::FifoTopics(fifo));
    }
    Ok(())
}

/// Checks that no topic loses messages that its own retention still covers.
fn check_retention(
    cluster: &Cluster,
    status: &DecommissionStatus,
    options: &DecommissionOptions,
) -> Result<(), ScalingError> {
    let retained = Vec::from_iter(status.retained_topics.clone().unwrap_or_else(|| {
        // An older broker may have messages of any such topic.
        let topics = cluster.subject.user_topics().filter(|topic| topic.retention().is_some());
        topics.map(|topic| topic.topic_name.clone()).collect()
    }));
    if retained.is_empty() || options.drop_history || status.state == Done {
        return Ok(());
    }
    Err(ScalingError::RetainedTopics(retained))
}

fn request(name: &str, state: DecommissionState) -> DecommissionRequestBody {
    let mut request = DecommissionRequestBody::default();
    (request.broker, request.state) = (name.to_owned(), state);
    request
}

/// Like [`request`], with the groups of the other brokers.
fn request_in(cluster: &Cluster, state: DecommissionState) -> DecommissionRequestBody {
    let mut request = request(&cluster.subject.master.name, state);
    for (topic, groups) in cluster.others.iter().flat_map(|it| &it.consumers) {
        request.consumers.entry(topic.clone()).or_default().extend(groups.iter().cloned());
    }
    request
}
