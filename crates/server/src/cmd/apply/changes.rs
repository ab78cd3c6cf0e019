//! Passes the listed resources to the planner, and selects the resources that `--prune` deletes.

use std::collections::BTreeSet;

use hotfire_client::plan::{
    AccountSettings, BrokerState, Current, Placement, Planner, SECRET_LEN_MIN, is_fifo,
};
use hotfire_client::{ConsumeMode, Master};

use super::definition::{Definition, Listed, Wanted};
use super::json::merge;
use crate::cmd::common::system_names::{is_user_group, is_user_topic};
use crate::failure::Failure;
use crate::term::output;

/// The options that determine a plan.
#[derive(Default)]
pub(super) struct Options<'a> {
    /// The only broker that may change.
    pub(super) broker: Option<&'a str>,
    pub(super) prunes: bool,
    /// Whether the plan is only compared, and never executed.
    pub(super) is_check: bool,
    pub(super) keeps_fifo_placement: bool,
}

/// The comparison of a definition with a cluster.
pub(super) struct Changes<'a> {
    pub(super) current: &'a Current,
    pub(super) definition: &'a Definition,
    pub(super) masters: &'a [Master],
    pub(super) options: &'a Options<'a>,
    /// The account that runs the command.
    pub(super) caller: Option<&'a str>,
}

