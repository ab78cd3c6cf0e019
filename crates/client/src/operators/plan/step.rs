//! A plan and its steps.

use std::collections::BTreeSet;
use std::fmt;

use protocol::body::{Quota, QuotaKind, SubscriptionGroupConfig, TopicConfig};
use serde_json::{Map, Value, json};
use text::grouped;

use super::fields::{self, Difference, compare};
use super::loss::{Loss, LossKind};
use super::rules;
use crate::operators::accounts::{Account, AccountChange};
use crate::operators::admin::{Master, Move, ResetTo};
use crate::operators::group_settings::ConsumeMode;

/// The steps that lead from the current state to the wanted state.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Plan {
    /// The steps, in the order in which they were planned.
    pub steps: Vec<Step>,
    /// The number of definitions that need no step, summed over the brokers.
    pub unchanged: usize,
    /// The accounts whose secret key is set without a comparison, because the caller cannot read it.
    pub unverified_secrets: BTreeSet<String>,
    /// Whether the plan also writes unchanged definitions.
    pub(super) rewrites: bool,
    /// Whether the plan copies definitions to one broker, always with bulk requests or one at a time.
    pub(super) is_copy: bool,
    /// The existing topics whose retention the caller has specified in such a plan.
    pub(super) restated_retentions: BTreeSet<String>,
    /// The topics that groups may already consume from other brokers.
    pub(super) spreading: BTreeSet<String>,
    /// The accounts that no replica has yet.
    pub(super) new_accounts: BTreeSet<String>,
    /// The accounts that only some replicas of a broker have.
    pub(super) partial_accounts: BTreeSet<String>,
}

impl Plan {
    /// Returns true if any step has a loss.
    pub fn has_losses(&self) -> bool {
        self.steps.iter().any(|step| !step.losses.is_empty())
    }

    /// Returns the steps to show and to count. Each running replica has its own step for an account, so
    /// that a replica that does not replicate cannot keep a revoked key. Equal steps of one broker name
    /// appear once.
    pub fn changes(&self) -> Vec<&Step> {
        let mut seen = BTreeSet::new();
        let is_distinct = |step: &&Step| {
            step.kind() != Kind::Account || {
                let differences =
                    Vec::from_iter(step.differences().iter().map(ToString::to_string));
                seen.insert((step.target.name.clone(), step.name.clone(), differences))
            }
        };
        self.steps.iter().filter(is_distinct).collect()
    }

    /// Returns the kinds of all losses.
    pub fn loss_kinds(&self) -> BTreeSet<LossKind> {
        self.steps.iter().flat_map(|step| &step.losses).map(Loss::kind).collect()
    }

    /// Appends a step without losses, for a caller that has already compared the definitions.
    pub fn push(&mut self, target: &Master, name: &str, change: Change) {
        self.steps.push(Step::new(target, name, change, Vec::new()));
    }

    /// Appends a [`Change::Reset`] for each of `masters` that has a queue among `moves`, which
    /// [`Admin::plan_reset`](crate::Admin::plan_reset) has returned for one topic.
    pub fn push_reset(
        &mut self,
        masters: &[Master],
        group: &str,
        to: Option<ResetTo>,
        moves: &[Move],
    ) {
        for master in masters {
            let own = moves.iter().filter(|planned| planned.queue.broker_name == master.name);
            let moves = Vec::from_iter(own.cloned());
            if let Some(topic) = moves.first().map(|planned| planned.queue.topic.clone()) {
                self.push(master, group, Change::Reset { topic, to, moves });
            }
        }
    }
}

/// A type of definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Kind {
    /// A topic.
    Topic,
    /// A consumer group.
    Group,
    /// The mode in which a group consumes a topic.
    Mode,
    /// An account.
    Account,
    /// A quota.
    Quota,
}

impl Kind {
    /// Returns the name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::Mode => "mode",
            Self::Account => "account",
            Self::Quota => "quota",
        }
    }
}

/// The effect of a step on its definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Operation {
    /// Adds the definition.
    Create,
    /// Changes the definition.
    Update,
    /// Removes the definition.
    Delete,
    /// Deletes a topic's messages, and keeps the topic.
    Purge,
}

impl Operation {
    /// Returns the verb in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Purge => "purge",
        }
    }
}

