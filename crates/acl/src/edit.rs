//! Edits of an ACL file by admin tools. The account requests of RocketMQ 4.9 and the user and
//! policy requests of 5.x both modify the same file.

use protocol::body::{
    AclConfig, AclInfo, DataVersion, PlainAccessConfig, PolicyEntryInfo, PolicyInfo, UserInfo,
};
use protocol::header::CreateAccessConfigRequestHeader;

use crate::accounts::Acl;
use crate::file::{AclError, Document, Entry, Text, Version};
use crate::rights::Rule;

/// The reason why an edit is rejected.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    /// The file is invalid, or the edit would make it invalid.
    #[error("{0}")]
    Invalid(#[from] AclError),
    /// The account does not exist.
    #[error("there is no account {0:?}")]
    Unknown(String),
    /// The edit is not possible, for the given reason.
    #[error("{0}")]
    Refused(String),
}

/// An editable `plain_acl.yml`. Editing the file drops its comments.
#[derive(Clone, Default, PartialEq)]
pub struct AclFile(pub(crate) Document);

impl AclFile {
    /// Parses the file's contents.
    ///
    /// # Errors
    /// Returns the syntax error and its location.
    pub fn parse(text: &[u8]) -> Result<Self, AclError> {
        Ok(Self(Document::parse(text)?))
    }

    /// Increments the file's version with the timestamp `now_ms`, and returns the new contents and
    /// the resulting ACL.
    ///
    /// # Errors
    /// Returns an error if the edited file is not a valid ACL.
    pub fn finish(self, now_ms: i64) -> Result<(String, Acl), EditError> {
        let text = self.into_text(now_ms)?;
        let acl = Acl::parse(text.as_bytes())?;
        Ok((text, acl))
    }

    /// Increments the file's version with the timestamp `now_ms`, and returns the new contents.
    ///
    /// # Errors
    /// Returns an error if an account is invalid.
    pub fn into_text(mut self, now_ms: i64) -> Result<String, EditError> {
        self.0.clone().load()?;
        let version = self.version().next(now_ms);
        let version = Version { counter: version.counter, timestamp: version.timestamp };
        self.0.data_version = Some(vec![version]);
        serde_saphyr::to_string(&self.0).map_err(|error| EditError::Refused(error.to_string()))
    }

    /// Returns the number of edits by admin tools and the time of the last edit.
    pub fn version(&self) -> DataVersion {
        let known = self.0.data_version.as_ref().and_then(|all| all.first().copied());
        let Version { counter, timestamp } = known.unwrap_or_default();
        DataVersion { counter, timestamp, state_version: 0 }
    }

    fn entry(&mut self, access_key: &str) -> Option<&mut Entry> {
        let all = self.0.accounts.as_mut()?;
        all.iter_mut().find(|entry| entry.access_key.0 == access_key)
    }

    pub(crate) fn known(&mut self, access_key: &str) -> Result<&mut Entry, EditError> {
        self.entry(access_key).ok_or_else(|| EditError::Unknown(access_key.to_owned()))
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.accounts.iter().flatten()
    }

    /// Creates or updates an account. Fields that `change` omits are left unchanged.
    pub fn put(&mut self, change: &CreateAccessConfigRequestHeader) {
        if self.entry(&change.access_key).is_none() {
            let access_key = Text(change.access_key.clone());
            self.0.accounts.get_or_insert_default().push(Entry { access_key, ..Entry::default() });
        }
        let Some(entry) = self.entry(&change.access_key) else { return };
        let set = |to: &mut Option<Text>, text: &Option<String>| {
            if let Some(text) = text.as_ref().filter(|text| !text.is_empty()) {
                *to = Some(Text(text.clone()));
            }
        };
        if let Some(secret_key) = change.secret_key.as_ref().filter(|key| !key.is_empty()) {
            entry.secret_key = Text(secret_key.clone());
        }
        set(&mut entry.white_remote_address, &change.white_remote_address);
        set(&mut entry.default_topic_perm, &change.default_topic_perm);
        set(&mut entry.default_group_perm, &change.default_group_perm);
        if let Some(admin) = change.admin {
            entry.admin = Some(Text(admin.to_string()));
        }
        for (to, list) in [
            (&mut entry.topic_perms, &change.topic_perms),
            (&mut entry.group_perms, &change.group_perms),
        ] {
            if let Some(list) = list.as_ref().filter(|list| !list.is_empty()) {
                *to = Some(split_list(list).map(|one| Text(one.to_owned())).collect());
            }
        }
    }

