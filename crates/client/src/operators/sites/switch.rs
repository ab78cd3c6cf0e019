//! Plans and performs a switch of all replica groups.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::header::ChangeMembersRequestHeader;
use protocol::replication::SITE_MEMBERS_FIELD;
use protocol::{RemotingCommand, RequestCode};
use runtime::Monotonic;

use super::error::SiteError;
use super::plan::{self, GroupPlan, Survivor};
use super::steps::{self, Step};
use super::view::{Host, View, member_name};
use crate::client::Client;
use crate::error::ClientError;
use crate::operators::members::MemberChange;

/// The interval between two readings of a group's status.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which a step without an effect is requested again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The time in which a standby notices the loss of the active site.
const DETECTION_TIME_MAX: Duration = Duration::from_secs(15);

/// A move of a cluster's replica groups to one site.
pub struct SiteSwitch {
    client: Client,
    groups: BTreeMap<String, BTreeMap<u64, Host>>,
}

/// A replica group whose voters are all at the target site.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SwitchedGroup {
    /// The broker name.
    pub broker: String,
    /// The number of the leader, counted from 1.
    pub leader: u64,
}

impl SiteSwitch {
    /// Creates a switch without members.
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), groups: BTreeMap::new() }
    }

    /// Lists a member of either site. `number` counts from 1, `address` is the address for clients, and
    /// `is_target` is true at the site that should become active.
    pub fn add_member(&mut self, broker: &str, number: u64, address: String, is_target: bool) {
        let hosts = self.groups.entry(broker.to_owned()).or_default();
        hosts.insert(number, Host { address, is_target });
    }

    /// Plans a switch that loses nothing.
    ///
    /// # Errors
    /// Returns an error if any group lacks a leader, or if its standby is not in sync.
    pub async fn plan(&self) -> Result<Vec<GroupPlan>, SiteError> {
        let mut plans = Vec::new();
        for broker in self.groups.keys() {
            plans.push(async move { plan::switch(broker, &self.read_all(broker).await?) });
        }
        join_all(plans).await.into_iter().collect()
    }

    /// Plans a takeover, which loses the messages that the target site has not replicated.
    ///
    /// # Errors
    /// Returns an error if the other site of any group has a leader or a quorum.
    pub async fn plan_takeover(&self) -> Result<Vec<GroupPlan>, SiteError> {
        let mut plans = Vec::new();
        for broker in self.groups.keys() {
            plans.push(self.plan_group_takeover(broker));
        }
        join_all(plans).await.into_iter().collect()
    }

    async fn plan_group_takeover(&self, broker: &str) -> Result<GroupPlan, SiteError> {
        let deadline = self.client.0.clock.monotonic() + DETECTION_TIME_MAX;
        let mut view = self.read_all(broker).await?;
        loop {
            let plan = plan::takeover(broker, &view)?;
            let connected = plan::connected_target(&view).filter(|_| plan.survivor.is_some());
            let Some(connected) = connected else { return Ok(plan) };
            if !self.pause_before(deadline).await {
                let cause = format!("{} replicates from its leader", member_name(connected));
                return Err(SiteError::ActiveSiteRuns { broker: broker.to_owned(), cause });
            }
            view = self.read_again(&view).await?;
        }
    }

    /// Moves the groups concurrently, and passes each new step to `progress` with its broker name.
    ///
    /// # Errors
    /// Returns the first error after all groups have ended. A group that has not moved within
    /// `timeout` keeps its quorum, and a new plan continues from its current state.
    pub async fn run(
        &self,
        plans: &[GroupPlan],
        timeout: Duration,
        progress: &(dyn Fn(&str, &str) + Sync),
    ) -> Result<Vec<SwitchedGroup>, SiteError> {
        let deadline = self.client.0.clock.monotonic() + timeout;
        let mut moves = Vec::new();
        for plan in plans {
            moves.push(self.move_group(plan, deadline, progress));
        }
        join_all(moves).await.into_iter().collect()
    }

    async fn move_group(
        &self,
        plan: &GroupPlan,
        deadline: Monotonic,
        progress: &(dyn Fn(&str, &str) + Sync),
    ) -> Result<SwitchedGroup, SiteError> {
        let broker = plan.broker.as_str();
        let hosts = self.hosts(broker)?;
        let clock = &self.client.0.clock;
        if let Some(survivor) = &plan.survivor {
            progress(
                broker,
                &format!("continuing with the log of {}", member_name(survivor.number)),
            );
            if let Some(error) = self.take_over(broker, survivor).await? {
                progress(broker, &format!("the takeover has begun despite an error: {error}"));
            }
        }
        // After a takeover, the other site would only delay each reading.
        let is_queried = |number| plan.survivor.is_none() || hosts[&number].is_target;
        let mut view = View::read(&self.client, hosts, is_queried).await?;
        let mut requested: Option<(Step, Monotonic)> = None;
        let mut error = None;
        loop {
            let step = steps::next(&view, &plan.unreachable);
            if let Step::Done(leader) = step {
                return Ok(SwitchedGroup { broker: broker.to_owned(), leader });
            }
            let earlier = requested.as_ref().filter(|(earlier, _)| step.repeats(earlier));
            if earlier.is_none() && step != Step::AwaitLeader {
                progress(broker, &step.to_string());
            }
            if earlier.is_none_or(|(_, at)| clock.monotonic().since(*at) >= REPEAT_INTERVAL) {
                error = self.request(&view, &step).await.err();
                requested = Some((step.clone(), clock.monotonic()));
            }
            if !self.pause_before(deadline).await {
                let error = error.map(|error| format!(" ({error})")).unwrap_or_default();
                let cause = format!("the time ran out while {step}{error}");
                return Err(SiteError::Incomplete { broker: broker.to_owned(), cause });
            }
            view = match step {
                Step::AwaitLeader => View::read(&self.client, hosts, is_queried).await?,
                _ => self.read_again(&view).await?,
            };
        }
    }

    /// Makes `survivor` the only voter. No other member is tried, because a request without a response
    /// may have taken effect. Returns the error of such a request.
    async fn take_over(
        &self,
        broker: &str,
        survivor: &Survivor,
    ) -> Result<Option<ClientError>, SiteError> {
        let hosts = self.hosts(broker)?;
        let targets = hosts.iter().filter(|(_, host)| host.is_target);
        let numbers = Vec::from_iter(targets.map(|(number, _)| number.to_string()));
        let mut request = change_request("takeOver", survivor.number);
        request.ext_fields.insert(SITE_MEMBERS_FIELD, numbers.join(","));
        let deadline = self.client.0.clock.monotonic() + DETECTION_TIME_MAX;
        loop {
            // The member refuses until it has noticed that its quorum is lost.
            let response =
                self.client.0.transport.request(&survivor.address, request.clone()).await;
            let Err(error) = response else { return Ok(None) };
            let view = View::read(&self.client, hosts, |number| hosts[&number].is_target).await?;
            if view.has_quorum_of(|_| true) {
                return Ok(Some(error));
            }
            if !self.pause_before(deadline).await {
                let cause =
                    format!("{} has not taken over ({error})", member_name(survivor.number));
                return Err(SiteError::Incomplete { broker: broker.to_owned(), cause });
            }
        }
    }

    async fn request(&self, view: &View, step: &Step) -> Result<(), ClientError> {
        let Some((leader, _)) = view.leader() else { return Ok(()) };
        let leader = &view.hosts[&leader].address;
        match step {
            Step::Promote(number, address) => {
                let add =
                    MemberChange::Add { number: *number, address: address.clone(), learner: false };
                self.client.change_members(leader, &add).await
            }
            Step::Transfer(number) => self.client.promote(&view.hosts[number].address).await,
            Step::Demote(number) => {
                let request = change_request("demote", *number);
                self.client.0.transport.request(leader, request).await.map(drop)
            }
            Step::AwaitLeader | Step::AwaitVote(_) | Step::Done(_) => Ok(()),
        }
    }

    fn hosts(&self, broker: &str) -> Result<&BTreeMap<u64, Host>, SiteError> {
        let hosts = self.groups.get(broker);
        let with_target = hosts.filter(|hosts| hosts.values().any(|host| host.is_target));
        with_target.ok_or_else(|| SiteError::NoMembers { broker: broker.to_owned() })
    }

    async fn read_all(&self, broker: &str) -> Result<View, SiteError> {
        View::read(&self.client, self.hosts(broker)?, |_| true).await
    }

    /// Reads the target site and the members that have responded for `earlier`.
    async fn read_again(&self, earlier: &View) -> Result<View, SiteError> {
        let is_queried =
            |number| earlier.is_target(number) || earlier.statuses.contains_key(&number);
        View::read(&self.client, &earlier.hosts, is_queried).await
    }

    /// Waits for the next poll. Returns false if `deadline` has passed.
    async fn pause_before(&self, deadline: Monotonic) -> bool {
        let clock = &self.client.0.clock;
        clock.sleep(POLL_INTERVAL).await;
        clock.monotonic() < deadline
    }
}

fn change_request(change: &str, number: u64) -> RemotingCommand {
    let member = number.cast_signed();
    let header = ChangeMembersRequestHeader { change: change.to_owned(), member, address: None };
    RemotingCommand::request(RequestCode::CHANGE_MEMBERS, &header)
}
