//! Finds the accounts, topics, groups, quotas and settings in which the brokers of a cluster differ.
//!
//! Leaders are compared with each other. A follower's accounts and settings also depend on its own
//! files, so they are compared with those of its leader.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use message::group;
use protocol::ResponseCode;
use protocol::body::{DecommissionState, SubscriptionGroupConfig};
use protocol::settings::{REPLICATED, WAIT_FOR_JOIN};
use runtime::Boxed;

use super::availability;
use super::finding::{Finding, Kind};
use super::members::{self, Member};
use super::report::Report;
use super::settings::{Scope, differing_keys, normalize};
use super::survey::{Replica, Survey};
use super::user_names::{is_read_only, is_reserved_topic, is_user_group, is_user_topic};
use crate::error::ClientError;
use crate::operators::accounts::to_accounts;
use crate::operators::admin::{Admin, Master};
use crate::operators::definitions::{Definitions, Status, Table};

/// The name under which the white list is compared, among the accounts.
const WHITE_LIST: &str = "globalWhiteRemoteAddresses";

const LEADER_TABLES: &[Table] = &[
    Table::Settings,
    Table::Topics,
    Table::Groups,
    Table::Quotas,
    Table::Accounts,
    Table::AclFiles,
];
const ROCKETMQ_MASTER_TABLES: &[Table] = &[
    Table::Settings,
    Table::Topics,
    Table::SystemTopics,
    Table::Groups,
    Table::Quotas,
    Table::Accounts,
    Table::AclFiles,
];
const FOLLOWER_TABLES: &[Table] = &[Table::Settings, Table::Accounts, Table::AclFiles];

/// A comparable form of each object, keyed by name. The form of an account contains its secret key.
/// A group with the default settings is an empty string.
type Forms = BTreeMap<String, String>;

/// The tables of one replica, keyed by the kind of their differences. An unknown table is absent.
struct Comparable<'a> {
    replica: &'a Replica,
    tables: BTreeMap<Kind, Forms>,
    decommission: Option<DecommissionState>,
    /// See [`is_read_only`].
    is_read_only: bool,
    /// Whether the broker keeps the cluster's system topics out of the routes.
    waits_for_join: bool,
    /// The replicated and the local settings.
    settings: Option<Forms>,
    /// The secret keys and white lists by account, or `None` if the replica denied the request.
    secrets: Option<Forms>,
}

impl<'a> Comparable<'a> {
    /// Converts the tables that the replica has returned.
    fn new(replica: &'a Replica, read: &Definitions, masters: &[Master]) -> Self {
        let is_read = |table| read.status(table) == Some(Status::Read);
        let mut tables = BTreeMap::new();
        if is_read(Table::Settings) {
            let mut replicated = read.settings.clone();
            replicated.retain(|name, _| REPLICATED.contains(&name.as_str()));
            tables.insert(Kind::SettingDiffers, replicated);
        }
        if is_read(Table::Topics) {
            let topics = read.topics.iter().filter(|(name, _)| {
                is_user_topic(name, masters)
                    && !is_reserved_topic(name, &read.system_topics, &read.settings)
            });
            let forms = topics.map(|(name, config)| {
                (name.clone(), format!("{:?}", (&config.attributes, config.order, config.perm)))
            });
            tables.insert(Kind::TopicDiffers, forms.collect());
        }
        if is_read(Table::Groups) {
            let groups = read.groups.iter().filter(|(name, _)| is_user_group(name));
            let forms = groups.map(|(name, config)| (name.clone(), group_form(config)));
            tables.insert(Kind::GroupDiffers, forms.collect());
        }
        if matches!(read.status(Table::Quotas), Some(Status::Read | Status::Unsupported)) {
            let forms = read.quotas.iter().map(|quota| (quota.subject(), quota.describe_limits()));
            tables.insert(Kind::QuotaDiffers, forms.collect());
        }
        let state = read.settings.get(DecommissionState::SETTING);
        Self {
            replica,
            tables,
            decommission: state.and_then(|name| DecommissionState::from_name(name)),
            is_read_only: is_read_only(&read.topics, &read.system_topics, &read.settings, masters),
            waits_for_join: is_read(Table::Topics)
                && read
                    .settings
                    .get(WAIT_FOR_JOIN)
                    .is_some_and(|it| it.eq_ignore_ascii_case("true"))
                && !read.topics.contains_key(&replica.cluster),
            settings: is_read(Table::Settings).then(|| read.settings.clone()),
            secrets: Some(Forms::new()),
        }
    }