    /// Removes an account.
    ///
    /// # Errors
    /// Returns an error if the account does not exist.
    pub fn remove(&mut self, access_key: &str) -> Result<(), EditError> {
        self.known(access_key)?;
        let all = self.0.accounts.get_or_insert_default();
        all.retain(|entry| entry.access_key.0 != access_key);
        Ok(())
    }

    /// Sets the comma-separated addresses whose requests need no account.
    pub fn trust(&mut self, addresses: &str) {
        let each = split_list(addresses).filter(|address| !address.is_empty());
        self.0.global_white_remote_addresses =
            Some(each.map(|address| Text(address.to_owned())).collect());
    }

    /// Returns the whole file in the format of GET_BROKER_CLUSTER_ACL_CONFIG.
    pub fn config(&self) -> AclConfig {
        let text = |text: &Option<Text>| text.clone().unwrap_or_default().0;
        let list =
            |list: &Option<Vec<Text>>| list.iter().flatten().map(|it| it.0.clone()).collect();
        let account = |entry: &Entry| PlainAccessConfig {
            access_key: entry.access_key.0.clone(),
            secret_key: entry.secret_key.0.clone(),
            white_remote_address: text(&entry.white_remote_address),
            admin: is_true(&entry.admin),
            default_topic_perm: text(&entry.default_topic_perm),
            default_group_perm: text(&entry.default_group_perm),
            topic_perms: list(&entry.topic_perms),
            group_perms: list(&entry.group_perms),
        };
        AclConfig {
            global_white_addrs: list(&self.0.global_white_remote_addresses),
            plain_access_configs: self.entries().map(account).collect(),
        }
    }
}

/// The user and policy operations of RocketMQ 5.
impl AclFile {
    /// Creates a user if `is_new` is true, and otherwise updates it.
    ///
    /// # Errors
    /// Returns an error if a new user already exists or an updated user does not.
    pub fn put_user(&mut self, user: &UserInfo, is_new: bool) -> Result<(), EditError> {
        let name = &user.username;
        if is_new && self.entry(name).is_some() {
            return Err(EditError::Refused(format!("account {name:?} already exists")));
        }
        if !is_new {
            self.known(name)?;
        }
        let is_of = |text: &str, word: &str| text.eq_ignore_ascii_case(word);
        let is_set = |text: &str| !text.is_empty();
        for (field, text, [first, second]) in [
            ("userType", &user.user_type, ["Super", "Normal"]),
            ("userStatus", &user.user_status, ["enable", "disable"]),
        ] {
            if is_set(text) && !is_of(text, first) && !is_of(text, second) {
                let cause = format!("{field} must be {first} or {second}, not {text:?}");
                return Err(EditError::Refused(cause));
            }
        }
        self.put(&CreateAccessConfigRequestHeader {
            access_key: name.clone(),
            secret_key: Some(user.password.clone()),
            admin: (is_new || is_set(&user.user_type)).then(|| is_of(&user.user_type, "Super")),
            ..CreateAccessConfigRequestHeader::default()
        });
        if is_set(&user.user_status) {
            let is_disabled = is_of(&user.user_status, "disable");
            self.known(name)?.disabled = is_disabled.then(|| Text("true".to_owned()));
        }
        Ok(())
    }

    /// Returns the users whose names contain `filter`.
    pub fn users(&self, filter: &str) -> Vec<UserInfo> {
        let user = |entry: &Entry| UserInfo {
            username: entry.access_key.0.clone(),
            password: entry.secret_key.0.clone(),
            user_type: if is_true(&entry.admin) { "Super" } else { "Normal" }.to_owned(),
            user_status: if is_true(&entry.disabled) { "disable" } else { "enable" }.to_owned(),
        };
        self.entries().filter(|entry| entry.access_key.0.contains(filter)).map(user).collect()
    }

    /// Adds plain rules to a user, replacing any existing plain rule for the same resource.
    ///
    /// # Errors
    /// Returns an error if the user is unknown or the file format cannot express a rule.
    pub fn put_rules(&mut self, rules: &AclInfo) -> Result<(), EditError> {
        let entry = self.known(user_of(&rules.subject))?;
        for rule in rules.policies.iter().flat_map(|policy| &policy.entries) {
            let rights = match rule.source_ips.as_slice() {
                [] => rights(rule)?,
                addresses => format!("{}@{}", rights(rule)?, addresses.join(" ")),
            };
            set(entry, &rule.resource, Some(rights))?;
        }
        Ok(())
    }

