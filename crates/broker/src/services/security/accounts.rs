//! Changes of accounts and white lists, as RocketMQ 4.9 and 5 request them.

use std::collections::{BTreeMap, BTreeSet};

use acl::{AclFile, Authorizer, EditError, STRICT_FIELD, StoredAccount};
use protocol::body::{AclInfo, UserInfo};
use protocol::header::{
    CreateAccessConfigRequestHeader, DeleteAccessConfigRequestHeader,
    UpdateGlobalWhiteAddrsConfigRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use serde_json::Value;
use state::Override;

use crate::base::Refusal;
use crate::services::security::access::{Access, Target};

/// Returns the broker's accounts, or an error if access control is disabled.
pub(crate) fn enabled(access: Option<&Access>) -> Result<&Access, Refusal> {
    access.ok_or_else(|| {
        let remark = "access control is disabled on this broker; start it with aclEnable=true";
        Refusal::system(remark)
    })
}

impl From<EditError> for Refusal {
    fn from(error: EditError) -> Self {
        match error {
            EditError::Unknown(_) => Self::new(ResponseCode::USER_NOT_EXIST, error.to_string()),
            _ => Self::system(error),
        }
    }
}

/// A requested change of an ACL file.
pub(crate) enum Edit {
    Put(CreateAccessConfigRequestHeader),
    /// Creates many accounts in the main file, for `hotfire broker join`.
    AddAll(Vec<StoredAccount>),
    Remove(String),
    Trust {
        path: Option<String>,
        addresses: String,
    },
    PutUser {
        user: UserInfo,
        is_new: bool,
        is_strict: Option<bool>,
    },
    PutRules(AclInfo),
    RemoveRules {
        subject: String,
        policy_type: String,
        resource: String,
    },
}

impl Edit {
    /// Parses a request that changes an account or the white list.
    pub(crate) fn parse(request: &RemotingCommand) -> Result<Self, Refusal> {
        let field = |name| request.ext_fields.get(name).unwrap_or_default().to_owned();
        Ok(match request.request_code() {
            RequestCode::UPDATE_AND_CREATE_ACL_CONFIG
                if field("accessKey").is_empty() && !request.body.is_empty() =>
            {
                // The parser's message could contain a secret key.
                let invalid = |_| Refusal::system("the body is not a JSON array of accounts");
                Self::AddAll(serde_json::from_slice(&request.body).map_err(invalid)?)
            }
            RequestCode::UPDATE_AND_CREATE_ACL_CONFIG => Self::Put(request.header()?),
            RequestCode::DELETE_ACL_CONFIG => {
                Self::Remove(request.header::<DeleteAccessConfigRequestHeader>()?.access_key)
            }
            RequestCode::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG => {
                let header: UpdateGlobalWhiteAddrsConfigRequestHeader = request.header()?;
                let path = Some(field("aclFileFullPath")).filter(|path| !path.is_empty());
                Self::Trust { path, addresses: header.global_white_addrs }
            }
            code @ (RequestCode::AUTH_CREATE_USER | RequestCode::AUTH_UPDATE_USER) => {
                let (user, is_new) =
                    (UserInfo::decode(&request.body)?, code == RequestCode::AUTH_CREATE_USER);
                let is_strict = match field(STRICT_FIELD).as_str() {
                    "" => is_new.then_some(true),
                    text => Some(text.parse().map_err(|_| {
                        Refusal::system(format!("{STRICT_FIELD} must be true or false"))
                    })?),
                };
                let username = agreed_name(field("username"), &user.username)?;
                Self::PutUser { user: UserInfo { username, ..user }, is_new, is_strict }
            }
            RequestCode::AUTH_DELETE_USER => Self::Remove(field("username")),
            RequestCode::AUTH_DELETE_ACL => Self::RemoveRules {
                subject: field("subject"),
                policy_type: field("policyType"),
                resource: field("resource"),
            },
            _ => {
                let acl = AclInfo::decode(&request.body)?;
                check_rule_fields(&request.body)?;
                Self::PutRules(AclInfo {
                    subject: agreed_name(field("subject"), &acl.subject)?,
                    ..acl
                })
            }
        })
    }

    /// Returns true if the edit may create, change or delete an administrator.
    pub(crate) fn affects_administrator(&self, acl: &Authorizer) -> bool {
        matches!(self, Self::PutUser { user, .. } if user.user_type.eq_ignore_ascii_case("Super"))
            || matches!(self, Self::AddAll(_))
            || matches!(self.target(), Target::Account(name) if acl.is_administrator(name))
    }

    /// Returns the account or the file that the edit changes.
    fn target(&self) -> Target<'_> {
        match self {
            Self::Put(header) => Target::Account(&header.access_key),
            Self::AddAll(_) => Target::File(None),
            Self::Remove(name) => Target::Account(name),
            Self::Trust { path, .. } => Target::File(path.as_deref()),
            Self::PutUser { user, .. } => Target::Account(&user.username),
            Self::PutRules(AclInfo { subject, .. }) | Self::RemoveRules { subject, .. } => {
                Target::Account(subject.strip_prefix("User:").unwrap_or(subject))
            }
        }
    }

    fn apply(&self, file: &mut AclFile) -> Result<(), EditError> {
        match self {
            Self::Put(header) => file.put(header),
            Self::AddAll(accounts) => accounts.iter().for_each(|account| file.add_account(account)),
            Self::Remove(name) => file.remove(name)?,
            Self::Trust { addresses, .. } => file.trust(addresses),
            Self::PutUser { user, is_new, is_strict } => {
                file.put_user(user, *is_new)?;
                is_strict.map_or(Ok(()), |it| file.set_strict(&user.username, it))?;
            }
            Self::PutRules(rules) => file.put_policies(rules)?,
            Self::RemoveRules { subject, policy_type, resource } => {
                file.remove_policies(subject, policy_type, resource)?;
            }
        }
        Ok(())
    }
}