    /// Adds the accounts, which are read last. Returns an error if the comparison is incomplete.
    fn add_accounts(&mut self, mut read: Definitions) -> Result<(), ClientError> {
        let error = read.error.take();
        let has_acl = ["aclEnable", "authenticationEnabled"].iter().any(|name| {
            read.settings.get(*name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
        });
        match (read.status(Table::Accounts), error) {
            (_, None) => self.secrets = Some(secrets(&read)),
            (Some(Status::Unsupported), _) => return Ok(()),
            _ if read.status(Table::AclFiles) == Some(Status::Denied) => self.secrets = None,
            // A broker without access control has no accounts.
            (Some(_), Some(ClientError::Refused { code: ResponseCode::SYSTEM_ERROR, .. }))
                if !has_acl =>
            {
                read = Definitions::default()
            }
            (_, Some(error)) => return Err(error),
        }
        let accounts = to_accounts(read.users, read.acls).into_iter();
        let forms = accounts.map(|account| (account.name.clone(), format!("{account:?}")));
        self.tables.insert(Kind::AccountDiffers, forms.collect());
        Ok(())
    }

    /// Returns true if this is a RocketMQ broker whose sends have moved to one of the hotfire `leaders`.
    fn is_retiring_rocketmq(&self, leaders: &[&Self]) -> bool {
        let is_rocketmq = self.settings.is_some() && self.decommission.is_none();
        let Some(topics) = self.tables.get(&Kind::TopicDiffers) else { return false };
        let has_taken_over = |leader: &&Self| {
            let mut names =
                leader.tables.get(&Kind::TopicDiffers).into_iter().flat_map(Forms::keys);
            leader.decommission.is_some()
                && !leader.is_read_only
                && names.any(|name| topics.contains_key(name))
        };
        is_rocketmq && self.is_read_only && leaders.iter().any(has_taken_over)
    }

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
        self.compare_boxed(survey).await
    }

    /// Returns a boxed future, so that the callers' crates do not compile it again.
    fn compare_boxed<'a>(&'a self, survey: &'a Survey) -> Boxed<'a, Report> {
        let mut running =
            Vec::from_iter(survey.replicas.iter().filter(|replica| !replica.is_down()));
        // A standby without its link has outdated definitions, and has its own finding.
        running.retain(|replica| !survey.is_lagging_standby(replica));
        let mut reads = Vec::new();
        for &replica in &running {
            let tables = match (replica.is_leader(), replica.runs_rocketmq()) {
                (true, true) => ROCKETMQ_MASTER_TABLES,
                (true, false) => LEADER_TABLES,
                (false, _) => FOLLOWER_TABLES,
            };
            reads.push(Definitions::read(self, &replica.address, tables));
        }
        Box::pin(async move { to_report(survey, running, join_all(reads).await) })
    }
}

