//! Performs the steps of a decommission that a hotfire broker would perform itself.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::body::{DecommissionState, DecommissionStatus};

use super::backlog::Backlog;
use super::dead_letters::{Copier, check_access};
use super::sends::{check_routes, stop_sends};
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::scaling::error::ScalingError;
use crate::operators::scaling::inventory::{Cluster, is_writable};

/// The time between the two passes that must both find nothing.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// The state that one command keeps about a RocketMQ broker.
#[derive(Default)]
pub(in crate::operators::scaling) struct Drain {
    /// The latest pass.
    backlog: Backlog,
    /// The topics that have been read-only. Only a cancellation makes such a topic writable.
    stopped: BTreeSet<String>,
    copier: Copier,
}

impl Drain {
    /// Checks that the caller may copy the current dead letters.
    pub(in crate::operators::scaling) async fn check_permissions(
        admin: &Admin,
        cluster: &Cluster,
    ) -> Result<(), ScalingError> {
        let backlog = Backlog::read(admin, cluster).await?;
        Ok(check_access(admin, cluster, &backlog.uncopied).await?)
    }

    /// Returns the status. The broker stores no state, so the command's `state` applies until a
    /// cancellation.
    pub(in crate::operators::scaling) async fn status(
        &mut self,
        admin: &Admin,
        cluster: &Cluster,
        state: DecommissionState,
    ) -> Result<DecommissionStatus, ScalingError> {
        self.backlog = Backlog::read(admin, cluster).await?;
        let mut status = self.backlog.status.clone();
        let mut topics = cluster.subject.adjustable_topics();
        if topics.any(|topic| is_writable(topic) && self.stopped.contains(&topic.topic_name)) {
            status.state = DecommissionState::Off;
        } else if state != DecommissionState::Off {
            status.state = state;
        }
        Ok(status)
    }

    /// Makes the topics read-only. Returns true if a route has changed.
    pub(in crate::operators::scaling) async fn stop_sends(
        &mut self,
        admin: &Admin,
        cluster: &Cluster,
    ) -> Result<bool, ClientError> {
        let has_changed = stop_sends(admin, &cluster.subject).await?;
        self.stopped =
            cluster.subject.adjustable_topics().map(|topic| topic.topic_name.clone()).collect();
        Ok(has_changed)
    }

    /// Copies one batch of dead letters, and returns false if there is none. The copy comes last, so
    /// that an earlier cancellation leaves no duplicates.
    pub(in crate::operators::scaling) async fn copy_batch(
        &mut self,
        admin: &Admin,
        cluster: &Cluster,
    ) -> Result<bool, ScalingError> {
        if !self.backlog.is_delivered() {
            return Ok(false);
        }
        self.copier.copy_batch(admin, cluster, &mut self.backlog.uncopied).await
    }

    /// Returns true if neither the latest pass nor a second pass finds a message.
    pub(in crate::operators::scaling) async fn is_finished(
        &self,
        admin: &Admin,
        cluster: &Cluster,
    ) -> Result<bool, ScalingError> {
        if !self.backlog.is_delivered() || !self.backlog.uncopied.is_empty() {
            return Ok(false);
        }
        check_routes(admin, &cluster.subject).await?;
        admin.0.0.clock.sleep(QUIET_TIME).await;
        let current = admin.cluster_of(&cluster.subject.master.name).await?;
        let second = Backlog::read(admin, &current).await?;
        let is_stopped = !current.subject.adjustable_topics().any(is_writable);
        let has_same_gaps = second.status.unknown == self.backlog.status.unknown;
        Ok(is_stopped && has_same_gaps && second.confirms(&self.backlog))
    }
}
