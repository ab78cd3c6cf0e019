//! Gives a new broker the settings, accounts, quotas, groups and topics of its cluster.

use std::collections::BTreeSet;

use message::permission;
use protocol::body::{DecommissionState, Quota, TopicConfig};
use protocol::settings::REPLICATED;
use runtime::Boxed;

use super::accounts::AccessPlan;
use super::added_queues::Preparation;
use super::error::ScalingError;
use super::inventory::{Inventory, most_common};
use super::rocketmq::{OrderedTopics, ordered_topics};
use super::steps::JoinAction::{Create, Skip};
use super::steps::{JoinStep, PARTIAL, common_entries};
use super::supported;
use crate::operators::admin::{Admin, Master};
use crate::operators::health::{Finding, is_user_group, reported_in};
use crate::operators::plan::{Change, Plan, is_fifo};

/// The changes that make a broker part of its cluster, from [`Admin::plan_join`].
#[derive(Clone)]
#[non_exhaustive]
pub struct JoinPlan {
    /// The changes in the order of their execution, and the skipped definitions.
    pub steps: Vec<JoinStep>,
    /// The topics that the join creates.
    pub topics: Vec<TopicConfig>,
    /// The groups and topics whose missing offsets become 0.
    pub offsets: Vec<(String, String)>,
    /// Whether the joining broker would deny applications or proxies that a RocketMQ broker accepts: an
    /// account cannot be copied, the accounts are unknown and the joining broker has only
    /// administrators, or RocketMQ accepts unsigned requests and the joining broker has no white list.
    pub lacks_accounts: bool,
    target: Master,
    settings: Vec<(String, String)>,
    access: AccessPlan,
    quotas: Vec<Quota>,
    preparation: Preparation,
    /// The topic that is named after the cluster, if the broker waits for its join.
    cluster_topic: Option<TopicConfig>,
}

impl Admin {
    /// Compares the broker called `name` with the other brokers of its cluster, and changes nothing.
    /// New queues move keys, so FIFO topics are skipped without `include_fifo`.
    ///
    /// # Errors
    /// Returns an error if any broker of the cluster is unavailable, or if the broker cannot join.
    pub async fn plan_join(
        &self,
        name: &str,
        include_fifo: bool,
    ) -> Result<JoinPlan, ScalingError> {
        self.plan_join_boxed(name, include_fifo).await
    }