/// Compares the definitions that were read from the `running` replicas.
fn to_report(survey: &Survey, running: Vec<&Replica>, reads: Vec<Definitions>) -> Report {
    let masters = survey.known.masters();
    let mut all = Vec::new();
    let mut missed = Vec::new();
    for (replica, read) in running.into_iter().zip(reads) {
        let mut comparable = Comparable::new(replica, &read, &masters);
        if let Err(error) = comparable.add_accounts(read) {
            missed.push(replica.missed(error));
        }
        all.push(comparable);
    }
    // Secrets from only some of the replicas would make every account differ.
    let omits_secrets = all.iter().any(|read| read.secrets.is_none());
    if !omits_secrets {
        for read in &mut all {
            read.include_secrets();
        }
    }
    let mut report =
        Report { findings: differences(&all), missed, omits_secrets, ..Report::default() };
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

fn group_form(config: &SubscriptionGroupConfig) -> String {
    let config = SubscriptionGroupConfig { group_name: String::new(), ..config.clone() };
    if config == SubscriptionGroupConfig::default() { String::new() } else { format!("{config:?}") }
}

/// Returns the secret keys and white lists, by account.
fn secrets(read: &Definitions) -> Forms {
    let mut forms: Forms =
        read.users.iter().map(|user| (user.username.clone(), user.password.clone())).collect();
    for account in &read.acl_files.plain_access_configs {
        forms
            .entry(account.access_key.clone())
            .or_default()
            .push_str(&account.white_remote_address);
    }
    let mut addresses = read.acl_files.global_white_addrs.clone();
    addresses.sort();
    forms.entry(WHITE_LIST.to_owned()).or_default().push_str(&addresses.join(" "));
    forms.retain(|_, form| !form.is_empty());
    forms
}

fn differences(all: &[Comparable<'_>]) -> Vec<Finding> {
    let (leaders, followers): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.replica.is_leader());
    let mut clusters: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for leader in &leaders {
        clusters.entry(&leader.replica.cluster).or_default().push(*leader);
    }
    let mut findings: Vec<_> = clusters.into_values().flat_map(compare_leaders).collect();
    findings.extend(leaders.iter().copied().filter_map(pending_decommission));
    for Comparable { replica, tables, .. } in followers {
        let Some(leader) = leaders.iter().find(|it| it.replica.broker == replica.broker) else {
            continue;
        };
        for (kind, table) in tables {
            let Some(expected) = leader.tables.get(kind) else { continue };
            if *kind == Kind::AccountDiffers
                && replica.runs_rocketmq() != leader.replica.runs_rocketmq()
            {
                continue;
            }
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

fn pending_decommission(leader: &Comparable<'_>) -> Option<Finding> {
    let is_pending = |it: &DecommissionState| {
        matches!(it, DecommissionState::Draining | DecommissionState::Closed)
    };
    let (name, state) = (&leader.replica.broker, leader.decommission.filter(is_pending)?);
    let detail = format!("the broker is {} and receives no new messages", state.name());
    Some(Finding::new(Kind::DecommissionPending, name, name, detail))
}

fn rocketmq_decommission(leader: &Comparable<'_>) -> Finding {
    let name = &leader.replica.broker;
    let detail = "the broker has only read-only topics and receives no new messages";
    let fix = format!(
        "stop the broker after `hotfire broker decommission {name}` has finished, or add `--cancel`"
    );
    Finding { fix, ..Finding::new(Kind::DecommissionPending, name, name, detail) }
}

/// Compares the leaders of one cluster.
fn compare_leaders(mut leaders: Vec<&Comparable<'_>>) -> Vec<Finding> {
    let topic_count = |it: &Comparable<'_>| it.tables.get(&Kind::TopicDiffers).map(Forms::len);
    let topics = leaders.iter().filter_map(|it| it.tables.get(&Kind::TopicDiffers));
    let total = topics.flat_map(Forms::keys).collect::<BTreeSet<_>>().len();
    let mut findings = Vec::new();
    // A new broker differs in everything, and must not outvote the others.
    for new in leaders.extract_if(.., |it| total > 0 && topic_count(it) == Some(0)) {
        findings.push(not_joined(new.replica, "the broker has no user topic"));
    }
    for new in leaders.extract_if(.., |it| it.waits_for_join) {
        findings.push(not_joined(new.replica, "the broker waits for its join"));
    }
    let (retiring, staying): (Vec<_>, Vec<_>) =
        leaders.iter().copied().partition(|leader| leader.is_retiring_rocketmq(&leaders));
    findings.extend(retiring.into_iter().map(rocketmq_decommission));
    findings.extend(compare_files(&leaders));
    let have_same_topics = leaders.iter().all(|it| topic_count(it) == Some(total));
    let (rocketmq, hotfire): (Vec<_>, Vec<_>) =
        leaders.iter().copied().partition(|leader| leader.replica.runs_rocketmq());
    let sets = Kind::ALL.iter().flat_map(|&kind| match kind {
        // An update of a retiring broker's permissions would cancel its decommission.
        Kind::TopicDiffers => vec![(kind, &staying)],
        // RocketMQ describes an account differently, and lacks hotfire's operator.
        Kind::AccountDiffers => vec![(kind, &rocketmq), (kind, &hotfire)],
        _ => vec![(kind, &leaders)],
    });
    for (kind, compared) in sets {
        let tables: Vec<_> = compared
            .iter()
            .filter_map(|it| Some((&*it.replica.broker, it.tables.get(&kind)?)))
            .collect();
        for name in tables.iter().flat_map(|it| it.1.keys()).collect::<BTreeSet<_>>() {
            let mut values: Vec<_> =
                tables.iter().map(|(broker, it)| (*broker, it.get(name))).collect();
            // Consumers create a group with the default settings only on the brokers of their topics.
            let is_automatic = (!have_same_topics || group::treatment(name).is_created_on_demand)
                && values.iter().all(|it| it.1.is_none_or(String::is_empty));
            values.retain(|it| it.1.is_some() || requires_presence(kind) && !is_automatic);
            findings.extend(outliers(kind, name, &values));
        }
    }
    findings
}

/// Reports a leader that lacks the cluster's topics. A broker that has lost its store must not join,
/// because producers would then be routed to a broker that rejects their sends.
fn not_joined(leader: &Replica, detail: &str) -> Finding {
    let finding = Finding::new(Kind::BrokerNotJoined, &leader.broker, &leader.broker, detail);
    match availability::reported(leader).find(Finding::needs_restore) {
        Some(cause) => Finding { fix: cause.fix, ..finding },
        None => finding,
    }
}

/// Compares the settings that the leaders of one cluster read from their own files.
fn compare_files(leaders: &[&Comparable<'_>]) -> Vec<Finding> {
    let reported = Vec::from_iter(
        leaders.iter().filter_map(|leader| Some((leader.replica, leader.settings.as_ref()?))),
    );
    let mut findings = Vec::new();
    for key in differing_keys(Scope::Leaders, &reported) {
        let forms = Vec::from_iter(reported.iter().filter_map(|(replica, settings)| {
            Some((replica.broker.as_str(), normalize(key, settings.get(key)?)))
        }));
        let values = Vec::from_iter(forms.iter().map(|(broker, form)| (*broker, Some(form))));
        for finding in outliers(Kind::SettingDiffers, key, &values) {
            let fix = format!("set the same {key} in the configuration file of every broker");
            findings.push(Finding { fix, ..finding });
        }
    }
    findings
}

/// Returns true if a missing object is a difference. Brokers can host different topics, and their
/// versions can have different settings.
fn requires_presence(kind: Kind) -> bool {
    matches!(kind, Kind::AccountDiffers | Kind::GroupDiffers | Kind::QuotaDiffers)
}

/// The settings with which an operator drains one broker, or keeps its messages for longer.
const HARMFUL_TO_COPY: [&str; 2] = ["brokerPermission", protocol::retention::SETTING];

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
        for broker in brokers {
            let mut finding = Finding::new(kind, broker, name, &detail);
            // Without a majority, no value is known to be the intended value.
            let majority =
                expected.filter(|value| 2 * others.len() > values.len() && is_word(value));
            let is_safe = kind == Kind::SettingDiffers && !HARMFUL_TO_COPY.contains(&name);
            if let Some(value) = majority.filter(|_| is_safe) {
                finding.fix =
                    format!("run `hotfire broker config --broker {broker} {name}={value}`");
            }
            findings.push(finding);
        }
    }
    findings
}

/// Returns true if a shell passes `value` on unchanged.
fn is_word(value: &str) -> bool {
    value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.,:".contains(&byte))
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
