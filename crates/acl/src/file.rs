//! Parses `plain_acl.yml`, the ACL file format of RocketMQ 4.9.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize};

use crate::accounts::{Account, Acl};
use crate::addresses::Addresses;
use crate::policy::{Policies, parse_rules};
use crate::redact::{HIDDEN, describe_yaml_error, may_contain_secret};
use crate::rights::{Rights, Rule};

/// The minimum length of secret keys. RocketMQ 4.9 also requires it of access keys.
pub(crate) const KEY_LEN_MIN: usize = 7;

/// The reason why an ACL file is invalid. It never contains a secret key.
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
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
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
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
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
    /// See [`Policies::is_strict`]. This key is a hotfire extension.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) strict: Option<Text>,
    /// The ACL 2.0 rules. This key is a hotfire extension.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) policies: Option<Vec<Text>>,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize, Serialize)]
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
        let yaml = |error: serde_saphyr::Error| {
            let problem = describe_yaml_error(&error);
            AclError::Yaml(match find_invisible_character(text) {
                Some(cause) => format!("{cause}; the parser reported {problem}"),
                None => problem,
            })
        };
        let document: Option<Document> = serde_saphyr::from_reader(text).map_err(yaml)?;
        Ok(document.unwrap_or_default())
    }
}

/// Describes the first tab or non-ASCII space in the indentation, in a key or directly after a key.
fn find_invisible_character(text: &[u8]) -> Option<String> {
    let decode = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = text.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    let text = match text {
        [0xff, 0xfe, ..] => decode(u16::from_le_bytes),
        [0xfe, 0xff, ..] => decode(u16::from_be_bytes),
        _ => String::from_utf8_lossy(text).into_owned(),
    };
    (1..).zip(text.trim_start_matches('\u{feff}').lines()).find_map(|(number, line)| {
        let content = line.split('#').next()?.trim_end_matches([' ', '\t']);
        let key_len = content.chars().take_while(|it| *it != ':').count();
        (1..).zip(content.chars().take(key_len + 2)).find_map(|(column, character)| {
            let name = match character {
                '\t' => "tab",
                '\u{a0}' | '\u{202f}' => "no-break space",
                '\u{200b}' | '\u{feff}' => "zero-width space",
                _ if character.is_whitespace() && !character.is_ascii() => "Unicode space",
                _ => return None,
            };
            Some(format!("line {number}, column {column} has a {name}; use only ordinary spaces"))
        })
    })
}

impl Acl {
    /// Parses the contents of an ACL file.
    ///
    /// # Errors
    /// Returns the first error in the file and its location. A file with policies is an error too,
    /// because this type would ignore their denials.
    pub fn parse(text: &[u8]) -> Result<Self, AclError> {
        Self::of(Document::parse(text)?)
    }

    pub(crate) fn of(document: Document) -> Result<Self, AclError> {
        let (acl, policies) = document.load()?;
        match policies.into_iter().find(|(_, it)| *it != Policies::default()) {
            None => Ok(acl),
            Some((access_key, _)) => {
                let cause = "policies require an `Authorizer`".to_owned();
                Err(AclError::Account { access_key, cause })
            }
        }
    }
}

impl Document {
    /// Validates the document, and returns its accounts and their policies.
    pub(crate) fn load(self) -> Result<(Acl, BTreeMap<String, Policies>), AclError> {
        let trusted: Vec<String> = self
            .global_white_remote_addresses
            .unwrap_or_default()
            .into_iter()
            .map(|it| it.0)
            .collect();
        let entries = self.accounts.unwrap_or_default();
        let secrets = entries.iter().map(|entry| entry.secret_key.0.clone());
        let secrets: Vec<String> = secrets.filter(|key| key.len() >= KEY_LEN_MIN).collect();
        let trusted = Addresses::parse_all(&trusted).map_err(|error| {
            match may_contain_secret(&error.to_string(), &secrets) {
                true => AclError::Yaml(format!(
                    "globalWhiteRemoteAddresses is invalid; the value is {HIDDEN}"
                )),
                false => AclError::Trusted(error),
            }
        })?;
        let (mut acl, mut policies) = (Acl { trusted, ..Acl::default() }, BTreeMap::new());
        for (number, entry) in (1..).zip(entries) {
            let access_key = entry.access_key.0.clone();
            let failed = |cause| {
                let access_key = match may_contain_secret(&access_key, &secrets) {
                    true => format!("number {number}"),
                    false => access_key.clone(),
                };
                AclError::Account { access_key, cause }
            };
            check_key_lengths(&entry).map_err(failed)?;
            let (account, own_policies) = account(entry).map_err(|cause| {
                if !may_contain_secret(&cause, &secrets) {
                    return failed(cause);
                }
                let key = cause.split([':', ',', ' ']).next().unwrap_or_default();
                failed(format!("{key} is invalid; the value is {HIDDEN}"))
            })?;
            if acl.accounts.insert(access_key.clone(), account).is_some() {
                return Err(failed(
                    "the account is defined twice; remove one definition".to_owned(),
                ));
            }
            policies.insert(access_key, own_policies);
        }
        Ok((acl, policies))
    }
}

