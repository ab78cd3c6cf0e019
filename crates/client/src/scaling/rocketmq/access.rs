//! Reads as much of a RocketMQ broker's access control as its version reveals.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::{AclConfig, PlainAccessConfig, UserInfo, decode_list};
use protocol::{RemotingCommand, RequestCode};
use serde_json::Value;

use super::broker::Broker;
use crate::admin::Admin;
use crate::error::ClientError;
use crate::scaling::inventory::is_enabled;

/// The first release that ignores `aclEnable`.
const WITHOUT_PLAIN_ACL: [u32; 3] = [5, 3, 3];

/// The accounts of a broker that has access control.
#[derive(Default)]
pub(in crate::scaling) struct Accounts {
    /// The complete entries of `plain_acl.yml`, by name.
    pub(in crate::scaling) readable: BTreeMap<String, PlainAccessConfig>,
    /// The names of the other accounts, or `None` if even their names are unknown.
    pub(in crate::scaling) unreadable: Option<BTreeSet<String>>,
    pub(in crate::scaling) white_list: Vec<String>,
}

/// The generations of RocketMQ's access control.
enum Mode {
    Off,
    /// ACL 1.0, with `plain_acl.yml`.
    Plain,
    /// ACL 2.0, with users and policies.
    Users,
}

async fn mode(
    broker: Broker<'_>,
    settings: &BTreeMap<String, String>,
) -> Result<Mode, ClientError> {
    if is_enabled(settings, "authenticationEnabled") || is_enabled(settings, "authorizationEnabled")
    {
        return Ok(Mode::Users);
    }
    if !is_enabled(settings, "aclEnable") {
        return Ok(Mode::Off);
    }
    let statistics = broker.statistics().await?;
    let is_applied = statistics.is_before(WITHOUT_PLAIN_ACL) || statistics.is_hotfire();
    Ok(if is_applied { Mode::Plain } else { Mode::Off })
}

/// Returns the accounts, or `None` if the broker has no access control. RocketMQ 4.9 would never
/// respond to the request in that case.
pub(in crate::scaling) async fn read_accounts(
    admin: &Admin,
    address: &str,
    settings: &BTreeMap<String, String>,
) -> Result<Option<Accounts>, ClientError> {
    let broker = Broker { admin, address };
    let result = match mode(broker, settings).await? {
        Mode::Off => return Ok(None),
        Mode::Plain => read_file(broker).await,
        Mode::Users => read_users(broker, settings).await,
    };
    match result {
        // Later releases have removed the request for the file, and a policy can deny the list.
        Err(ClientError::Refused { .. }) => Ok(Some(Accounts::default())),
        result => result.map(Some),
    }
}

async fn read_file(broker: Broker<'_>) -> Result<Accounts, ClientError> {
    let code = RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG;
    let file =
        broker.query(RemotingCommand::request_without_header(code), AclConfig::decode).await?;
    let mut readable = BTreeMap::new();
    let mut unreadable = BTreeSet::new();
    for entry in file.plain_access_configs {
        if entry.secret_key.chars().all(|character| character == '*') {
            unreadable.insert(entry.access_key);
        } else {
            readable.insert(entry.access_key.clone(), entry);
        }
    }
    Ok(Accounts { readable, unreadable: Some(unreadable), white_list: file.global_white_addrs })
}

/// Reads only the names, because hotfire does not import the users of ACL 2.0.
async fn read_users(
    broker: Broker<'_>,
    settings: &BTreeMap<String, String>,
) -> Result<Accounts, ClientError> {
    let request = RemotingCommand::request_without_header(RequestCode::AUTH_LIST_USER);
    let decode = |body: &[u8]| if body.is_empty() { Ok(Vec::new()) } else { decode_list(body) };
    let users: Vec<UserInfo> = broker.query(request, decode).await?;
    let mut names = BTreeSet::from_iter(users.into_iter().map(|user| user.username));
    // Only RocketMQ's own servers use this account.
    let internal = settings.get("innerClientAuthenticationCredentials");
    let internal = internal.and_then(|text| serde_json::from_str::<Value>(text).ok());
    names.remove(internal.unwrap_or_default()["accessKey"].as_str().unwrap_or_default());
    Ok(Accounts { unreadable: Some(names), ..Accounts::default() })
}

impl Admin {
    /// Returns true if the broker at `address` reveals that the account `name` is not an administrator.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn is_unprivileged_at(&self, address: &str, name: &str) -> Result<bool, ClientError> {
        let accounts = read_accounts(self, address, &self.settings_at(address).await?).await?;
        Ok(accounts.is_some_and(|all| all.readable.get(name).is_some_and(|entry| !entry.admin)))
    }

    /// Returns true if the broker at `address` requires an account from its clients.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn has_access_control_at(&self, address: &str) -> Result<bool, ClientError> {
        let settings = self.settings_at(address).await?;
        Ok(!matches!(mode(Broker { admin: self, address }, &settings).await?, Mode::Off))
    }
}