    /// Removes a user's rule for `resource`, or all of its rules if `resource` is empty.
    ///
    /// # Errors
    /// Returns an error if the user is unknown or the resource is malformed.
    pub fn remove_rules(&mut self, subject: &str, resource: &str) -> Result<(), EditError> {
        let entry = self.known(user_of(subject))?;
        if resource.is_empty() {
            (entry.topic_perms, entry.group_perms) = (None, None);
            (entry.default_topic_perm, entry.default_group_perm) = (None, None);
        } else {
            set(entry, resource, None)?;
        }
        Ok(())
    }

    /// Returns the rules whose user name contains `user` and whose resource contains `resource`.
    pub fn rules(&self, user: &str, resource: &str) -> Vec<AclInfo> {
        let of = |entry: &Entry| {
            let mut entries = plain_entries(entry);
            entries.retain(|rule| rule.resource.contains(resource));
            let policies = vec![PolicyInfo { policy_type: "Custom".to_owned(), entries }];
            AclInfo { subject: format!("User:{}", entry.access_key.0), policies }
        };
        let wanted = self.entries().filter(|entry| entry.access_key.0.contains(user_of(user)));
        wanted.map(of).filter(|acl| !acl.policies[0].entries.is_empty()).collect()
    }
}

/// Returns the plain rules and defaults of an account as entries of a policy.
pub(crate) fn plain_entries(entry: &Entry) -> Vec<PolicyEntryInfo> {
    let mut entries = Vec::new();
    for (kind, default, named) in [
        ("Topic", &entry.default_topic_perm, &entry.topic_perms),
        ("Group", &entry.default_group_perm, &entry.group_perms),
    ] {
        let all = default.iter().map(|rights| ("*", rights.0.as_str()));
        let each = named.iter().flatten().filter_map(|text| text.0.split_once('='));
        entries.extend(all.chain(each).filter_map(|(name, rights)| {
            let Rule { rights: of, .. } = rights.parse().ok()?;
            let from = rights.split_once('@').map_or("", |(_, from)| from);
            let source_ips = from.split_whitespace().map(str::to_owned).collect();
            let resource = format!("{kind}:{}", name.trim());
            let words = [(of.publish, "Pub"), (of.subscribe, "Sub")];
            let allowed: Vec<&str> =
                words.iter().filter(|(has, _)| *has).map(|(_, word)| *word).collect();
            let (actions, decision) = match allowed.is_empty() {
                true => (vec!["All"], "Deny"),
                false => (allowed, "Allow"),
            };
            let actions = actions.into_iter().map(str::to_owned).collect();
            let decision = decision.to_owned();
            Some(PolicyEntryInfo { resource, actions, source_ips, decision })
        }));
    }
    entries
}

/// Splits a comma-separated list, except inside an address pattern such as `10.0.0.{1,2}`.
fn split_list(list: &str) -> impl Iterator<Item = &str> {
    let mut is_in_braces = false;
    let is_separator = move |it| {
        is_in_braces = it == '{' || is_in_braces && it != '}';
        it == ',' && !is_in_braces
    };
    list.split(is_separator).map(str::trim)
}

pub(crate) fn is_true(text: &Option<Text>) -> bool {
    text.as_ref().is_some_and(|text| text.0.eq_ignore_ascii_case("true"))
}

/// Strips the `User:` prefix from a subject.
pub(crate) fn user_of(subject: &str) -> &str {
    subject.strip_prefix("User:").unwrap_or(subject)
}