impl Changes<'_> {
    /// Plans every change. Returns the number of resources to delete.
    pub(super) fn plan(&self, planner: &mut Planner<'_>) -> Result<usize, Failure> {
        let skipped = self.plan_topics(planner)? + self.plan_groups(planner)?;
        if skipped > 0 {
            output::status(&format!("skipped {skipped} system, retry and dead-letter definitions"));
        }
        for broker in &self.current.brokers {
            self.plan_modes(planner, broker);
        }
        for quota in self.definition.quotas.listed.values() {
            planner.put_quota(&quota.wanted);
        }
        self.plan_accounts(planner)?;
        Ok(if self.options.prunes { self.prune(planner) } else { 0 })
    }

    /// Returns the number of skipped built-in topics, which RocketMQ's files always contain.
    fn plan_topics(&self, planner: &mut Planner<'_>) -> Result<usize, Failure> {
        let mut skipped = 0;
        for (name, Listed { origin, wanted }) in &self.definition.topics.listed {
            let is_built_in = !is_user_topic(name, self.masters);
            let keeps_placement = self.options.keeps_fifo_placement
                && self.current.topic(name).iter().any(|(_, config)| is_fifo(config));
            match wanted {
                Wanted::Settings(_) if is_built_in => {
                    return Err(
                        origin.invalid(format!("{name} is a built-in topic; remove the entry"))
                    );
                }
                Wanted::Settings(settings) => {
                    let placement =
                        if keeps_placement { Placement::Existing } else { Placement::Everywhere };
                    planner
                        .put_topic(name, settings, placement)
                        .map_err(|error| origin.invalid(error))?;
                }
                Wanted::Fields { .. } if is_built_in => skipped += 1,
                Wanted::Fields { fields, is_complete } => {
                    for broker in &self.current.brokers {
                        let before = broker.topics.get(name);
                        let mut config = merge::topic(before, fields);
                        if *is_complete {
                            merge::reset_omitted(&mut config.attributes, fields);
                        }
                        if before.is_some() || !keeps_placement {
                            planner.put_topic_on(broker, config);
                        }
                    }
                }
            }
        }
        Ok(skipped)
    }

    /// Returns the number of skipped built-in groups.
    fn plan_groups(&self, planner: &mut Planner<'_>) -> Result<usize, Failure> {
        let mut skipped = 0;
        for (name, Listed { origin, wanted }) in &self.definition.groups.listed {
            match wanted {
                Wanted::Settings(settings) => {
                    if let Some(topic) =
                        settings.modes.keys().find(|topic| self.deletes_topic(topic))
                    {
                        return Err(origin.invalid(format!(
                            "{name} consumes {topic}, so --prune requires it under topics"
                        )));
                    }
                    planner
                        .put_group(name, settings, Placement::Everywhere)
                        .map_err(|error| origin.invalid(error))?;
                }
                Wanted::Fields { .. } if !is_user_group(name) => skipped += 1,
                Wanted::Fields { fields, is_complete } => {
                    for broker in &self.current.brokers {
                        let mut config = merge::group(broker.groups.get(name), fields);
                        if *is_complete {
                            merge::reset_omitted(&mut config.attributes, fields);
                        }
                        planner.put_group_on(broker, config);
                    }
                }
            }
        }
        Ok(skipped)
    }

    /// Plans the table of modes in RocketMQ's format. A YAML file has the modes in its groups.
    fn plan_modes(&self, planner: &mut Planner<'_>, broker: &BrokerState) {
        let Definition { topics, groups, modes, .. } = self.definition;
        for ((group, topic), mode) in &modes.listed {
            let is_listed = groups.listed.contains_key(group) && is_user_group(group);
            if (is_listed || broker.groups.contains_key(group)) && planner.will_host(broker, topic)
            {
                planner.put_mode_on(broker, group, topic, mode.wanted);
            } else {
                let name = &broker.master.name;
                output::warn(&format!(
                    "skipped the mode of {group} on {topic}: {name} lacks the group or topic"
                ));
            }
        }
        for pair @ (group, topic) in broker.popped.iter().flatten() {
            let wanted = groups.listed.get(group).map(|listed| &listed.wanted);
            let is_complete = matches!(wanted, Some(Wanted::Fields { is_complete: true, .. }));
            if is_complete && topics.listed.contains_key(topic) && !modes.listed.contains_key(pair)
            {
                planner.put_mode_on(broker, group, topic, ConsumeMode::Pull);
            }
        }
    }

    fn plan_accounts(&self, planner: &mut Planner<'_>) -> Result<(), Failure> {
        for (name, Listed { origin, wanted }) in &self.definition.accounts.listed {
            let settings = &wanted.settings;
            if self.caller == Some(name.as_str()) && self.locks_out(name, settings) {
                return Err(origin.invalid(format!(
                    "this entry would disable or demote your own account {name}; check `admin` and \
                     `enabled`, or apply the file with another account"
                )));
            }
            for replica in &self.current.replicas {
                let mut settings = settings.clone();
                // A missing account is drift, even if the file has no key for it.
                if self.options.is_check && !replica.accounts.contains_key(name) {
                    settings.change.secret.get_or_insert_with(|| "?".repeat(SECRET_LEN_MIN));
                }
                planner
                    .put_account_on(replica, name, &settings)
                    .map_err(|error| origin.invalid(error))?;
            }
        }
        Ok(())
    }

    /// Returns true if the settings disable the account or revoke its administrator status.
    fn locks_out(&self, name: &str, settings: &AccountSettings) -> bool {
        let is_admin = self.current.account(name).iter().any(|account| account.admin);
        settings.change.disabled == Some(true) || (is_admin && settings.change.admin == Some(false))
    }

    fn deletes_topic(&self, name: &String) -> bool {
        self.options.prunes
            && self.definition.topics.is_unlisted(name, name)
            && is_user_topic(name, self.masters)
    }

    /// Plans the deletion of the unlisted resources, and returns their number.
    fn prune(&self, planner: &mut Planner<'_>) -> usize {
        let Self { current, definition, .. } = self;
        let brokers = || current.brokers.iter();
        let mut groups = BTreeSet::from_iter(brokers().flat_map(|broker| broker.groups.keys()));
        groups.retain(|name| {
            definition.groups.is_unlisted(name, name) && !message::group::treatment(name).is_hidden
        });
        for name in &groups {
            planner.delete_group(name);
        }
        let mut topics = BTreeSet::from_iter(brokers().flat_map(|broker| broker.topics.keys()));
        topics.extend(&current.routed_topics);
        topics.retain(|name| self.deletes_topic(name));
        for name in &topics {
            planner.delete_topic(name);
        }
        let mut quotas = BTreeSet::from_iter(brokers().flat_map(|broker| broker.quotas.keys()));
        quotas.retain(|key| definition.quotas.is_unlisted(key, &key.1));
        for (kind, name) in &quotas {
            planner.delete_quota(*kind, name);
        }
        let mut accounts = BTreeSet::from_iter(
            current.replicas.iter().flat_map(|replica| replica.accounts.keys()),
        );
        accounts.retain(|name| {
            definition.accounts.is_unlisted(name, name) && self.caller != Some(name.as_str())
        });
        for name in &accounts {
            planner.delete_account(name);
        }
        groups.len() + topics.len() + quotas.len() + accounts.len()
    }
}
