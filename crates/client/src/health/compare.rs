//! Finds the accounts, topics, groups, quotas and settings in which the brokers of a cluster differ.
//!
//! Leaders are compared with each other. A follower's accounts and settings also depend on its own
//! files, so they are compared with those of its leader.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use protocol::ResponseCode;
use protocol::body::{DecommissionState, SubscriptionGroupConfig};
use protocol::settings::REPLICATED;

use super::finding::{Finding, Kind};
use super::members::{self, Member};
use super::report::Report;
use super::survey::{Replica, Survey};
use super::user_names::{is_user_group, is_user_topic};
use crate::accounts::to_accounts;
use crate::admin::{Admin, Master};
use crate::error::ClientError;

/// The name under which the white list is compared, among the accounts.
const WHITE_LIST: &str = "globalWhiteRemoteAddresses";

/// The prefix of the groups with which the console and the commands read single queues.
const TOOL_GROUP_PREFIX: &str = "hotfire-";

/// A comparable form of each object, keyed by name. The form of an account contains its secret key.
/// A group with the default settings is an empty string.
type Table = BTreeMap<String, String>;

/// The tables of one replica, keyed by the kind of their differences. An unknown table is absent.
struct Definitions<'a> {
    replica: &'a Replica,
    tables: BTreeMap<Kind, Table>,
    decommission: Option<DecommissionState>,
    /// The replicated and the local settings.
    settings: Option<Table>,
    /// The secret keys and white lists by account, or `None` if the replica denied the request.
    secrets: Option<Table>,
}

impl Definitions<'_> {
    /// Adds the secrets to the accounts that are compared.
    fn include_secrets(&mut self) {
        let Some(accounts) = self.tables.get_mut(&Kind::AccountDiffers) else { return };
        for (name, secret) in self.secrets.iter().flatten() {
            accounts.entry(name.clone()).or_default().push_str(secret);
        }
    }
}

impl Admin {
    /// Reads the definitions of the running replicas in `survey`, and returns their differences. A
    /// concurrent change can appear as a difference.
    pub async fn compare(&self, survey: &Survey) -> Report {
        let masters = survey.known.masters();
        let running = survey.replicas.iter().filter(|it| !it.is_down());
        let mut all: Vec<_> = running
            .map(|replica| Definitions {
                replica,
                tables: BTreeMap::new(),
                decommission: None,
                settings: None,
                secrets: Some(Table::new()),
            })
            .collect();
        let results = join_all(all.iter_mut().map(|it| self.read_tables(it, &masters))).await;
        // Secrets from only some of the replicas would make every account differ.
        let omits_secrets = all.iter().any(|read| read.secrets.is_none());
        if !omits_secrets {
            for read in &mut all {
                read.include_secrets();
            }
        }
        let missed = all
            .iter()
            .zip(results)
            .filter_map(|(it, result)| Some(it.replica.missed(result.err()?)));
        let mut report = Report {
            findings: differences(&all),
            missed: missed.collect(),
            omits_secrets,
            ..Report::default()
        };
        for name in survey.known.brokers.keys() {
            let with_settings = |replica| {
                let read =
                    all.iter().find(|read| std::ptr::eq(read.replica, std::ptr::from_ref(replica)));
                Member { replica, settings: read.and_then(|read| read.settings.as_ref()) }
            };
            let members: Vec<_> = survey.replicas_of(name).into_iter().map(with_settings).collect();
            report.findings.extend(members::differences(name, &members));
            report.guarantees.push(members::guarantee(name, &members));
        }
        report.findings.sort();
        report
    }

