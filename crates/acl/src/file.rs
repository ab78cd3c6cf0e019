//! Parses `plain_acl.yml`, the ACL file format of RocketMQ 4.9.

use std::fmt;

use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize};

use crate::accounts::{Account, Acl};
use crate::addresses::Addresses;
use crate::rights::{Rights, Rule};

/// The minimum length of access keys and secret keys, as in RocketMQ.
const KEY_LEN_MIN: usize = 7;

/// The reason why an ACL file is invalid.
#[derive(Debug, thiserror::Error)]
pub enum AclError {
    /// The file is not valid YAML or contains an unknown key.
    #[error("{0}")]
    Yaml(String),
    /// An account is invalid.
    #[error("account {access_key:?}: {cause}")]
    Account {
        /// The account's access key.
        access_key: String,
        /// The invalid value and how to fix it.
        cause: String,
    },
    /// One of several files is invalid.
    #[error("{path}: {cause}")]
    File {
        /// The path of the file.
        path: String,
        /// The error in that file.
        cause: Box<AclError>,
    },
    /// `globalWhiteRemoteAddresses` contains an invalid pattern.
    #[error("globalWhiteRemoteAddresses: {0}")]
    Trusted(#[from] crate::addresses::AddressError),
}

/// The YAML document of an ACL file.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Document {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) global_white_remote_addresses: Option<Vec<Text>>,
    pub(crate) accounts: Option<Vec<Entry>>,
    /// The version, which admin tools increment with each edit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) data_version: Option<Vec<Version>>,
}

/// One account as written in the file.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Entry {
    pub(crate) access_key: Text,
    pub(crate) secret_key: Text,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) white_remote_address: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) admin: Option<Text>,
    /// Whether the account is disabled. This key is a hotfire extension.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disabled: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_topic_perm: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_group_perm: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topic_perms: Option<Vec<Text>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group_perms: Option<Vec<Text>>,
}

#[derive(Clone, Copy, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Version {
    pub(crate) counter: i64,
    pub(crate) timestamp: i64,
}

/// A YAML scalar that is read as a string even if it is unquoted and looks like a number.
#[derive(Clone, Default, PartialEq, Serialize)]
pub(crate) struct Text(pub(crate) String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Scalar;
        impl Visitor<'_> for Scalar {
            type Value = Text;

            fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
                to.write_str("a string")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Text, E> {
                Ok(Text(text.to_owned()))
            }
        }
        from.deserialize_str(Scalar)
    }
}

impl Document {
    pub(crate) fn parse(text: &[u8]) -> Result<Self, AclError> {
        let yaml = |error: serde_saphyr::Error| AclError::Yaml(error.to_string());
        let document: Option<Document> = serde_saphyr::from_reader(text).map_err(yaml)?;
        Ok(document.unwrap_or_default())
    }
}

impl Acl {
    /// Parses the contents of an ACL file.
    ///
    /// # Errors
    /// Returns the first error in the file and its location.
    pub fn parse(text: &[u8]) -> Result<Self, AclError> {
        Self::of(Document::parse(text)?)
    }

    pub(crate) fn of(document: Document) -> Result<Self, AclError> {
        let trusted: Vec<String> = document
            .global_white_remote_addresses
            .unwrap_or_default()
            .into_iter()
            .map(|it| it.0)
            .collect();
        let mut acl = Self { trusted: Addresses::parse_all(&trusted)?, ..Self::default() };
        for entry in document.accounts.unwrap_or_default() {
            let access_key = entry.access_key.0.clone();
            let failed = |cause| AclError::Account { access_key: access_key.clone(), cause };
            let account = account(entry).map_err(failed)?;
            if acl.accounts.insert(access_key.clone(), account).is_some() {
                return Err(failed(
                    "the account is defined twice; remove one definition".to_owned(),
                ));
            }
        }
        Ok(acl)
    }
}

