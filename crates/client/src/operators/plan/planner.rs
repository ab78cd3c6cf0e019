//! Turns the current and the wanted definitions into steps. Only [`Planner::finish`] performs I/O.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::{Quota, QuotaKind, SubscriptionGroupConfig, TopicConfig};

use super::counts::lost_messages;
use super::current::{BrokerState, Current, ReplicaAccounts};
use super::error::PlanError;
use super::loss::Loss;
use super::settings::{AccountSettings, GroupSettings, SECRET_LEN_MIN, TopicSettings};
use super::step::{Change, Operation, Plan, Step};
use super::{fields, order, rules};
use crate::operators::accounts::AccountChange;
use crate::operators::admin::{Admin, Master};
use crate::operators::group_settings::ConsumeMode;
use crate::operators::owned_topics::owned_topics;

/// The brokers that receive a definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Placement {
    /// All brokers.
    Everywhere,
    /// The brokers that have the definition.
    Existing,
    /// The brokers that lack the definition.
    Missing,
}

impl Placement {
    fn includes(self, exists: bool) -> bool {
        self == Self::Everywhere || exists == (self == Self::Existing)
    }
}

/// Collects the wanted definitions. Name each definition once, and topics before their groups.
pub struct Planner<'a> {
    current: &'a Current,
    /// The brokers that may change.
    brokers: Vec<&'a BrokerState>,
    is_limited: bool,
    pub(super) plan: Plan,
    /// The names of the brokers on which the plan creates each topic.
    created_topics: BTreeMap<String, Vec<String>>,
    /// The names of all groups and of all topics, once a group's deletion has needed them.
    names: Option<(BTreeSet<String>, BTreeSet<String>)>,
}

impl<'a> Planner<'a> {
    /// Creates a planner that omits the definitions that already have their wanted values.
    pub fn new(current: &'a Current) -> Self {
        Self {
            current,
            brokers: current.brokers.iter().collect(),
            is_limited: false,
            plan: Plan::default(),
            created_topics: BTreeMap::new(),
            names: None,
        }
    }

    /// Creates a planner for an explicit command, which also writes unchanged definitions. Such a
    /// write can confirm a postponed retention, or set a secret key that the caller cannot read.
    pub fn rewriting(current: &'a Current) -> Self {
        let mut planner = Self::new(current);
        planner.plan.rewrites = true;
        planner
    }

    /// Limits the later changes of topics, groups and quotas to the named brokers.
    pub fn limit_to(&mut self, names: &[&str]) {
        self.brokers.retain(|broker| names.contains(&broker.master.name.as_str()));
        self.is_limited = true;
    }

    fn add(&mut self, target: &Master, name: &str, change: Change, losses: Vec<Loss>) {
        let step = Step::new(target, name, change, losses);
        if self.plan.rewrites
            || step.operation() != Operation::Update
            || !step.differences().is_empty()
        {
            self.plan.steps.push(step);
        } else {
            self.plan.unchanged += 1;
        }
    }

    /// Creates or updates a topic. A broker that lacks the topic starts from the configuration of
    /// the first broker that has it.
    ///
    /// # Errors
    /// Returns an error if the settings are invalid for any broker.
    pub fn put_topic(
        &mut self,
        name: &str,
        settings: &TopicSettings,
        placement: Placement,
    ) -> Result<(), PlanError> {
        let current = self.current;
        let template = current.brokers.iter().find_map(|broker| broker.topics.get(name));
        for broker in self.brokers.clone() {
            let before = broker.topics.get(name);
            if placement.includes(before.is_some()) {
                self.put_topic_on(broker, settings.apply(name, before.or(template))?);
            }
        }
        if self.plan.rewrites && settings.retention.is_some() {
            self.plan.restated_retentions.insert(name.to_owned());
        }
        Ok(())
    }

    /// Gives a topic this configuration on one broker. `config` must keep the existing attributes.
    pub fn put_topic_on(&mut self, broker: &BrokerState, config: TopicConfig) {
        let name = config.topic_name.clone();
        let before = broker.topics.get(&name).cloned();
        let mut losses = Vec::new();
        if let Some(before) = &before {
            losses = order::topic_losses(before, &config);
        } else {
            self.created_topics.entry(name.clone()).or_default().push(broker.master.name.clone());
            let hosts = self.current.topic(&name);
            if self.is_limited || !hosts.is_empty() {
                self.plan.spreading.insert(name.clone());
            }
            if hosts.iter().any(|(_, existing)| order::is_fifo(existing)) {
                losses.push(Loss::MovedKeys);
            }
        }
        self.add(&broker.master, &name, Change::Topic { before, after: Some(config) }, losses);
    }

    /// Deletes a topic with its messages and its route.
    pub fn delete_topic(&mut self, name: &str) {
        // An interrupted deletion leaves only the route. Brokers accept a repeated deletion.
        let has_only_route =
            self.current.routed_topics.contains(name) && self.current.topic(name).is_empty();
        for broker in self.brokers.clone() {
            let before = broker.topics.get(name).cloned();
            if before.is_some() || has_only_route {
                let change = Change::Topic { before, after: None };
                self.add(&broker.master, name, change, Vec::new());
            }
        }
    }