/// Returns true for the requests of RocketMQ 5 that change one user or its rules.
pub(crate) fn is_user_request(code: RequestCode) -> bool {
    matches!(
        code,
        RequestCode::AUTH_CREATE_USER
            | RequestCode::AUTH_UPDATE_USER
            | RequestCode::AUTH_DELETE_USER
            | RequestCode::AUTH_CREATE_ACL
            | RequestCode::AUTH_UPDATE_ACL
            | RequestCode::AUTH_DELETE_ACL
    )
}

/// Returns the result for each account whose edits fail when they are repeated, because they begin
/// with its creation or deletion.
pub(crate) fn unrepeatable_results(edits: &[Edit]) -> Vec<Override> {
    let mut by_account: BTreeMap<&str, Vec<&Edit>> = BTreeMap::new();
    for edit in edits {
        if let Target::Account(name) = edit.target() {
            by_account.entry(name).or_default().push(edit);
        }
    }
    let result = |(name, edits): (&str, Vec<&Edit>)| {
        let mut file = AclFile::default();
        match edits[..] {
            [Edit::Remove(_)] => {}
            [Edit::PutUser { is_new: true, .. }, ..] => apply_all(&edits, &mut file).ok()?,
            _ => return None,
        }
        Some(account_in(&file, name))
    };
    by_account.into_iter().filter_map(result).collect()
}

/// Removes the edits of these accounts.
pub(crate) fn remove_edits_of<'a>(
    edits: &mut Vec<Edit>,
    values: impl Iterator<Item = &'a Override>,
) {
    let names = BTreeSet::from_iter(values.filter_map(|value| match value {
        Override::Account { access_key, .. } => Some(access_key.as_str()),
        _ => None,
    }));
    edits.retain(|edit| !matches!(edit.target(), Target::Account(name) if names.contains(name)));
}

