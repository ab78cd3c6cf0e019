//! ACL accounts and permissions, in the formats of RocketMQ 4.9 (request codes 50 to 54) and 5.3
//! (3001 to 3010).

use serde::{Deserialize, Serialize};

use crate::body::error::BodyError;
use crate::body::json::{json_body, read, write};

/// A broker's ACL configuration, as stored in its ACL file.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AclConfig {
    /// The client addresses that are allowed without an account.
    pub global_white_addrs: Vec<String>,
    /// The configured accounts.
    pub plain_access_configs: Vec<PlainAccessConfig>,
}

/// An ACL account.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PlainAccessConfig {
    /// The account name.
    pub access_key: String,
    /// The secret with which the account's clients sign requests.
    pub secret_key: String,
    /// The client addresses from which the account's requests need no signature.
    pub white_remote_address: String,
    /// Whether the account may perform admin operations.
    pub admin: bool,
    /// The permission for topics that are not listed in `topic_perms`.
    pub default_topic_perm: String,
    /// The permission for groups that are not listed in `group_perms`.
    pub default_group_perm: String,
    /// Per-topic permissions, each in the form `name=PUB|SUB`.
    pub topic_perms: Vec<String>,
    /// Per-group permissions, in the same form as `topic_perms`.
    pub group_perms: Vec<String>,
}

/// A RocketMQ 5 user.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UserInfo {
    /// The user name.
    pub username: String,
    /// The user's password. It is omitted from the JSON if empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub password: String,
    /// The user type: `Super` or `Normal`.
    pub user_type: String,
    /// The user status: `enable` or `disable`.
    pub user_status: String,
}

/// The access policies of a RocketMQ 5 user.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AclInfo {
    /// The user to whom the policies apply, as `User:NAME`.
    pub subject: String,
    /// The user's policies, one per policy type.
    pub policies: Vec<PolicyInfo>,
}

/// The access rules of one policy type.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PolicyInfo {
    /// The policy type: `Custom` or `Default`.
    pub policy_type: String,
    /// The policy's rules.
    pub entries: Vec<PolicyEntryInfo>,
}

/// An access rule.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PolicyEntryInfo {
    /// The resource, as `Topic:NAME` or `Group:NAME`. The name may end in the wildcard `*`.
    pub resource: String,
    /// The actions that the rule covers, such as `Pub`, `Sub` or `All`.
    pub actions: Vec<String>,
    /// The client addresses to which the rule applies. An empty list matches all addresses.
    pub source_ips: Vec<String>,
    /// The rule's effect: `Allow` or `Deny`.
    pub decision: String,
}

json_body!(AclConfig, UserInfo, AclInfo);

/// Encodes a list of users or ACLs. Unlike other bodies, it is a JSON array rather than an object.
pub fn encode_list<T: Serialize>(all: &[T]) -> bytes::Bytes {
    write(&all)
}

/// Decodes a list of users or ACLs.
///
/// # Errors
/// Returns an error if the input is not a JSON array of `T`.
pub fn decode_list<T: serde::de::DeserializeOwned>(from: &[u8]) -> Result<Vec<T>, BodyError> {
    read(from, "a list")
}
