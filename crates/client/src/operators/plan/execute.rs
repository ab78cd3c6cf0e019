//! Checks the permissions of a plan, and executes its steps in an order that is safe to interrupt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use protocol::RemotingCommand;
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use runtime::Boxed;

use super::account_batches::Size;
use super::error::PlanError;
use super::permissions::request_for;
use super::report::{Note, Report, StepResult};
use super::step::{Change, Plan, Step};
use super::{account_batches, account_steps, fields};
use crate::error::ClientError;
use crate::operators::admin::{Admin, Master};

/// The number of topics or groups in one request.
const BATCH_MAX: usize = 1_000;
/// The number of concurrent requests for other steps, which then share flushes and registrations.
const CONCURRENT_MAX: usize = 32;
/// The group settings that RocketMQ 4 accepts but drops.
const DROPPABLE: [&str; 4] = ["retry-policy", "on-mismatch", "ordered", "priority-factor"];

/// Receives the number of finished steps.
type Progress<'a> = Box<dyn FnMut(usize) + Send + 'a>;

/// The steps that are executed together. The variants are in the order of execution.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase<'a> {
    /// Groups precede topics, so that a consumer never reads a new topic with default settings.
    Groups(&'a Master),
    Topics(&'a Master),
    ModesAndQuotas,
    Resets,
    TopicDeletions,
    /// A group outlives its topics, so that a repeated plan still finds them.
    GroupDeletions,
    /// Accounts that change in one request for each replica, with the number of the batch.
    AccountBatch(usize),
    Account(&'a str),
    /// This change can invalidate the caller's credentials.
    OwnAccount(&'a str),
}

impl<'a> Phase<'a> {
    fn of(step: &'a Step, caller: Option<&str>) -> Self {
        let name = step.name.as_str();
        match step.change {
            Change::Group { after: Some(_), .. } => Self::Groups(&step.target),
            Change::Topic { after: Some(_), .. } => Self::Topics(&step.target),
            Change::Mode { .. } | Change::Quota { .. } => Self::ModesAndQuotas,
            Change::Reset { .. } => Self::Resets,
            Change::Topic { .. } | Change::Purge => Self::TopicDeletions,
            Change::Group { .. } => Self::GroupDeletions,
            Change::Account { .. } if caller == Some(name) => Self::OwnAccount(name),
            Change::Account { .. } => Self::Account(name),
        }
    }
}

/// A plan in which no broker has denied a step.
#[must_use = "nothing changes before `execute`"]
pub struct Authorized<'a> {
    plan: &'a Plan,
    admin: Admin,
    /// The brokers that cannot check permissions in advance.
    unchecked: BTreeSet<Master>,
    /// The brokers that receive no further steps, with the cause.
    stopped: BTreeMap<Master, Arc<ClientError>>,
    /// The denial of an unchecked broker, which stops all brokers.
    denial: Option<Arc<ClientError>>,
    /// The results so far, by the index of the step.
    results: BTreeMap<usize, StepResult>,
    notes: Vec<Note>,
    has_notified_consumers: bool,
}

impl Plan {
    /// Checks the caller's permission for every step, and changes nothing. A broker that fails to
    /// respond will receive no step.
    ///
    /// RocketMQ and older brokers do not support the check. Their first denial stops the execution.
    ///
    /// # Errors
    /// Returns [`PlanError::Denied`] if a broker or a name server would deny any step.
    pub async fn authorize(&self, admin: &Admin) -> Result<Authorized<'_>, PlanError> {
        let mut by_target: BTreeMap<&Master, Vec<RemotingCommand>> = BTreeMap::new();
        for step in &self.steps {
            by_target.entry(&step.target).or_default().push(request_for(step));
        }
        let mut unchecked = BTreeSet::new();
        let mut stopped = BTreeMap::new();
        for (target, requests) in by_target {
            match admin.check_permissions(&target.address, &requests).await {
                Ok(true) => {}
                Ok(false) => _ = unchecked.insert(target.clone()),
                Err(source) if source.is_denied() => {
                    return Err(PlanError::Denied { broker: target.name.clone(), source });
                }
                Err(error) => _ = stopped.insert(target.clone(), Arc::new(error)),
            }
        }
        self.authorize_route_deletions(admin).await?;
        Ok(Authorized { unchecked, stopped, ..self.assume_authorized(admin) })
    }

    /// Stores the named definitions on `target`, and stops at the first failure.
    pub(crate) async fn copy(
        admin: &Admin,
        target: &Master,
        changes: Vec<(String, Change)>,
    ) -> Result<(), ClientError> {
        let mut plan = Self { is_copy: true, ..Self::default() };
        for (name, change) in changes {
            plan.push(target, &name, change);
        }
        let report = plan.assume_authorized(admin).execute(false, |_| {}).await;
        let first = report.results.into_iter().find_map(Result::err);
        first.map_or(Ok(()), |error| {
            Err(Arc::into_inner(error).expect("the other results were dropped"))
        })
    }

    /// Skips the check of the permissions, for a plan that is harmless if only some of its steps take
    /// effect. A denial then stops only the broker that returned it.
    pub fn assume_authorized(&self, admin: &Admin) -> Authorized<'_> {
        Authorized {
            plan: self,
            admin: admin.clone(),
            unchecked: BTreeSet::new(),
            stopped: BTreeMap::new(),
            denial: None,
            results: BTreeMap::new(),
            notes: Vec::new(),
            has_notified_consumers: false,
        }
    }
}