    /// Returns a boxed future, so that the callers' crates do not compile it again.
    fn plan_join_boxed<'a>(
        &'a self,
        name: &'a str,
        include_fifo: bool,
    ) -> Boxed<'a, Result<JoinPlan, ScalingError>> {
        Box::pin(self.compare_with_cluster(name, include_fifo))
    }

    async fn compare_with_cluster(
        &self,
        name: &str,
        include_fifo: bool,
    ) -> Result<JoinPlan, ScalingError> {
        let cluster = self.cluster_of(name).await?;
        let (target, mut steps) = (&cluster.subject, Vec::new());
        // Every version that supports a join reports this setting.
        if !target.settings.contains_key(DecommissionState::SETTING) {
            return Err(ScalingError::Outdated);
        }
        if !target.is_in_service() {
            return Err(ScalingError::Decommissioning);
        }
        let stats = self.figures_at(&target.master.address).await?;
        if let Some(finding) = reported_in(&stats, name, name).find(Finding::needs_restore) {
            return Err(ScalingError::NeedsRestore(Box::new(finding)));
        }
        // Another broker that has not joined yet would have nothing in common with the cluster.
        let mut sources: Vec<&Inventory> = cluster.others.iter().collect();
        let has_joined = |it: &&Inventory| it.user_topics().next().is_some();
        if sources.iter().any(has_joined) {
            sources.retain(has_joined);
        }
        // The topics of a retiring RocketMQ broker are read-only.
        let is_model = |source: &&Inventory| !source.is_rocketmq() || source.is_in_service();
        if sources.iter().any(is_model) {
            sources.retain(is_model);
        }
        // A broker that waits for its join needs it even if the other brokers are gone.
        if sources.is_empty() && !target.waits_for_join() {
            return Err(ScalingError::NoOtherBroker);
        }

        let all: Vec<_> = sources.iter().map(|it| &it.settings).collect();
        let is_copied = |name: &str| REPLICATED.contains(&name) && name != "brokerPermission";
        let settings =
            common_entries(&mut steps, "setting", &target.settings, &all, is_copied, String::clone);
        compare_delay_levels(target, &sources, &mut steps);
        let access = AccessPlan::new(self, target, &sources, &mut steps).await?;
        let quotas = self.missing_quotas(target, &sources, &mut steps).await?;

        let mut ordered = OrderedTopics::default();
        for source in &sources {
            if source.is_rocketmq() && !include_fifo {
                let found = ordered_topics(self, source).await?;
                ordered.certain.extend(found.certain);
                for (topic, groups) in found.unknown {
                    ordered.unknown.entry(topic).or_default().extend(groups);
                }
            }
        }
        let (mut preparation, mut topic_steps) = (Preparation::default(), Vec::new());
        let mut topics = shared_topics(target, &sources, include_fifo, &ordered, &mut topic_steps);
        topics.iter().for_each(|topic| preparation.add(target, &sources, topic));
        topics.retain(|it| !target.topics.contains_key(&it.topic_name));
        add_groups(&mut preparation, target, &sources, &mut steps);
        supported::check(&topics, preparation.groups.values())?;
        let cluster_topic = target.waits_for_join().then(|| cluster_topic(&target.master));
        if let Some(TopicConfig { topic_name, .. }) = &cluster_topic {
            let detail = "makes the broker visible to RocketMQ's proxies";
            steps.push(JoinStep::new(Create, "topic", topic_name, detail));
        }
        steps.extend(topic_steps);
        Ok(JoinPlan {
            steps,
            topics,
            offsets: preparation.offsets.keys().cloned().collect(),
            lacks_accounts: access.lacks_accounts,
            target: target.master.clone(),
            settings: settings.into_iter().collect(),
            access,
            quotas,
            preparation,
            cluster_topic,
        })
    }

    /// Returns the quotas that all `sources` have in common and that differ on `target`.
    async fn missing_quotas(
        &self,
        target: &Inventory,
        sources: &[&Inventory],
        steps: &mut Vec<JoinStep>,
    ) -> Result<Vec<Quota>, ScalingError> {
        let (own, mut others) = (self.quota_table(&target.master.address).await?, Vec::new());
        for source in sources {
            others.push(self.quota_table(&source.master.address).await?);
        }
        let all: Vec<_> = others.iter().collect();
        let common = common_entries(steps, "quota", &own, &all, |_| true, Quota::describe_limits);
        Ok(common.into_values().collect())
    }

    /// Applies a plan. The topics come last, so clients reach only a broker that is ready for them.
    ///
    /// # Errors
    /// Returns an error if a request fails. Make a new plan to continue.
    pub async fn join(&self, plan: &JoinPlan) -> Result<(), ScalingError> {
        self.join_boxed(plan).await
    }

    fn join_boxed<'a>(&'a self, plan: &'a JoinPlan) -> Boxed<'a, Result<(), ScalingError>> {
        let target = &plan.target;
        let quotas = Vec::from_iter(plan.quotas.iter().map(|quota| {
            let after = Some(quota.clone());
            (quota.name.clone(), Change::Quota { kind: quota.kind, before: None, after })
        }));
        let topics = Vec::from_iter(plan.cluster_topic.iter().chain(&plan.topics).map(|config| {
            (config.topic_name.clone(), Change::Topic { before: None, after: Some(config.clone()) })
        }));
        Box::pin(async move {
            if !plan.settings.is_empty() {
                self.with_retention_confirmed(false)
                    .change_settings_at(&target.address, &plan.settings)
                    .await?;
            }
            plan.access.apply(self, &target.address).await?;
            Plan::copy(self, target, quotas).await?;
            plan.preparation.apply(self, target).await?;
            Ok(Plan::copy(self, target, topics).await?)
        })
    }
}

