//! Reads as much of a RocketMQ broker's access control as its version reveals.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::{AclConfig, DecommissionState, PlainAccessConfig, UserInfo, decode_list};
use protocol::{RemotingCommand, RequestCode};

use super::broker::Broker;
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::operators::scaling::inventory::is_enabled;

/// The first release that ignores `aclEnable`.
const WITHOUT_PLAIN_ACL: [u32; 3] = [5, 3, 3];

/// The accounts of a broker that has access control.
#[derive(Default)]
pub(in crate::operators::scaling) struct Accounts {
    /// The complete entries of `plain_acl.yml`, by name.
    pub(in crate::operators::scaling) readable: BTreeMap<String, PlainAccessConfig>,
    /// The names of the other accounts, or `None` if even their names are unknown.
    pub(in crate::operators::scaling) unreadable: Option<BTreeSet<String>>,
    /// The users of ACL 2.0, whose rules hotfire does not import. A password may be hidden.
    pub(in crate::operators::scaling) users: Vec<UserInfo>,
    /// Whether the broker only stores the users for its proxies, and accepts unsigned requests.
    pub(in crate::operators::scaling) accepts_unsigned: bool,
    pub(in crate::operators::scaling) white_list: Vec<String>,
}

/// The generations of RocketMQ's access control.
enum Mode {
    Off,
    /// ACL 1.0, with `plain_acl.yml`.
    Plain,
    /// ACL 2.0, with users and policies.
    Users,
    /// ACL 2.0 that only the proxies enforce. They read the users from the brokers.
    ProxyUsers,
}

async fn mode(
    broker: Broker<'_>,
    settings: &BTreeMap<String, String>,
) -> Result<Mode, ClientError> {
    if is_enabled(settings, "authenticationEnabled") || is_enabled(settings, "authorizationEnabled")
    {
        return Ok(Mode::Users);
    }
    if is_enabled(settings, "aclEnable") {
        let statistics = broker.statistics().await?;
        if statistics.is_before(WITHOUT_PLAIN_ACL) || statistics.is_hotfire() {
            return Ok(Mode::Plain);
        }
    }
    // hotfire ignores this setting.
    let stores_users = !settings.contains_key(DecommissionState::SETTING)
        && settings.get("authenticationMetadataProvider").is_some_and(|class| !class.is_empty());
    let has_users = stores_users && !list_users(broker).await?.is_empty();
    Ok(if has_users { Mode::ProxyUsers } else { Mode::Off })
}

/// Returns the accounts, or `None` if the broker has no access control. RocketMQ 4.9 would never
/// respond to the request in that case.
pub(in crate::operators::scaling) async fn read_accounts(
    admin: &Admin,
    address: &str,
    settings: &BTreeMap<String, String>,
) -> Result<Option<Accounts>, ClientError> {
    let broker = Broker { admin, address };
    let result = match mode(broker, settings).await? {
        Mode::Off => return Ok(None),
        Mode::Plain => read_file(broker).await,
        Mode::Users => read_users(broker).await,
        Mode::ProxyUsers => {
            read_users(broker).await.map(|users| Accounts { accepts_unsigned: true, ..users })
        }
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
        if is_hidden(&entry.secret_key) {
            unreadable.insert(entry.access_key);
        } else {
            readable.insert(entry.access_key.clone(), entry);
        }
    }
    let white_list = file.global_white_addrs;
    Ok(Accounts { readable, unreadable: Some(unreadable), white_list, ..Accounts::default() })
}

/// Returns true if RocketMQ has omitted or masked this secret key.
pub(in crate::operators::scaling) fn is_hidden(secret: &str) -> bool {
    secret.chars().all(|character| character == '*')
}

async fn list_users(broker: Broker<'_>) -> Result<Vec<UserInfo>, ClientError> {
    let request = RemotingCommand::request_without_header(RequestCode::AUTH_LIST_USER);
    let decode = |body: &[u8]| if body.is_empty() { Ok(Vec::new()) } else { decode_list(body) };
    broker.query(request, decode).await
}

/// Reads the users of ACL 2.0. They include the account with which the proxies sign their requests.
async fn read_users(broker: Broker<'_>) -> Result<Accounts, ClientError> {
    let users = list_users(broker).await?;
    let names = users.iter().map(|user| user.username.clone()).collect();
    Ok(Accounts { unreadable: Some(names), users, ..Accounts::default() })
}

/// Returns true for an administrator of ACL 2.0.
pub(in crate::operators::scaling) fn is_super_user(user: &UserInfo) -> bool {
    user.user_type.eq_ignore_ascii_case("Super")
}

impl Accounts {
    /// Returns whether the account `name` is an administrator, or `None` if that is unknown.
    pub(super) fn is_administrator(&self, name: &str) -> Option<bool> {
        let user = self.users.iter().find(|user| user.username == name);
        user.map(is_super_user).or_else(|| Some(self.readable.get(name)?.admin))
    }
}

impl Admin {
    /// Returns true if the broker at `address` reveals that the account `name` is not an administrator.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn is_unprivileged_at(&self, address: &str, name: &str) -> Result<bool, ClientError> {
        let accounts = read_accounts(self, address, &self.settings_at(address).await?).await?;
        Ok(accounts.is_some_and(|all| all.is_administrator(name) == Some(false)))
    }

    /// Returns true if the broker at `address` requires an account from its clients, or stores users for
    /// RocketMQ's proxies.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn has_access_control_at(&self, address: &str) -> Result<bool, ClientError> {
        let settings = self.settings_at(address).await?;
        Ok(!matches!(mode(Broker { admin: self, address }, &settings).await?, Mode::Off))
    }
}