    async fn read_tables(
        &self,
        into: &mut Definitions<'_>,
        masters: &[Master],
    ) -> Result<(), ClientError> {
        let address = &into.replica.address;
        let mut settings = self.settings_at(address).await?;
        let is_on =
            |name: &str| settings.get(name).is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let has_acl = is_on("aclEnable") || is_on("authenticationEnabled");
        into.decommission = settings
            .get(DecommissionState::SETTING)
            .and_then(|it| DecommissionState::from_name(it));
        into.settings = Some(settings.clone());
        settings.retain(|name, _| REPLICATED.contains(&name.as_str()));
        into.tables.insert(Kind::SettingDiffers, settings);
        if into.replica.is_leader() {
            into.tables.insert(Kind::TopicDiffers, self.topic_table(address, masters).await?);
            into.tables.insert(Kind::GroupDiffers, self.group_table(address).await?);
            let quotas = self.quota_table(address).await?.into_iter();
            let quotas = quotas.map(|(subject, quota)| (subject, quota.describe_limits()));
            into.tables.insert(Kind::QuotaDiffers, quotas.collect());
        }
        let accounts = match self.account_tables(address).await {
            Err(ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ..
            }) => return Ok(()),
            Err(ClientError::Refused { code: ResponseCode::SYSTEM_ERROR, .. }) if !has_acl => {
                Table::new()
            }
            tables => {
                let (accounts, secrets) = tables?;
                into.secrets = secrets;
                accounts
            }
        };
        into.tables.insert(Kind::AccountDiffers, accounts);
        Ok(())
    }

    async fn topic_table(&self, address: &str, masters: &[Master]) -> Result<Table, ClientError> {
        let topics =
            self.topics_at(address).await?.into_iter().filter(|it| is_user_topic(&it.0, masters));
        Ok(topics
            .map(|(name, it)| (name, format!("{:?}", (it.attributes, it.order, it.perm))))
            .collect())
    }

    async fn group_table(&self, address: &str) -> Result<Table, ClientError> {
        let form = |config| {
            let config = SubscriptionGroupConfig { group_name: String::new(), ..config };
            if config == SubscriptionGroupConfig::default() {
                String::new()
            } else {
                format!("{config:?}")
            }
        };
        let groups = self.groups_at(address).await?.into_iter().filter(|it| is_user_group(&it.0));
        Ok(groups.map(|(name, config)| (name, form(config))).collect())
    }

    /// Returns the accounts without their secrets, and the secrets if the client may read them.
    async fn account_tables(&self, address: &str) -> Result<(Table, Option<Table>), ClientError> {
        let (users, acls) = self.users_at(address).await?;
        let mut table: Table =
            users.iter().map(|it| (it.username.clone(), it.password.clone())).collect();
        let mut accounts = Table::new();
        for account in to_accounts(users, acls) {
            accounts.insert(account.name.clone(), format!("{account:?}"));
        }
        let mut config = match self.acl_config_at(address).await {
            Err(error) if error.is_denied() => return Ok((accounts, None)),
            config => config?.unwrap_or_default(),
        };
        for account in config.plain_access_configs {
            table.entry(account.access_key).or_default().push_str(&account.white_remote_address);
        }
        config.global_white_addrs.sort();
        table
            .entry(WHITE_LIST.to_owned())
            .or_default()
            .push_str(&config.global_white_addrs.join(" "));
        table.retain(|_, form| !form.is_empty());
        Ok((accounts, Some(table)))
    }
}

fn differences(all: &[Definitions<'_>]) -> Vec<Finding> {
    let (leaders, followers): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.replica.is_leader());
    let mut clusters: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for leader in &leaders {
        clusters.entry(&leader.replica.cluster).or_default().push(*leader);
    }
    let mut findings: Vec<_> = clusters.into_values().flat_map(compare_leaders).collect();
    findings.extend(leaders.iter().copied().filter_map(pending_decommission));
    for Definitions { replica, tables, .. } in followers {
        let Some(leader) = leaders.iter().find(|it| it.replica.broker == replica.broker) else {
            continue;
        };
        for (kind, table) in tables {
            let Some(expected) = leader.tables.get(kind) else { continue };
            for name in table.keys().chain(expected.keys()).collect::<BTreeSet<_>>() {
                let (value, expected) = (table.get(name), expected.get(name));
                if value != expected && (requires_presence(*kind) || value.and(expected).is_some())
                {
                    let difference = describe(*kind, value, expected);
                    let detail =
                        format!("{difference} on {}, unlike on its leader", replica.label());
                    findings.push(Finding::new(*kind, &replica.broker, name, detail));
                }
            }
        }
    }
    findings.sort();
    findings
}

fn pending_decommission(leader: &Definitions<'_>) -> Option<Finding> {
    let is_pending = |it: &DecommissionState| {
        matches!(it, DecommissionState::Draining | DecommissionState::Closed)
    };
    let (name, state) = (&leader.replica.broker, leader.decommission.filter(is_pending)?);
    let detail = format!("the broker is {} and receives no new messages", state.name());
    Some(Finding::new(Kind::DecommissionPending, name, name, detail))
}