impl<'a> Authorized<'a> {
    /// Returns the plan.
    pub fn plan(&self) -> &'a Plan {
        self.plan
    }

    /// Returns the brokers whose permissions are unknown, because the check is unsupported or failed.
    pub fn unchecked(&self) -> Vec<&Master> {
        self.unchecked.iter().chain(self.stopped.keys()).collect()
    }

    /// Executes the steps, and calls `progress` with the number of finished steps. A broker receives
    /// no further steps after a failure, but the other brokers continue.
    ///
    /// Unless `is_confirmed` is true, the brokers postpone a retention that deletes messages.
    pub async fn execute(self, is_confirmed: bool, progress: impl FnMut(usize) + Send) -> Report {
        let running = self.execute_boxed(is_confirmed, Box::new(progress));
        running.await
    }

    /// Returns a boxed future, so that the callers' crates do not compile it again.
    fn execute_boxed(self, is_confirmed: bool, progress: Progress<'a>) -> Boxed<'a, Report> {
        Box::pin(self.execute_phases(is_confirmed, progress))
    }

    async fn execute_phases(mut self, is_confirmed: bool, mut progress: Progress<'a>) -> Report {
        let plan = self.plan;
        let mut phases: BTreeMap<Phase<'a>, Vec<usize>> = BTreeMap::new();
        for (index, step) in plan.steps.iter().enumerate() {
            let phase = Phase::of(step, self.admin.0.0.access_key.as_deref());
            phases.entry(phase).or_default().push(index);
        }
        self.batch_accounts(&mut phases).await;
        for (phase, indexes) in phases {
            let size = match phase {
                Phase::Groups(_) | Phase::Topics(_) => BATCH_MAX,
                Phase::AccountBatch(_) | Phase::Account(_) | Phase::OwnAccount(_) => indexes.len(),
                _ if self.unchecked.is_empty() && !plan.is_copy => CONCURRENT_MAX,
                _ => 1,
            };
            if let Phase::Topics(target) = phase {
                self.prepare_groups(target, &indexes).await;
            }
            for batch in indexes.chunks(size) {
                let live = self.skip_stopped(batch);
                match phase {
                    _ if live.is_empty() => {}
                    Phase::Groups(target) => self.put_groups(target, &live).await,
                    Phase::Topics(target) => self.put_topics(target, &live, is_confirmed).await,
                    Phase::Account(name) | Phase::OwnAccount(name) => {
                        self.change_account(name, &live).await;
                    }
                    Phase::AccountBatch(_) => self.change_accounts(&live).await,
                    Phase::Resets => self.reset_each(&live).await,
                    _ => self.send_each(&live).await,
                }
                if phase == Phase::TopicDeletions {
                    self.delete_routes(batch).await;
                }
                progress(self.results.len());
            }
            if let Phase::Groups(target) = phase {
                self.verify_groups(target, &indexes).await;
            }
        }
        Report {
            results: self.results.into_values().collect(),
            notes: self.notes,
            has_notified_consumers: self.has_notified_consumers,
        }
    }

    fn step(&self, index: usize) -> &'a Step {
        &self.plan.steps[index]
    }

    fn has_succeeded(&self, index: usize) -> bool {
        self.results.get(&index).is_some_and(Result::is_ok)
    }

    fn stop_cause(&self, target: &Master) -> Option<Arc<ClientError>> {
        self.stopped.get(target).or(self.denial.as_ref()).cloned()
    }

    /// Fails the steps of the stopped brokers, and returns the other steps.
    fn skip_stopped(&mut self, batch: &[usize]) -> Vec<usize> {
        let mut live = Vec::new();
        for &index in batch {
            match self.stop_cause(&self.step(index).target) {
                Some(error) => _ = self.results.insert(index, Err(error)),
                None => live.push(index),
            }
        }
        live
    }

    /// Records the result of a request to `target` for all steps in `batch`.
    fn record(&mut self, target: &Master, batch: &[usize], result: Result<(), ClientError>) {
        let result = result.map_err(Arc::new);
        if let Err(error) = &result {
            self.stopped.insert(target.clone(), error.clone());
            if error.is_denied() && self.unchecked.contains(target) && self.denial.is_none() {
                self.denial = Some(error.clone());
                if self.results.values().any(Result::is_ok) {
                    self.notes.push(Note::DeniedLate(target.clone()));
                }
            }
        }
        self.results.extend(batch.iter().map(|index| (*index, result.clone())));
    }

    fn groups(&self, batch: &[usize]) -> Vec<SubscriptionGroupConfig> {
        let config = |index: &usize| match &self.step(*index).change {
            Change::Group { after, .. } => after.clone(),
            _ => None,
        };
        batch.iter().filter_map(config).collect()
    }

    fn topics(&self, batch: &[usize]) -> Vec<TopicConfig> {
        let config = |index: &usize| match &self.step(*index).change {
            Change::Topic { after, .. } => after.clone(),
            _ => None,
        };
        batch.iter().filter_map(config).collect()
    }

    async fn put_groups(&mut self, target: &Master, batch: &[usize]) {
        let configs = self.groups(batch);
        let result = match configs.as_slice() {
            [config] if !self.plan.is_copy => {
                self.admin.put_group_at(&target.address, config).await
            }
            all => self.admin.put_groups_at(&target.address, all).await,
        };
        self.record(target, batch, result);
    }

    /// Reports the settings that the broker has dropped. A broker that checks permissions drops none.
    async fn verify_groups(&mut self, target: &Master, indexes: &[usize]) {
        if !self.unchecked.contains(target) || self.stop_cause(target).is_some() {
            return;
        }
        let stored = match self.admin.groups_at(&target.address).await {
            Ok(stored) => stored,
            Err(error) => {
                self.notes.push(Note::Unverified(target.clone(), error));
                return;
            }
        };
        let mut dropped = BTreeSet::new();
        for sent in self.groups(indexes) {
            let changed = fields::compare(Some(&sent), stored.get(&sent.group_name), fields::group);
            dropped.extend(changed.into_iter().map(|difference| difference.field));
        }
        dropped.retain(|flag: &String| DROPPABLE.contains(&flag.as_str()));
        self.notes.extend(dropped.into_iter().map(|flag| Note::Unsupported(target.clone(), flag)));
    }

    /// Copies the groups of the topics that spread to `target`. A failure does not stop the plan, so
    /// that a topic can be created on RocketMQ's brokers, and while another broker is down.
    async fn prepare_groups(&mut self, target: &Master, indexes: &[usize]) {
        let mut topics = self.topics(indexes);
        topics.retain(|config| self.plan.spreading.contains(&config.topic_name));
        if topics.is_empty() || self.stop_cause(target).is_some() {
            return;
        }
        match self.admin.prepare_added_queues(&target.address, &topics).await {
            Ok(groups) if groups.is_empty() => {}
            Ok(groups) => self.notes.push(Note::Prepared(target.clone(), Vec::from_iter(groups))),
            Err(error) => self.notes.push(Note::NotPrepared(target.clone(), error)),
        }
    }

    async fn put_topics(&mut self, target: &Master, batch: &[usize], is_confirmed: bool) {
        // The confirmation of a file covers only the deletions that its plan has reported.
        let rewrites = self.plan.rewrites;
        let (confirmed, others): (Vec<usize>, Vec<usize>) = batch
            .iter()
            .copied()
            .partition(|index| is_confirmed && (rewrites || self.step(*index).expires_messages()));
        for (part, confirms) in [(others, false), (confirmed, true)] {
            let live = self.skip_stopped(&part);
            let admin = self.admin.with_retention_confirmed(confirms);
            let configs = self.topics(&live);
            let result = match configs.as_slice() {
                [] => continue,
                // The audit log names a single topic, but only the bulk request stores `order`.
                [config] if !config.order && !self.plan.is_copy => {
                    admin.put_topic_at(&target.address, config).await
                }
                all => admin.put_topics_at(&target.address, all).await,
            };
            self.record(target, &live, result);
        }
    }

    /// Combines the phases of accounts, if all of their replicas support batches. A replica that
    /// receives single requests would reject the creation of an account that a batch has replicated.
    async fn batch_accounts(&self, phases: &mut BTreeMap<Phase<'a>, Vec<usize>>) {
        let mut accounts = Vec::new();
        for (phase, indexes) in phases.iter() {
            let steps = indexes.iter().map(|index| self.step(*index));
            // A follower changes an account that its leader lacks only in a request of its own.
            if let Phase::Account(name) = phase
                && !self.plan.partial_accounts.contains(*name)
            {
                accounts.push((*phase, Size::of(steps)));
            }
        }
        if accounts.len() < 2 {
            return;
        }
        let indexes = accounts.iter().flat_map(|(phase, _)| &phases[phase]);
        let targets = BTreeSet::from_iter(indexes.map(|index| &self.step(*index).target));
        for target in targets {
            if self.unchecked.contains(target)
                || !self.stopped.contains_key(target)
                    && account_batches::send(&self.admin, &target.address, &[]).await.is_err()
            {
                return;
            }
        }
        let mut number = 0;
        let mut filled = Size::default();
        for (phase, size) in accounts {
            let Some(alone) = size.checked_add(Size::default()) else { continue };
            filled = filled.checked_add(size).unwrap_or_else(|| {
                number += 1;
                alone
            });
            let indexes = phases.remove(&phase).unwrap_or_default();
            phases.entry(Phase::AccountBatch(number)).or_default().extend(indexes);
        }
    }

    async fn change_accounts(&mut self, batch: &[usize]) {
        let mut by_target: BTreeMap<&Master, Vec<usize>> = BTreeMap::new();
        for &index in batch {
            by_target.entry(&self.step(index).target).or_default().push(index);
        }
        // The plan lists a master before its slaves, which then need not change their own files.
        let mut by_target = Vec::from_iter(by_target);
        by_target.sort_by_key(|(_, indexes)| indexes[0]);
        for (target, indexes) in by_target {
            let steps = Vec::from_iter(indexes.iter().map(|index| self.step(*index)));
            let result = account_batches::send(&self.admin, &target.address, &steps).await;
            self.record(target, &indexes, result);
        }
    }

    async fn change_account(&mut self, name: &str, batch: &[usize]) {
        let steps: Vec<&Step> = batch.iter().map(|index| self.step(*index)).collect();
        let is_new = self.plan.new_accounts.contains(name);
        let mut results =
            account_steps::execute(&self.admin, &steps, is_new, &mut self.notes).await;
        if self.admin.0.0.access_key.as_deref() == Some(name) {
            account_steps::accept_replicated(&steps, &mut results, &self.unchecked);
        }
        self.record_each(batch, results);
    }

    async fn reset_each(&mut self, batch: &[usize]) {
        for &index in batch {
            let step = self.step(index);
            let result = self.reset(step).await;
            self.record(&step.target, &[index], result);
        }
    }

    async fn reset(&mut self, step: &Step) -> Result<(), ClientError> {
        let Change::Reset { topic, to, moves } = &step.change else {
            unreachable!("the phase contains only resets")
        };
        let admin = self.admin.limited_to(vec![step.target.clone()]);
        if let Some(to) = to {
            self.has_notified_consumers |= admin.reset(&step.name, topic, *to, moves).await?;
        } else {
            for planned in moves {
                self.has_notified_consumers |=
                    admin.reset_queue(&step.name, &planned.queue, planned.to).await?;
            }
        }
        Ok(())
    }

    async fn send_each(&mut self, batch: &[usize]) {
        let mut requests = Vec::new();
        for &index in batch {
            requests.push(send(self.admin.clone(), self.step(index)));
        }
        let results = join_all(requests).await;
        self.record_each(batch, results);
    }

    fn record_each(&mut self, batch: &[usize], results: Vec<Result<(), ClientError>>) {
        for (&index, result) in batch.iter().zip(results) {
            let step = self.step(index);
            self.record(&step.target, &[index], result);
        }
    }

    /// Returns true if `index` is the last of a topic's deletions, and any of them has succeeded.
    fn completes_deletion(&self, index: usize) -> bool {
        let name = &self.step(index).name;
        let deletes_topic = |other: &usize| {
            self.plan.steps.get(*other).is_some_and(|step| {
                step.name == *name && matches!(step.change, Change::Topic { after: None, .. })
            })
        };
        !deletes_topic(&(index + 1))
            && (0..=index).rev().take_while(deletes_topic).any(|other| self.has_succeeded(other))
    }

    async fn delete_routes(&mut self, batch: &[usize]) {
        for &index in batch {
            let topic = &self.step(index).name;
            if self.completes_deletion(index)
                && let Err(error) = self.admin.delete_topic(topic, &[]).await
            {
                self.notes.push(Note::RouteRemains(topic.clone(), error));
            }
        }
    }
}

/// Executes a step that has no bulk request.
async fn send(admin: Admin, step: &Step) -> Result<(), ClientError> {
    let address = &step.target.address;
    match &step.change {
        Change::Purge => admin.purge_topic_at(address, &step.name).await,
        Change::Group { after: None, .. } => admin.delete_group_at(address, &step.name).await,
        // For modes, quotas and topic deletions, the checked request is the complete request.
        _ => admin.get(address, request_for(step)).await.map(drop),
    }
}