    /// Deletes a topic's messages.
    pub fn purge_topic(&mut self, name: &str) {
        for broker in self.brokers.clone() {
            if broker.topics.contains_key(name) {
                self.add(&broker.master, name, Change::Purge, Vec::new());
            }
        }
    }

    /// Returns true if the broker has the topic, or receives it from this plan.
    pub fn will_host(&self, broker: &BrokerState, topic: &str) -> bool {
        broker.topics.contains_key(topic)
            || self
                .created_topics
                .get(topic)
                .is_some_and(|hosts| hosts.contains(&broker.master.name))
    }

    /// Creates or updates a consumer group and its consumption modes.
    ///
    /// # Errors
    /// Returns an error if a mode names a topic that no broker has or receives.
    pub fn put_group(
        &mut self,
        name: &str,
        settings: &GroupSettings,
        placement: Placement,
    ) -> Result<(), PlanError> {
        for topic in settings.modes.keys() {
            if !self.brokers.iter().any(|broker| self.will_host(broker, topic)) {
                return Err(PlanError::UnknownTopic { topic: topic.clone() });
            }
        }
        for broker in self.brokers.clone() {
            let before = broker.groups.get(name);
            if !placement.includes(before.is_some()) {
                continue;
            }
            self.put_group_on(broker, settings.apply(name, before));
            let mut modes = settings.modes.clone();
            if let Some(popped) = broker.popped.as_ref().filter(|_| settings.pulls_other_topics) {
                let pairs = popped.range((name.to_owned(), String::new())..);
                for (_, topic) in pairs.take_while(|(group, _)| group == name) {
                    modes.entry(topic.clone()).or_insert(ConsumeMode::Pull);
                }
            }
            for (topic, mode) in modes {
                if self.will_host(broker, &topic) {
                    self.put_mode_on(broker, name, &topic, mode);
                }
            }
        }
        Ok(())
    }

    /// Gives a group this configuration on one broker. `config` must keep the existing attributes.
    pub fn put_group_on(&mut self, broker: &BrokerState, config: SubscriptionGroupConfig) {
        let name = config.group_name.clone();
        let before = broker.groups.get(&name).cloned();
        let loss = before.as_ref().and_then(|before| order::group_loss(before, &config));
        let change = Change::Group { before, after: Some(config) };
        self.add(&broker.master, &name, change, Vec::from_iter(loss));
    }

    /// Sets the mode in which a group consumes a topic from one broker.
    pub fn put_mode_on(
        &mut self,
        broker: &BrokerState,
        group: &str,
        topic: &str,
        mode: ConsumeMode,
    ) {
        let is_new = !(broker.groups.contains_key(group) && broker.topics.contains_key(topic));
        let pair = (group.to_owned(), topic.to_owned());
        let before = match broker.popped.as_ref().filter(|_| !is_new) {
            // Writing the mode again would reset the options that RocketMQ's tools can add to it.
            Some(popped) if popped.contains(&pair) && mode == ConsumeMode::Pop => {
                self.plan.unchanged += 1;
                return;
            }
            Some(popped) if popped.contains(&pair) => Some(ConsumeMode::Pop),
            Some(_) if mode == ConsumeMode::Pop => Some(ConsumeMode::Pull),
            // The broker's default mode may apply, so `finish` queries the mode.
            _ => None,
        };
        let change = Change::Mode { topic: topic.to_owned(), is_new, before, after: mode };
        self.add(&broker.master, group, change, Vec::new());
    }

    /// Deletes a consumer group with its offsets, its retry topics and its dead-letter topic.
    pub fn delete_group(&mut self, name: &str) {
        let current = self.current;
        let (groups, topics) = self.names.get_or_insert_with(|| {
            let groups = current.brokers.iter().flat_map(|broker| broker.groups.keys());
            let topics = current.brokers.iter().flat_map(|broker| broker.topics.keys());
            (groups.cloned().collect(), topics.chain(&current.routed_topics).cloned().collect())
        });
        let owned: Vec<String> = owned_topics(name, groups, topics).into_iter().cloned().collect();
        for topic in &owned {
            self.delete_topic(topic);
        }
        if self.plan.rewrites || !current.group(name).is_empty() {
            // A broker can have a group's offsets without its configuration.
            for broker in self.brokers.clone() {
                let change =
                    Change::Group { before: broker.groups.get(name).cloned(), after: None };
                self.add(&broker.master, name, change, vec![Loss::Offsets]);
            }
        }
    }