/// Compares the leaders of one cluster.
fn compare_leaders(mut leaders: Vec<&Definitions<'_>>) -> Vec<Finding> {
    let topic_count = |it: &Definitions<'_>| it.tables.get(&Kind::TopicDiffers).map(Table::len);
    let topics = leaders.iter().filter_map(|it| it.tables.get(&Kind::TopicDiffers));
    let total = topics.flat_map(Table::keys).collect::<BTreeSet<_>>().len();
    let mut findings = Vec::new();
    // A new broker differs in everything, and must not outvote the others.
    for new in leaders.extract_if(.., |it| total > 0 && topic_count(it) == Some(0)) {
        let name = &new.replica.broker;
        findings.push(Finding::new(
            Kind::BrokerNotJoined,
            name,
            name,
            "the broker has no user topic",
        ));
    }
    let have_same_topics = leaders.iter().all(|it| topic_count(it) == Some(total));
    for kind in Kind::ALL.iter().copied() {
        let tables: Vec<_> = leaders
            .iter()
            .filter_map(|it| Some((&*it.replica.broker, it.tables.get(&kind)?)))
            .collect();
        for name in tables.iter().flat_map(|it| it.1.keys()).collect::<BTreeSet<_>>() {
            let mut values: Vec<_> =
                tables.iter().map(|(broker, it)| (*broker, it.get(name))).collect();
            // Consumers create a group with the default settings only on the brokers of their topics.
            let is_automatic = (!have_same_topics || name.starts_with(TOOL_GROUP_PREFIX))
                && values.iter().all(|it| it.1.is_none_or(String::is_empty));
            values.retain(|it| it.1.is_some() || requires_presence(kind) && !is_automatic);
            findings.extend(outliers(kind, name, &values));
        }
    }
    findings
}

/// Returns true if a missing object is a difference. Brokers can host different topics, and their
/// versions can have different settings.
fn requires_presence(kind: Kind) -> bool {
    matches!(kind, Kind::AccountDiffers | Kind::GroupDiffers | Kind::QuotaDiffers)
}

/// Reports each broker whose value is not more common than every other value.
fn outliers(kind: Kind, name: &str, values: &[(&str, Option<&String>)]) -> Vec<Finding> {
    let mut variants: BTreeMap<Option<&String>, Vec<&str>> = BTreeMap::new();
    for (broker, value) in values {
        variants.entry(*value).or_default().push(broker);
    }
    let mut findings = Vec::new();
    for (value, brokers) in &variants {
        let rival = variants.iter().filter(|it| it.0 != value).max_by_key(|it| it.1.len());
        let Some((expected, others)) = rival.filter(|it| it.1.len() >= brokers.len()) else {
            continue;
        };
        let detail =
            format!("{}, unlike on {}", describe(kind, *value, *expected), others.join(", "));
        findings.extend(brokers.iter().map(|broker| Finding::new(kind, broker, name, &detail)));
    }
    findings
}

/// Describes a value that is not `expected`. Only the value of a setting or quota is shown.
fn describe(kind: Kind, value: Option<&String>, expected: Option<&String>) -> String {
    match (value, expected) {
        (Some(value), _) if matches!(kind, Kind::SettingDiffers | Kind::QuotaDiffers) => {
            format!("is {value}")
        }
        (None, _) => "is missing".to_owned(),
        (_, None) => "exists".to_owned(),
        _ => "has another definition".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_minority_or_both_sides_of_a_tie_are_reported_without_secret_keys() {
        let (old, new) = ("old-secret".to_owned(), "new-secret".to_owned());
        let values = [("a", Some(&old)), ("b", Some(&new)), ("c", Some(&new)), ("d", None)];
        for (count, expected) in [(1, ""), (2, "ba"), (3, "a"), (4, "da")] {
            let findings = outliers(Kind::AccountDiffers, "the-shop", &values[..count]);
            assert!(!format!("{findings:?}").contains("secret"));
            assert_eq!(findings.into_iter().map(|it| it.broker).collect::<String>(), expected);
        }
    }
}