/// A definition before and after a step. `None` means that the definition does not exist.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Change {
    /// A change to a topic.
    Topic {
        /// The current configuration.
        before: Option<TopicConfig>,
        /// The new configuration.
        after: Option<TopicConfig>,
    },
    /// The deletion of a topic's messages.
    Purge,
    /// A change to a consumer group.
    Group {
        /// The current configuration.
        before: Option<SubscriptionGroupConfig>,
        /// The new configuration.
        after: Option<SubscriptionGroupConfig>,
    },
    /// A change to the mode of the group that the step names.
    Mode {
        /// The consumed topic.
        topic: String,
        /// Whether the plan also creates the group or the topic.
        is_new: bool,
        /// The current mode, or `None` if it is new or unknown.
        before: Option<ConsumeMode>,
        /// The new mode.
        after: ConsumeMode,
    },
    /// A change to an account.
    Account {
        /// The current account.
        before: Option<Account>,
        /// The new account.
        after: Option<Account>,
        /// The edit that the broker receives.
        edit: AccountChange,
    },
    /// A change to a quota.
    Quota {
        /// The type of the limited resource.
        kind: QuotaKind,
        /// The current limits.
        before: Option<Quota>,
        /// The new limits.
        after: Option<Quota>,
    },
    /// A change to the offsets of the group that the step names.
    Reset {
        /// The consumed topic.
        topic: String,
        /// The position for all queues, or `None` to set only the exact offsets in `moves`.
        to: Option<ResetTo>,
        /// The offsets of the broker's queues before and after the step.
        moves: Vec<Move>,
    },
}

/// A change to one definition on one broker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Step {
    /// The broker, or the replica for an account.
    pub target: Master,
    /// The name of the topic, group or account.
    pub name: String,
    /// The values before and after the step.
    pub change: Change,
    /// The effects that need a confirmation.
    pub losses: Vec<Loss>,
    /// The groups that consume a deleted or purged topic, after [`Plan::add_consumers`]. This is
    /// `None` if the broker failed to list them.
    pub consumers: Option<Vec<Consumers>>,
}

/// The consumers of one group. A number is `None` if the broker failed to report it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consumers {
    /// The consumer group.
    pub group: String,
    /// The number of connected consumers.
    pub connected: Option<usize>,
    /// The number of unconsumed messages of the topic.
    pub lag: Option<u64>,
}

/// Formats the consumers as `billing (connected: 2, lag: 40)`.
impl fmt::Display for Consumers {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = |count: Option<u64>| count.map_or("unknown".to_owned(), grouped);
        let connected = number(self.connected.map(|count| count as u64));
        write!(to, "{} (connected: {connected}, lag: {})", self.group, number(self.lag))
    }
}

impl Step {
    pub(super) fn new(target: &Master, name: &str, change: Change, losses: Vec<Loss>) -> Self {
        let consumers = Some(Vec::new());
        Self { target: target.clone(), name: name.to_owned(), change, losses, consumers }
    }

    /// Returns the type of the changed definition.
    pub fn kind(&self) -> Kind {
        match self.change {
            Change::Topic { .. } | Change::Purge => Kind::Topic,
            Change::Group { .. } | Change::Reset { .. } => Kind::Group,
            Change::Mode { .. } => Kind::Mode,
            Change::Account { .. } => Kind::Account,
            Change::Quota { .. } => Kind::Quota,
        }
    }

    /// Returns the effect on the definition.
    pub fn operation(&self) -> Operation {
        let exists = match &self.change {
            Change::Purge => return Operation::Purge,
            Change::Reset { .. } => return Operation::Update,
            Change::Topic { before, after } => (before.is_some(), after.is_some()),
            Change::Group { before, after } => (before.is_some(), after.is_some()),
            Change::Mode { is_new, .. } => (!*is_new, true),
            Change::Account { before, after, .. } => (before.is_some(), after.is_some()),
            Change::Quota { before, after, .. } => (before.is_some(), after.is_some()),
        };
        match exists {
            (_, false) => Operation::Delete,
            (false, true) => Operation::Create,
            (true, true) => Operation::Update,
        }
    }