fn account(entry: Entry) -> Result<Account, String> {
    for (name, key) in [("accessKey", &entry.access_key.0), ("secretKey", &entry.secret_key.0)] {
        if key.chars().count() < KEY_LEN_MIN {
            return Err(format!("{name} is shorter than {KEY_LEN_MIN} characters"));
        }
    }
    let flag =
        |name: &str, text: &Option<Text>| match text.as_ref().map(|it| it.0.to_ascii_lowercase()) {
            None => Ok(false),
            Some(text) if text.is_empty() || text == "false" => Ok(false),
            Some(text) if text == "true" => Ok(true),
            Some(other) => Err(format!("{name} must be true or false, not {other:?}")),
        };
    let (is_admin, is_disabled) =
        (flag("admin", &entry.admin)?, flag("disabled", &entry.disabled)?);
    let trusted = entry.white_remote_address.unwrap_or_default().0;
    Ok(Account {
        secret_key: entry.secret_key.0,
        trusted: trusted
            .parse::<Addresses>()
            .map_err(|error| format!("whiteRemoteAddress: {error}"))?,
        is_admin,
        is_disabled,
        topic_default: default(entry.default_topic_perm, "defaultTopicPerm")?,
        group_default: default(entry.default_group_perm, "defaultGroupPerm")?,
        topics: named(entry.topic_perms, "topicPerms")?,
        groups: named(entry.group_perms, "groupPerms")?,
    })
}

fn default(text: Option<Text>, key: &str) -> Result<Rights, String> {
    match text.filter(|text| !text.0.trim().is_empty()) {
        Some(text) => text.0.parse().map_err(|error| format!("{key}: {error}")),
        None => Ok(Rights::default()),
    }
}

/// Parses a list of rules of the form `name=PUB|SUB` or `name=PUB|SUB@ADDRESSES`.
fn named(
    all: Option<Vec<Text>>,
    key: &str,
) -> Result<std::collections::BTreeMap<String, Rule>, String> {
    let each = |text: Text| {
        let (name, rights) = text.0.split_once('=').ok_or_else(|| {
            format!("{key}: {:?} has no permissions; write it as name=PUB|SUB", text.0)
        })?;
        let rights = rights.parse().map_err(|error| format!("{key}, {name}: {error}"))?;
        Ok((name.trim().to_owned(), rights))
    };
    all.unwrap_or_default().into_iter().map(each).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_encodings_and_line_endings() {
        let plain = "
accounts:
- accessKey: RocketMQ
  secretKey: 12345678
  whiteRemoteAddress:
  admin: false
  defaultTopicPerm: DENY
  defaultGroupPerm: SUB
  topicPerms:
  - topicA=DENY
  - 'topicB = PUB|SUB'
  groupPerms:
  # the group should convert to retry topic
  - groupA=DENY

- accessKey: rocketmq2
  secretKey: '0012345'
  whiteRemoteAddress: 192.168.1.*
  # if it is admin, it could access all resources
  admin: True
dataVersion:
- counter: 1
  timestamp: 1766200000000
";
        let expected = Acl::parse(plain.as_bytes()).expect("it is RocketMQ's own example");
        assert_eq!(expected.accounts["RocketMQ"].secret_key, "12345678");
        assert_eq!(expected.accounts["rocketmq2"].secret_key, "0012345");
        assert!(expected.accounts["rocketmq2"].is_admin);
        let crlf = plain.replace('\n', "\r\n");
        let utf16: Vec<u8> = "\u{feff}"
            .encode_utf16()
            .chain(plain.encode_utf16())
            .flat_map(u16::to_le_bytes)
            .collect();
        for text in [crlf.into_bytes(), format!("\u{feff}{plain}").into_bytes(), utf16] {
            assert_eq!(Acl::parse(&text).expect("the same"), expected);
        }
        assert_eq!(Acl::parse(b"").expect("an empty one"), Acl::default());
        assert_eq!(Acl::parse(b"accounts:\n").expect("no account"), Acl::default());
    }

    #[test]
    fn errors_identify_the_invalid_value() {
        for (text, cause) in [
            (
                "accounts:\n- {accessKey: longenough, secretKey: 12345678, topicPerms: [T=PUB@here]}",
                "\"here\"",
            ),
            ("accounts:\n- {accessKey: short, secretKey: 12345678}", "accessKey is shorter"),
            (
                "accounts:\n- {accessKey: longenough, secretKey: 12345678, topicPerm: []}",
                "topicPerm",
            ),
            (
                "accounts:\n- {accessKey: longenough, secretKey: 12345678, topicPerms: [T]}",
                "name=PUB|SUB",
            ),
            (
                "accounts:\n- {accessKey: longenough, secretKey: 12345678, topicPerms: [T=ALL]}",
                "\"ALL\"",
            ),
            ("accounts:\n- {accessKey: longenough, secretKey: 12345678, admin: maybe}", "maybe"),
            ("globalWhiteRemoteAddresses: [host]", "host"),
            ("accounts: [", "line"),
        ] {
            let error = Acl::parse(text.as_bytes()).expect_err(text).to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