fn apply_all(edits: &[&Edit], file: &mut AclFile) -> Result<(), EditError> {
    edits.iter().try_for_each(|edit| edit.apply(file))
}

/// Groups the edits by the file that they change, and keeps their order.
async fn by_file<'a>(access: &Access, edits: &'a [Edit]) -> Result<Vec<Vec<&'a Edit>>, Refusal> {
    if edits.len() <= 1 {
        return Ok(edits.iter().map(|edit| vec![edit]).collect());
    }
    let files = access.files().await?;
    let mut groups: BTreeMap<Option<&str>, Vec<&Edit>> = BTreeMap::new();
    for edit in edits {
        groups.entry(access.select(&files, edit.target())).or_default().push(edit);
    }
    Ok(groups.into_values().collect())
}

/// Returns the name that a request has in its header, in its body, or in both.
fn agreed_name(header: String, body: &str) -> Result<String, Refusal> {
    match header.as_str() {
        "" => Ok(body.to_owned()),
        name if body.is_empty() || body == name => Ok(header),
        name => Err(Refusal::system(format!("the header names {name:?}, but the body {body:?}"))),
    }
}

/// Rejects an unknown field in a policy or rule, because ignoring a misspelled `sourceIps` would
/// widen the rule.
fn check_rule_fields(body: &[u8]) -> Result<(), Refusal> {
    fn items<'a>(object: &'a Value, name: &str) -> &'a [Value] {
        object[name].as_array().map_or(&[], Vec::as_slice)
    }
    let check = |object: &Value, known: &[&str]| {
        let mut names = object.as_object().into_iter().flatten().map(|it| it.0);
        names.find(|name| !known.contains(&name.as_str())).map_or(Ok(()), |name| {
            Err(Refusal::system(format!("unknown field {name:?}; use {}", known.join(", "))))
        })
    };
    let acl: Value = serde_json::from_slice(body).map_err(Refusal::system)?;
    items(&acl, "policies").iter().try_for_each(|policy| {
        check(policy, &["policyType", "entries"])?;
        let known = ["resource", "actions", "sourceIps", "decision"];
        items(policy, "entries").iter().try_for_each(|entry| check(entry, &known))
    })
}

fn account_in(file: &AclFile, access_key: &str) -> Override {
    let account = file.account(access_key).map(Box::new);
    Override::Account { access_key: access_key.to_owned(), account }
}

/// Applies edits to this broker's files only.
pub(crate) async fn edit_locally(access: &Access, edits: &[Edit]) -> Result<(), Refusal> {
    for edits in by_file(access, edits).await? {
        access.change(edits[0].target(), |file| apply_all(&edits, file)).await?;
    }
    Ok(())
}

/// Validates edits against this broker's files, and returns their results for replication.
pub(crate) async fn prepare(access: &Access, edits: &[Edit]) -> Result<Vec<Override>, Refusal> {
    let mut values = Vec::new();
    for edits in by_file(access, edits).await? {
        let file = access.preview(edits[0].target(), |file| apply_all(&edits, file)).await?;
        let mut names = BTreeSet::new();
        for edit in edits {
            match (edit, edit.target()) {
                (Edit::AddAll(accounts), _) => {
                    values.extend(accounts.iter().map(|account| Override::Account {
                        access_key: account.access_key().to_owned(),
                        account: Some(Box::new(account.clone())),
                    }));
                }
                (_, Target::Account(name)) => _ = names.insert(name),
                (_, Target::File(path)) => values.push(access.white_list(path, &file)),
            }
        }
        values.extend(names.into_iter().map(|name| account_in(&file, name)));
    }
    Ok(values)
}

/// Returns true if `value` is an account that `file` agrees with.
pub(crate) fn is_written(file: &AclFile, value: &Override) -> bool {
    matches!(value, Override::Account { access_key, .. } if account_in(file, access_key) == *value)
}