    /// Returns the changed fields. The result never contains a secret key.
    pub fn differences(&self) -> Vec<Difference> {
        let difference = |field: &str, before: Option<&str>, after: &str| Difference {
            field: field.to_owned(),
            before: before.map(str::to_owned),
            after: Some(after.to_owned()),
        };
        match &self.change {
            Change::Purge => Vec::new(),
            Change::Reset { topic, moves, .. } => {
                Vec::from_iter(moves.iter().map(|planned| Difference {
                    field: format!("offset of {topic}:{}", planned.queue.queue_id),
                    before: planned.from.map(|offset| offset.to_string()),
                    after: Some(planned.to.to_string()),
                }))
            }
            Change::Topic { before, after } => {
                compare(before.as_ref(), after.as_ref(), fields::topic)
            }
            Change::Group { before, after } => {
                compare(before.as_ref(), after.as_ref(), fields::group)
            }
            Change::Quota { before, after, .. } => {
                compare(before.as_ref(), after.as_ref(), fields::quota)
            }
            Change::Mode { before, after, .. } if *before == Some(*after) => Vec::new(),
            Change::Mode { is_new, before, after, .. } => {
                let before = (!*is_new).then_some(before.map_or("unknown", ConsumeMode::name));
                vec![difference("mode", before, after.name())]
            }
            Change::Account { before, after, edit } => {
                let mut all = compare(before.as_ref(), after.as_ref(), fields::account);
                if edit.secret.is_some() {
                    let before = before.is_some().then_some("(old key)");
                    all.push(difference("secret", before, "(new key)"));
                }
                all
            }
        }
    }

    /// Returns the [differences](Self::differences), without the default values of a new definition.
    pub fn notable_differences(&self) -> Vec<Difference> {
        let defaults = match &self.change {
            Change::Topic { before: None, after: Some(config) } => {
                let write_queue_nums = config.read_queue_nums;
                let mut defaults =
                    fields::topic(&TopicConfig { write_queue_nums, ..Default::default() });
                defaults.remove("queues");
                defaults
            }
            Change::Group { before: None, .. } => {
                fields::group(&SubscriptionGroupConfig::default())
            }
            Change::Account { before: None, .. } => {
                fields::account(&rules::edited(&self.name, None, &AccountChange::default()))
            }
            _ => return self.differences(),
        };
        let mut differences = self.differences();
        differences
            .retain(|difference| defaults.get(&difference.field) != difference.after.as_ref());
        differences
    }

    /// Returns true if the step shortens a retention and thereby deletes unconsumed or tiered messages.
    pub fn expires_messages(&self) -> bool {
        self.losses.iter().any(|loss| matches!(loss, Loss::Retention(_)))
    }

    /// Returns the type and the name of the definition, such as `quota of topic Orders`.
    pub fn subject(&self) -> String {
        let name = &self.name;
        match &self.change {
            Change::Mode { topic, .. } => format!("mode of group {name} for topic {topic}"),
            Change::Quota { kind, .. } => format!("quota of {} {name}", kind.name()),
            _ => format!("{} {name}", self.kind().name()),
        }
    }

    /// Returns the step with its differences and losses as a JSON object.
    pub fn to_json(&self) -> Value {
        let mut changed = Map::new();
        for Difference { field, before, after } in self.differences() {
            changed.insert(field, json!({ "from": before, "to": after }));
        }
        let kinds = BTreeSet::from_iter(self.losses.iter().map(Loss::kind));
        let consumers = self.consumers.as_ref().map(|all| {
            Vec::from_iter(all.iter().map(|Consumers { group, connected, lag }| {
                json!({ "group": group, "connected": connected, "lag": lag })
            }))
        });
        let mut object = json!({
            "broker": self.target.name,
            "address": self.target.address,
            "action": self.operation().name(),
            "kind": self.kind().name(),
            "name": self.name,
            "fields": changed,
            "losses": Vec::from_iter(self.losses.iter().map(Loss::to_string)),
            "lossKinds": Vec::from_iter(kinds.into_iter().map(LossKind::name)),
        });
        match &self.change {
            Change::Mode { topic, .. } => object["topic"] = json!(topic),
            Change::Purge | Change::Topic { after: None, .. } => {
                object["consumers"] = json!(consumers)
            }
            Change::Quota { kind, .. } => object["quotaKind"] = json!(kind.name()),
            _ => {}
        }
        object
    }
}

/// Formats the step as `update topic Orders on broker-a`.
impl fmt::Display for Step {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{} {} on {}", self.operation().name(), self.subject(), self.target.name)?;
        if self.kind() == Kind::Account {
            write!(to, " ({})", self.target.address)?;
        }
        Ok(())
    }
}