fn check_key_lengths(entry: &Entry) -> Result<(), String> {
    if entry.access_key.0.trim().is_empty() {
        return Err("accessKey is empty".to_owned());
    }
    if entry.secret_key.0.chars().count() < KEY_LEN_MIN {
        return Err(format!("secretKey is shorter than {KEY_LEN_MIN} characters"));
    }
    Ok(())
}

/// Validates an entry. Every error starts with the name of the invalid key.
fn account(entry: Entry) -> Result<(Account, Policies), String> {
    let flag =
        |name: &str, text: &Option<Text>| match text.as_ref().map(|it| it.0.to_ascii_lowercase()) {
            None => Ok(false),
            Some(text) if text.is_empty() || text == "false" => Ok(false),
            Some(text) if text == "true" => Ok(true),
            Some(other) => Err(format!("{name} must be true or false, not {other:?}")),
        };
    let (is_admin, is_disabled) =
        (flag("admin", &entry.admin)?, flag("disabled", &entry.disabled)?);
    let texts = Vec::from_iter(entry.policies.iter().flatten().map(|it| it.0.as_str()));
    let rules = parse_rules(&texts).map_err(|cause| format!("policies: {cause}"))?;
    let policies = Policies { is_strict: flag("strict", &entry.strict)?, rules };
    let trusted = entry.white_remote_address.unwrap_or_default().0;
    let account = Account {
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
    };
    Ok((account, policies))
}

fn default(text: Option<Text>, key: &str) -> Result<Rights, String> {
    match text.filter(|text| !text.0.trim().is_empty()) {
        Some(text) => text.0.parse().map_err(|error| format!("{key}: {error}")),
        None => Ok(Rights::default()),
    }
}

/// Parses a list of rules of the form `name=PUB|SUB` or `name=PUB|SUB@ADDRESSES`.
fn named(all: Option<Vec<Text>>, key: &str) -> Result<BTreeMap<String, Rule>, String> {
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
    fn errors_never_contain_a_secret_key() {
        for (rest, cause) in [
            ("\n  secretKey: Hunter-22\n\tadmin: true", "line "),
            ("\n  secretKey: 'Hunter-22\n  admin: true", "line "),
            ("\n  secretKey: *Hunter-22", "line 3"),
            ("\n  secretKey: [Hunter-22]", "line 3"),
            ("\n  secretKey: Hunter-22\n  secretKey: Hunter-22", "duplicate key"),
            ("\n  secretKey: Hunter-22\n  amdin: true", "line 4, column 3: unknown key"),
            ("\n  secretKey Hunter-22:", "unknown key"),
            ("\n    secretKey:Hunter-22", "number 1"),
            ("\n  secretKey: Hunter-22\n  admin: Hunter-22", "admin is invalid"),
            (
                "\n  secretKey: 12345678\n  topicPerms: [secretKey Hunter-22]",
                "topicPerms is invalid",
            ),
            ("\n  secretKey: Hunter-22\nglobalWhiteRemoteAddresses: [Hunter-22]", "globalWhite"),
        ] {
            let text = format!("accounts:\n- accessKey: the-shop{rest}\n");
            let error = Acl::parse(text.as_bytes()).expect_err(&text);
            let output = format!("{error} {error:?}");
            assert!(!output.to_lowercase().contains("hunter"), "{output}");
            assert!(output.contains(cause), "{rest:?}: {output}");
        }
        let acl = Acl::parse(b"accounts: [{accessKey: the-shop, secretKey: Hunter-22}]").unwrap();
        assert!(!format!("{acl:?}").contains("Hunter"));
    }

    #[test]
    fn errors_identify_the_invalid_value() {
        for (text, cause) in [
            (
                "accounts:\n- {accessKey: longenough, secretKey: 12345678, topicPerms: [T=PUB@here]}",
                "\"here\"",
            ),
            ("accounts:\n- {accessKey: ' ', secretKey: 12345678}", "accessKey is empty"),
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
            ("accounts:\n- accessKey: longenough\n\tadmin: true", "line 3, column 1 has a tab"),
            ("accounts:\n- accessKey: longenough\n\u{a0} admin: true", "column 1 has a no-break"),
            ("accounts:\n- accessKey:\u{a0}longenough", "line 2, column 13 has a no-break"),
        ] {
            let error = Acl::parse(text.as_bytes()).expect_err(text).to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