    /// Creates or updates an account.
    ///
    /// # Errors
    /// See [`Planner::put_account_on`].
    pub fn put_account(
        &mut self,
        name: &str,
        settings: &AccountSettings,
        placement: Placement,
    ) -> Result<(), PlanError> {
        let current = self.current;
        for replica in &current.replicas {
            if placement.includes(replica.accounts.contains_key(name)) {
                self.put_account_on(replica, name, settings)?;
            }
        }
        Ok(())
    }

    /// Creates or updates an account on one replica.
    ///
    /// # Errors
    /// Returns an error if a new account has no secret key. Unless the planner is
    /// [rewriting](Planner::rewriting), it also rejects a short key before the broker would.
    pub fn put_account_on(
        &mut self,
        replica: &ReplicaAccounts,
        name: &str,
        settings: &AccountSettings,
    ) -> Result<(), PlanError> {
        let before = replica.accounts.get(name);
        let existing = before.map(|account| account.rules.as_slice()).unwrap_or_default();
        let mut edit = match settings.replaces_rules {
            true => rules::replacement(existing, &settings.change),
            false => settings.change.clone(),
        };
        if !self.plan.rewrites && before.is_some() && edit.secret.is_some() {
            let stored = replica.secrets.get(name);
            if stored.is_none() {
                self.plan.unverified_secrets.insert(name.to_owned());
            }
            if stored == edit.secret.as_ref() {
                edit.secret = None;
            }
        }
        let is_short = |secret: &String| !self.plan.rewrites && secret.len() < SECRET_LEN_MIN;
        if edit.secret.as_ref().map_or(before.is_none(), is_short) {
            return Err(PlanError::Secret { account: name.to_owned(), len_min: SECRET_LEN_MIN });
        }
        if self.current.account(name).is_empty() {
            self.plan.new_accounts.insert(name.to_owned());
        }
        self.note_if_partial(replica, name);
        let after = rules::edited(name, before, &edit);
        let mut losses = before.map(|before| rules::losses(before, &after)).unwrap_or_default();
        // An explicit command requests the new key, whereas a file can contain an outdated key.
        if !self.plan.rewrites && before.is_some() && edit.secret.is_some() {
            losses.push(Loss::Secret);
        }
        let change = Change::Account { before: before.cloned(), after: Some(after), edit };
        self.add(&replica.replica, name, change, losses);
        Ok(())
    }

    /// Deletes an account.
    pub fn delete_account(&mut self, name: &str) {
        let current = self.current;
        for replica in &current.replicas {
            if let Some(account) = replica.accounts.get(name) {
                let edit = AccountChange::default();
                let change = Change::Account { before: Some(account.clone()), after: None, edit };
                self.add(&replica.replica, name, change, vec![Loss::Access]);
                self.note_if_partial(replica, name);
            }
        }
    }

    fn note_if_partial(&mut self, replica: &ReplicaAccounts, name: &str) {
        let differs = |other: &ReplicaAccounts| {
            other.replica.name == replica.replica.name
                && other.accounts.contains_key(name) != replica.accounts.contains_key(name)
        };
        if self.current.replicas.iter().any(differs) {
            self.plan.partial_accounts.insert(name.to_owned());
        }
    }

    /// Creates a [valid](Quota::validate) quota, or replaces all limits of an existing quota.
    pub fn put_quota(&mut self, quota: &Quota) {
        self.change_quota(quota.kind, &quota.name, Some(quota));
    }

    /// Deletes a quota.
    pub fn delete_quota(&mut self, kind: QuotaKind, name: &str) {
        self.change_quota(kind, name, None);
    }

    fn change_quota(&mut self, kind: QuotaKind, name: &str, after: Option<&Quota>) {
        let kept = after.map(fields::quota).unwrap_or_default();
        for broker in self.brokers.clone() {
            let before = broker.quotas.get(&(kind, name.to_owned()));
            if before.is_none() && after.is_none() {
                continue;
            }
            let limits = before.into_iter().flat_map(fields::quota);
            let removed = limits.filter(|(limit, _)| !kept.contains_key(limit));
            let losses = removed.map(|(limit, value)| Loss::Limit(format!("{limit}={value}")));
            let change = Change::Quota { kind, before: before.cloned(), after: after.cloned() };
            self.add(&broker.master, name, change, losses.collect());
        }
    }

    /// Counts the messages that the steps lose, and returns the plan. Changes nothing.
    pub async fn finish(self, admin: &Admin) -> Plan {
        let mut plan = self.plan;
        for mut step in std::mem::take(&mut plan.steps) {
            if let Change::Mode { topic, is_new: false, before, after } = &mut step.change
                && before.is_none()
                && !plan.rewrites
            {
                let mode = admin.consume_mode_at(&step.target.address, &step.name, topic).await;
                *before = mode.ok().flatten();
                if *before == Some(*after) {
                    plan.unchanged += 1;
                    continue;
                }
            }
            let restates_retention = plan.restated_retentions.contains(&step.name);
            let lost = lost_messages(admin, &step, restates_retention).await;
            step.losses.extend(lost);
            plan.steps.push(step);
        }
        plan
    }
}
