//! The publish and subscribe permissions on topics and groups.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use crate::addresses::Addresses;

/// A permission on a topic or group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// The permission to send messages.
    Pub,
    /// The permission to consume messages or to act for a consumer group.
    Sub,
}

/// A set of permissions. The default set is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    /// Whether sending is allowed.
    pub publish: bool,
    /// Whether consuming is allowed.
    pub subscribe: bool,
}

impl Rights {
    /// Returns true if the set contains `right`.
    pub fn has(self, right: Right) -> bool {
        match right {
            Right::Pub => self.publish,
            Right::Sub => self.subscribe,
        }
    }
}

/// The permissions on a topic or group, optionally restricted to some client addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// The granted permissions.
    pub rights: Rights,
    /// The client addresses to which the rule applies, or `None` for all addresses.
    pub from: Option<Addresses>,
}

impl Rule {
    /// Returns true if the rule applies to requests from `peer`. If `peer` is `None`, only
    /// unrestricted rules apply.
    pub fn is_about(&self, peer: Option<IpAddr>) -> bool {
        match (&self.from, peer) {
            (Some(from), Some(peer)) => from.contain(peer),
            (Some(_), None) => false,
            (None, _) => true,
        }
    }
}

impl FromStr for Rule {
    type Err = String;

    /// Parses `PUB|SUB`, or `PUB|SUB@10.0.0.* 10.1.0.0/16` to restrict the rule to those addresses.
    fn from_str(text: &str) -> Result<Self, String> {
        let (rights, from) = text.split_once('@').map_or((text, None), |(it, at)| (it, Some(at)));
        let from = from.map(|from| from.split_whitespace().collect::<Vec<_>>().join(","));
        let from = from.map(|from| from.parse::<Addresses>()).transpose();
        let from = from.map_err(|error| error.to_string())?;
        if from.as_ref().is_some_and(Addresses::is_empty) {
            return Err(format!("{text:?} has no addresses after the @"));
        }
        Ok(Self { rights: rights.parse().map_err(|error: RightsError| error.to_string())?, from })
    }
}

impl fmt::Display for Right {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Right::Pub => "PUB",
            Right::Sub => "SUB",
        })
    }
}

/// The error for an invalid permission string.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid permission; use PUB, SUB, PUB|SUB or DENY")]
pub struct RightsError(String);

impl FromStr for Rights {
    type Err = RightsError;

    /// Parses `PUB`, `SUB`, `PUB|SUB` or `DENY`, ignoring case and surrounding whitespace.
    fn from_str(text: &str) -> Result<Self, RightsError> {
        let mut rights = Self::default();
        if text.trim().eq_ignore_ascii_case("DENY") {
            return Ok(rights);
        }
        for word in text.split('|') {
            match word.trim().to_ascii_uppercase().as_str() {
                "PUB" => rights.publish = true,
                "SUB" => rights.subscribe = true,
                _ => return Err(RightsError(text.to_owned())),
            }
        }
        Ok(rights)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_permissions_and_rejects_others() {
        let rights = |text: &str| text.parse::<Rights>();
        let (publish, subscribe) = (true, true);
        assert_eq!(rights("DENY"), Ok(Rights::default()));
        assert_eq!(rights(" pub | Sub "), Ok(Rights { publish, subscribe }));
        assert_eq!(rights("SUB"), Ok(Rights { subscribe, ..Rights::default() }));
        for wrong in ["", "PUB|", "PUBSUB", "DENY|PUB", "ANY"] {
            assert!(rights(wrong).is_err(), "{wrong:?}");
        }
    }
}
