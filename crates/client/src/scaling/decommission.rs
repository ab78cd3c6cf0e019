//! Retires a broker without losing a message.

use std::time::Duration;

use protocol::RequestCode;
use protocol::body::DecommissionState::{self, Closed, Done, Draining, Off};
use protocol::body::{DecommissionRequestBody, DecommissionStatus};
use runtime::Monotonic;

use super::added_queues::Preparation;
use super::error::ScalingError;
use super::inventory::{Cluster, is_fifo};
use super::transfer::{Transfer, check_destination};
use crate::admin::Admin;
use crate::error::ClientError;
use crate::transport::invalid_response;

/// The interval between two queries of the backlog, and the backoff after an error.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which messages are moved before the progress is reported again.
const MOVE_TIME: Duration = Duration::from_secs(5);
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
}

impl Default for DecommissionOptions {
    fn default() -> Self {
        Self {
            include_fifo: false,
            route_wait: Duration::from_secs(35),
            timeout: Duration::from_secs(600),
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
        Ok(self.status_in(&self.cluster_of(name).await?).await?)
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
        check_topics(&cluster, options)?;
        let status = self.status_in(&cluster).await?;
        for target in &cluster.others {
            if target.is_in_service() && status.delayed + status.dead_letters > 0 {
                check_destination(self, &target.master.address).await?;
            }
        }
        Ok(())
    }

    /// Starts or resumes the decommission of the broker called `name`, and calls `report` with each
    /// status. Returns the last status, whose state is [`DecommissionState::Done`] unless messages
    /// remain at the timeout.
    ///
    /// # Errors
    /// Returns an error if the broker cannot be retired, or if a request still fails at the timeout.
    pub async fn decommission(
        &self,
        name: &str,
        options: &DecommissionOptions,
        mut report: impl FnMut(&DecommissionStatus) + Send,
    ) -> Result<DecommissionStatus, ScalingError> {
        let clock = &self.0.0.clock;
        let mut run = Run {
            admin: self,
            name,
            options,
            deadline: clock.monotonic() + options.timeout,
            status: DecommissionStatus::default(),
            has_waited_for_routes: false,
            transfer: Transfer::default(),
            finishing_replicas: Vec::new(),
        };
        while run.status.state != Done {
            let result = run.step(&mut report).await;
            let has_expired = clock.monotonic() >= run.deadline;
            match result {
                Ok(Progress::NextState) => continue,
                Ok(_) if has_expired => return Ok(run.status),
                Ok(Progress::Moved) => continue,
                Ok(Progress::Waiting) => {}
                Err(_) if run.has_finished().await => continue,
                Err(error) if has_expired || !error.is_transient() => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, "failed to continue the decommission; retrying")
                }
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        report(&run.status);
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
        let address = master.ok_or_else(|| ClientError::no_master(name))?.address;
        self.post(&address, RequestCode::SET_DECOMMISSION_STATE, request(name, Off).encode())
            .await?;
        Ok(())
    }

    async fn status_in(&self, cluster: &Cluster) -> Result<DecommissionStatus, ClientError> {
        self.backlog_at(&cluster.subject.master.address, &request_in(cluster, Off)).await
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

/// One call of [`Admin::decommission`].
struct Run<'a> {
    admin: &'a Admin,
    name: &'a str,
    options: &'a DecommissionOptions,
    deadline: Monotonic,
    status: DecommissionStatus,
    has_waited_for_routes: bool,
    transfer: Transfer,
    /// The broker's addresses once `done` has been requested, which removes them from the routes.
    finishing_replicas: Vec<String>,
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
        let status = self.admin.status_in(&cluster).await?;
        if status.state == Off && self.status.state != Off {
            return Err(ScalingError::Cancelled);
        }
        self.status = status;
        if self.status.state == Done {
            return Ok(Progress::NextState);
        }
        report(&self.status);
        check_topics(&cluster, self.options)?;
        let next = match self.status.state {
            Off => Draining,
            Draining if !self.has_waited_for_routes => {
                self.admin.0.0.clock.sleep(self.options.route_wait).await;
                self.deadline = self.deadline + self.options.route_wait;
                self.has_waited_for_routes = true;
                return Ok(Progress::NextState);
            }
            Draining => Closed,
            _ => {
                self.hand_over_groups(&cluster).await?;
                if !self.status.is_drained() {
                    return self.move_messages(&cluster).await;
                }
                self.finishing_replicas.clone_from(&cluster.replicas);
                Done
            }
        };
        let (address, body) =
            (&cluster.subject.master.address, request_in(&cluster, next).encode());
        self.admin.post(address, RequestCode::SET_DECOMMISSION_STATE, body).await?;
        self.status.state = next;
        Ok(Progress::NextState)
    }

    /// Keeps a group that has offsets only on the retiring broker from starting as a new group.
    async fn hand_over_groups(&self, cluster: &Cluster) -> Result<(), ClientError> {
        for target in &cluster.others {
            let mut preparation = Preparation::default();
            for topic in target.user_topics().filter(|_| target.is_in_service()) {
                preparation.add(target, &[&cluster.subject], topic);
            }
            preparation.apply(self.admin, &target.master.address).await?;
        }
        Ok(())
    }

    async fn move_messages(&mut self, cluster: &Cluster) -> Result<Progress, ScalingError> {
        let clock = &self.admin.0.0.clock;
        let (until, mut progress) = (clock.monotonic() + MOVE_TIME, Progress::Waiting);
        while clock.monotonic() < until && self.transfer.move_batch(self.admin, cluster).await? {
            progress = Progress::Moved;
        }
        Ok(progress)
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

fn check_topics(cluster: &Cluster, options: &DecommissionOptions) -> Result<(), ScalingError> {
    if cluster.in_service().next().is_none() {
        return Err(ScalingError::NoOtherBroker);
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
        .filter(|it| is_fifo(it))
        .map(|it| it.topic_name.clone())
        .collect();
    // The keys have already moved in any later state.
    if !fifo.is_empty() && !options.include_fifo && cluster.subject.is_in_service() {
        return Err(ScalingError::FifoTopics(fifo));
    }
    Ok(())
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