/// Returns the topic that a broker without `waitForJoin` creates at its startup. RocketMQ's proxy reads
/// users and groups from the brokers of this topic, and registers transaction producers with them.
fn cluster_topic(broker: &Master) -> TopicConfig {
    TopicConfig {
        topic_name: broker.cluster.clone(),
        read_queue_nums: 16,
        write_queue_nums: 16,
        perm: permission::READ | permission::WRITE | permission::INHERIT,
        ..TopicConfig::default()
    }
}

/// Reports delay levels that differ from RocketMQ's, because a running broker cannot change them.
fn compare_delay_levels(target: &Inventory, sources: &[&Inventory], steps: &mut Vec<JoinStep>) {
    const SETTING: &str = "messageDelayLevel";
    let Some(own) = target.settings.get(SETTING) else { return };
    let rocketmq = sources.iter().filter(|source| source.is_rocketmq());
    let mut all = rocketmq.filter_map(|source| source.settings.get(SETTING));
    if let Some(levels) = all.find(|levels| !levels.split_whitespace().eq(own.split_whitespace())) {
        let detail = format!("is {levels} on RocketMQ; set it in broker.conf, and restart");
        steps.push(JoinStep::new(Skip, "setting", SETTING, &detail));
    }
}

/// Returns the user topics that `target` shares with any of `sources` after the join.
fn shared_topics(
    target: &Inventory,
    sources: &[&Inventory],
    include_fifo: bool,
    ordered: &OrderedTopics,
    steps: &mut Vec<JoinStep>,
) -> Vec<TopicConfig> {
    let names: BTreeSet<_> =
        sources.iter().flat_map(|it| it.user_topics()).map(|it| &it.topic_name).collect();
    let mut topics = Vec::new();
    for name in names {
        let configs = || sources.iter().filter_map(|it| it.topics.get(name));
        let Some(common) = most_common(configs()) else { continue };
        let mut add_step =
            |action, detail: &str| steps.push(JoinStep::new(action, "topic", name, detail));
        if let Some(own) = target.topics.get(name) {
            if own != common {
                add_step(Skip, "already exists with other settings");
            }
            topics.push(own.clone());
        } else if configs().count() < sources.len() {
            add_step(Skip, PARTIAL);
        } else if !include_fifo && configs().any(is_fifo) {
            add_step(Skip, "is a FIFO topic, whose keys would move");
        } else if ordered.certain.contains(name) {
            add_step(Skip, "is consumed in order, and its keys would move");
        } else {
            let mut detail = format!("queues: {}", common.write_queue_nums);
            for group in ordered.unknown.get(name).into_iter().flatten() {
                detail += &format!("; unknown whether group {group} consumes it in order");
            }
            add_step(Create, &detail);
            topics.push(common.clone());
        }
    }
    topics
}

/// Adds the common groups to those that the topics need, and lists the whole preparation in `steps`.
fn add_groups(
    preparation: &mut Preparation,
    target: &Inventory,
    sources: &[&Inventory],
    steps: &mut Vec<JoinStep>,
) {
    steps.extend(preparation.groups.keys().map(|name| JoinStep::new(Create, "group", name, "")));
    let all: Vec<_> = sources.iter().map(|it| &it.groups).collect();
    // The operator has created such a group without the attribute that hotfire lacks.
    let is_replaced = |name: &str| {
        let mut configs = all.iter().filter_map(|groups| groups.get(name));
        target.groups.contains_key(name) && configs.any(|it| supported::group_defect(it).is_some())
    };
    let is_other = |name: &str| {
        is_user_group(name) && !preparation.groups.contains_key(name) && !is_replaced(name)
    };
    let common = common_entries(steps, "group", &target.groups, &all, is_other, |_| String::new());
    preparation.groups.extend(common);
    for it in &preparation.modes {
        steps.push(JoinStep::new(
            Create,
            "mode",
            &format!("{} on {}", it.consumer_group, it.topic),
            &it.mode,
        ));
    }
    for (group, topic) in preparation.offsets.keys() {
        steps.push(JoinStep::new(Create, "offset", &format!("{group} on {topic}"), "0"));
    }
}