/// Converts a RocketMQ 5 policy entry to the file's permission syntax.
fn rights(rule: &PolicyEntryInfo) -> Result<String, EditError> {
    let refuse = |why: &str| Err(EditError::Refused(format!("{}: {why}", rule.resource)));
    let has = |word: &str| rule.actions.iter().any(|action| action.eq_ignore_ascii_case(word));
    let (publish, subscribe) = (has("Pub") || has("All"), has("Sub") || has("All"));
    let is_one_of = |text: &str, all: &[&str]| all.iter().any(|it| it.eq_ignore_ascii_case(text));
    if !is_one_of(&rule.decision, &["Allow", "Deny"]) {
        return refuse("the decision must be Allow or Deny");
    }
    let is_plain = rule.actions.iter().all(|it| is_one_of(it, &["Pub", "Sub", "All"]));
    let (publish, subscribe) = (publish && is_plain, subscribe && is_plain);
    match (rule.decision.eq_ignore_ascii_case("Deny"), publish, subscribe) {
        (_, false, false) => refuse(
            "a plain rule supports only Pub, Sub and All; use a policy rule or a Super user for \
             other actions",
        ),
        (true, true, true) => Ok("DENY".to_owned()),
        (true, ..) => {
            refuse("partial denial is not supported; deny All, or allow only the remaining action")
        }
        (false, true, true) => Ok("PUB|SUB".to_owned()),
        (false, true, false) => Ok("PUB".to_owned()),
        (false, false, true) => Ok("SUB".to_owned()),
    }
}

