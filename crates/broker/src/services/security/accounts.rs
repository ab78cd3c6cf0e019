//! Changes of accounts and white lists, as RocketMQ 4.9 and 5 request them.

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

    /// Returns the result of an edit that fails when it is repeated, which is a creation or a
    /// deletion. Returns `None` for any other edit.
    pub(crate) fn unrepeatable_result(&self) -> Option<Override> {
        let mut file = AclFile::default();
        match self {
            Self::Remove(name) => Some(account_in(&file, name)),
            Self::PutUser { user, is_new: true, .. } => {
                self.apply(&mut file).ok().map(|()| account_in(&file, &user.username))
            }
            _ => None,
        }
    }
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

/// Applies an edit to this broker's files only.
pub(crate) async fn edit_locally(access: &Access, edit: &Edit) -> Result<(), Refusal> {
    access.change(edit.target(), |file| edit.apply(file)).await.map_err(Refusal::from)
}

/// Validates an edit against this broker's files, and returns its result for replication.
pub(crate) async fn prepare(access: &Access, edit: &Edit) -> Result<Vec<Override>, Refusal> {
    let file = access.preview(edit.target(), |file| edit.apply(file)).await?;
    if let Edit::AddAll(accounts) = edit {
        let added = accounts.iter().map(|account| Override::Account {
            access_key: account.access_key().to_owned(),
            account: Some(Box::new(account.clone())),
        });
        return Ok(added.collect());
    }
    Ok(vec![match edit.target() {
        Target::Account(access_key) => account_in(&file, access_key),
        Target::File(path) => access.white_list(path, &file),
    }])
}

/// Returns true if `value` is an account that this broker's files agree with.
pub(crate) async fn is_written(access: &Access, value: &Override) -> Result<bool, Refusal> {
    let Override::Account { access_key, .. } = value else { return Ok(false) };
    Ok(account_in(&access.files().await?.joined(), access_key) == *value)
}
