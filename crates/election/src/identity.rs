//! The identity of a store, and the rule that determines whether two stores have the same log.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::epochs::Epochs;

/// How a store was replicated when it last led or followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum StoreMode {
    /// A broker without replicas.
    Single,
    /// A master or slave.
    Pair,
    /// A member of a replica group.
    Group,
}

/// The log that a store contains, and the names under which the store last led or followed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct StoreIdentity {
    /// A random id that all replicas of the log share.
    pub log_id: String,
    /// The cluster name.
    pub cluster: String,
    /// The broker name.
    pub broker: String,
    /// The replication mode.
    pub mode: StoreMode,
}

impl StoreIdentity {
    /// Creates an identity.
    pub fn new(log_id: String, cluster: &str, broker: &str, mode: StoreMode) -> Self {
        Self { log_id, cluster: cluster.to_owned(), broker: broker.to_owned(), mode }
    }

    /// Returns true if the store has recorded these names.
    pub fn has_names(&self, cluster: &str, broker: &str) -> bool {
        self.cluster == cluster && self.broker == broker
    }
}

impl fmt::Display for StoreIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the log {} of {} in cluster {}", self.log_id, self.broker, self.cluster)
    }
}

/// The evidence of a store's origin, which replicas compare in their handshakes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Provenance {
    /// The identity, unless the store has never led or followed with this store format.
    pub identity: Option<StoreIdentity>,
    /// The epochs of the log.
    pub epochs: Epochs,
    /// True if the log has no record.
    pub is_empty: bool,
    /// True if the broker is configured with other names than its store has recorded.
    pub is_renamed: bool,
}

impl Provenance {
    /// Combines the evidence.
    pub fn new(identity: Option<StoreIdentity>, epochs: Epochs, is_empty: bool) -> Self {
        Self { identity, epochs, is_empty, is_renamed: false }
    }

    /// Compares the recorded names with the configured names.
    #[must_use]
    pub fn configured_as(self, cluster: &str, broker: &str) -> Self {
        let is_renamed = self.identity.as_ref().is_some_and(|own| !own.has_names(cluster, broker));
        Self { is_renamed, ..self }
    }

    /// Ignores the recorded names of a replica that ran without its replication settings, because it
    /// may also have lacked its names. Its own epochs have no rank, so it replaces no other log.
    #[must_use]
    pub fn detached(self, is_detached: bool) -> Self {
        Self { is_renamed: self.is_renamed && !is_detached, ..self }
    }

    /// Returns true if this store has continued the log of `other` under other names, as a staging
    /// copy does. After a rename, the store with the former names has the older epochs instead.
    fn is_clone_of(&self, other: &Self) -> bool {
        self.is_renamed
            && !other.is_renamed
            && other.identity.is_some()
            && !other.is_empty
            && other.epochs.is_older_than(&self.epochs)
    }

    /// Returns true if both stores have the same log id.
    pub fn shares_id(&self, other: &Self) -> bool {
        let identities = self.identity.as_ref().zip(other.identity.as_ref());
        identities.is_some_and(|(own, theirs)| own.log_id == theirs.log_id)
    }

    /// Returns true if the stores must neither vote together nor replicate from each other.
    ///
    /// A shared epoch outweighs different ids, because two successive leaders can each create an
    /// id for a log that had none.
    pub fn is_foreign_to(&self, other: &Self) -> bool {
        if self.is_clone_of(other) || other.is_clone_of(self) {
            return true;
        }
        if self.shares_id(other) || self.epochs.shares_epoch(&other.epochs) {
            return false;
        }
        let both = [self, other];
        if both.iter().any(|store| store.is_empty) {
            // The first leader of a new group can fail before any member has learned its id, so
            // only the names can show that an empty replica belongs elsewhere.
            let identities = self.identity.as_ref().zip(other.identity.as_ref());
            return both.iter().all(|store| !store.epochs.is_empty())
                && identities
                    .is_some_and(|(own, theirs)| !own.has_names(&theirs.cluster, &theirs.broker));
        }
        // Nothing is known about two stores that RocketMQ wrote.
        both.iter().any(|store| store.identity.is_some() || !store.epochs.is_empty())
    }
}

impl fmt::Display for Provenance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.identity {
            Some(identity) => identity.fmt(f),
            None => f.write_str("a log without an id"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(id: Option<&str>, broker: &str, writer: Option<u64>) -> Provenance {
        let mut epochs = Epochs::default();
        if let Some(writer) = writer {
            epochs.begin_term(2, writer, (0, 0));
        }
        let identity = id.map(|id| StoreIdentity::new(id.into(), "c", broker, StoreMode::Group));
        Provenance::new(identity, epochs, false)
    }

    #[test]
    fn a_copy_that_has_continued_under_another_name_is_foreign_unless_that_name_is_configured() {
        let original = store(Some("1"), "a", Some(7));
        let mut copy = store(Some("1"), "b", Some(7));
        copy.epochs.begin_term(9, 8, (0, 100));
        for (name, is_foreign) in [("a", true), ("b", false)] {
            let [original, copy] =
                [&original, &copy].map(|store| store.clone().configured_as("c", name));
            assert_eq!(original.is_foreign_to(&copy), is_foreign);
        }
    }

    #[test]
    fn a_store_needs_the_id_or_an_epoch_of_the_log_unless_it_is_empty() {
        let own = store(Some("1"), "a", Some(7));
        let emptied = |store| Provenance { is_empty: true, ..store };
        for (other, is_foreign) in [
            (store(Some("1"), "renamed", Some(8)), false),
            (store(Some("2"), "a", Some(7)), false),
            (store(None, "", Some(7)), false),
            (emptied(store(None, "", None)), false),
            (emptied(store(Some("2"), "a", Some(8))), false),
            (emptied(store(Some("2"), "b", None)), false),
            (emptied(store(Some("2"), "b", Some(8))), true),
            (store(Some("2"), "a", Some(8)), true),
            (store(None, "", Some(8)), true),
            (store(None, "", None), true),
        ] {
            assert_eq!(own.is_foreign_to(&other), is_foreign, "{other:?}");
            assert_eq!(other.is_foreign_to(&own), is_foreign, "{other:?}");
        }
    }
}