/// Replaces the account's permissions on a resource. `None` removes the rule.
pub(crate) fn set(
    entry: &mut Entry,
    resource: &str,
    rights: Option<String>,
) -> Result<(), EditError> {
    let unknown =
        || EditError::Refused(format!("{resource:?} is neither Topic:NAME nor Group:NAME"));
    let (kind, name) = resource.split_once(':').ok_or_else(unknown)?;
    let (default, named) = match kind {
        "Topic" => (&mut entry.default_topic_perm, &mut entry.topic_perms),
        "Group" => (&mut entry.default_group_perm, &mut entry.group_perms),
        _ => return Err(unknown()),
    };
    let is_other =
        |text: &Text| text.0.split_once('=').is_none_or(|(known, _)| known.trim() != name);
    named.iter_mut().for_each(|named| named.retain(is_other));
    if name == "*" {
        // A default applies to all addresses, so an address-restricted wildcard is stored as a
        // named rule.
        *default = None;
        if rights.as_ref().is_some_and(|rights| !rights.contains('@')) {
            *default = rights.map(Text);
            return Ok(());
        }
    }
    if let Some(rights) = rights {
        named.get_or_insert_default().push(Text(format!("{name}={rights}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rights::Right;
    use crate::wants::Resource;

    const FILE: &str = "accounts:
- accessKey: the-shop
  secretKey: 12345678
  topicPerms: [Orders=PUB]
";

    fn changed(change: impl FnOnce(&mut AclFile)) -> Acl {
        let mut file = AclFile::parse(FILE.as_bytes()).expect("the input is valid");
        change(&mut file);
        let (text, acl) = file.finish(5).expect("the file is still valid");
        assert_eq!(
            AclFile::parse(text.as_bytes()).expect("the output parses").version().counter,
            1
        );
        acl
    }

    #[test]
    fn wildcard_rule_is_replaced_and_removed_regardless_of_addresses() {
        let mut file = AclFile::parse(FILE.as_bytes()).expect("the input is valid");
        let put = |file: &mut AclFile, addresses: &[&str]| {
            let entry = PolicyEntryInfo {
                resource: "Topic:*".into(),
                actions: vec!["Sub".into()],
                source_ips: addresses.iter().map(|it| (*it).to_owned()).collect(),
                decision: "Allow".into(),
            };
            let policies = vec![PolicyInfo { policy_type: "Custom".into(), entries: vec![entry] }];
            file.put_rules(&AclInfo { subject: "User:the-shop".into(), policies }).expect("a rule");
        };
        let may = |file: &AclFile, from: &str| {
            let (_, acl) = file.clone().finish(5).expect("a file");
            let from = Some(from.parse().expect("an address"));
            acl.accounts["the-shop"].may(&Resource::Topic("Else".into()), Right::Sub, from)
        };
        put(&mut file, &[]);
        assert!(may(&file, "10.0.0.1") && may(&file, "11.0.0.1"));
        put(&mut file, &["10.0.0.0/8"]);
        assert!(may(&file, "10.0.0.1") && !may(&file, "11.0.0.1"));
        file.remove_rules("User:the-shop", "Topic:*").expect("it is there");
        assert!(!may(&file, "10.0.0.1"));
    }

    #[test]
    fn omitted_fields_are_unchanged() {
        let change = CreateAccessConfigRequestHeader {
            access_key: "the-shop".into(),
            default_topic_perm: Some("SUB".into()),
            group_perms: Some("bills=SUB, goods=DENY".into()),
            admin: Some(false),
            ..CreateAccessConfigRequestHeader::default()
        };
        let acl = changed(|file| file.put(&change));
        let shop = &acl.accounts["the-shop"];
        assert_eq!(shop.secret_key, "12345678", "the key is still a string");
        assert!(shop.may(&Resource::Topic("Orders".into()), Right::Pub, None));
        assert!(shop.may(&Resource::Topic("Else".into()), Right::Sub, None));
        assert!(shop.may(&Resource::Group("bills".into()), Right::Sub, None));
        assert!(!shop.may(&Resource::Group("goods".into()), Right::Sub, None));
    }

    #[test]
    fn invalid_edits_are_rejected_with_a_reason() {
        let mut file = AclFile::parse(b"").expect("an empty one");
        let short = UserInfo {
            username: "new-user".into(),
            password: "short".into(),
            ..UserInfo::default()
        };
        file.put_user(&short, true).expect("written down");
        assert!(file.finish(5).unwrap_err().to_string().contains("secretKey is shorter"));
        let mut file = AclFile::parse(FILE.as_bytes()).expect("the input is valid");
        assert!(matches!(file.remove("nobody-here"), Err(EditError::Unknown(_))));
        let again = UserInfo { username: "the-shop".into(), ..UserInfo::default() };
        assert!(file.put_user(&again, true).is_err());
    }

    #[test]
    fn users_and_rules_round_trip() {
        let rule = |resource: &str, actions: &[&str], decision: &str| PolicyEntryInfo {
            resource: resource.into(),
            actions: actions.iter().map(|action| (*action).to_owned()).collect(),
            source_ips: Vec::new(),
            decision: decision.into(),
        };
        let given = vec![
            rule("Topic:*", &["Sub"], "Allow"),
            rule("Topic:orders-*", &["Pub", "Sub"], "Allow"),
            rule("Topic:orders-secret", &["All"], "Deny"),
            PolicyEntryInfo {
                source_ips: vec!["10.0.0.0/8".into(), "192.168.0.7".into()],
                ..rule("Topic:Prices", &["Pub"], "Allow")
            },
        ];
        let policies = vec![PolicyInfo { policy_type: "Custom".into(), entries: given.clone() }];
        let rules = AclInfo { subject: "User:the-till".into(), policies };
        let user = UserInfo {
            username: "the-till".into(),
            password: "12345678".into(),
            user_type: "Normal".into(),
            user_status: "enable".into(),
        };
        let mut file = AclFile::parse(FILE.as_bytes()).expect("the input is valid");
        file.put_user(&user, true).expect("it is new");
        file.put_rules(&rules).expect("the rules are supported");
        assert_eq!(file.users("till"), std::slice::from_ref(&user));
        assert_eq!(file.rules("User:the-till", "")[0].policies[0].entries, given);
        let (_, acl) = file.clone().finish(5).expect("a file");
        let till = &acl.accounts["the-till"];
        let prices = Resource::Topic("Prices".into());
        let may = |from: &str| till.may(&prices, Right::Pub, Some(from.parse().expect("one")));
        assert!(may("10.9.9.9") && may("192.168.0.7") && !may("192.168.0.8"));
        let may = |topic: &str, right| till.may(&Resource::Topic(topic.into()), right, None);
        assert!(
            may("orders-new", Right::Pub) && may("Else", Right::Sub) && !may("Else", Right::Pub)
        );
        assert!(!may("orders-secret", Right::Sub));
        file.remove_rules("User:the-till", "Topic:orders-secret").expect("it is there");
        assert_eq!(file.rules("the-till", "")[0].policies[0].entries.len(), 3);
        file.put_user(&UserInfo { user_status: "disable".into(), ..user }, false)
            .expect("it is there");
        assert!(file.finish(5).expect("a file").1.accounts["the-till"].is_disabled);
        for (refused, why) in [
            (rule("Topic:T", &["Create"], "Allow"), "Super"),
            (rule("Topic:T", &["Pub"], "Deny"), "deny All"),
            (rule("Cluster:*", &["All"], "Allow"), "neither"),
        ] {
            let policies = vec![PolicyInfo { policy_type: String::new(), entries: vec![refused] }];
            let mut file = AclFile::parse(FILE.as_bytes()).expect("the input is valid");
            let error = file.put_rules(&AclInfo { subject: "User:the-shop".into(), policies });
            assert!(error.unwrap_err().to_string().contains(why), "{why}");
        }
    }
}
