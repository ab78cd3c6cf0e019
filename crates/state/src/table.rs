//! The persistent map from which the state is built.

use std::borrow::Borrow;
use std::fmt;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::hash::{self, Hashed};

/// An ordered map that is cloned in constant time. A write copies only the path to its entry.
///
/// *Invariant:* the second field is the hash of all entries, which every change updates.
#[derive(Clone, PartialEq, Eq)]
pub struct Table<K: Ord, V>(RedBlackTreeMapSync<K, V>, u64);

impl<K: Ord + Clone + Hashed, V: Hashed> Table<K, V> {
    /// Adds or replaces an entry.
    pub fn insert(&mut self, key: K, value: V) {
        self.1 ^= hash::of_entries(self.0.get_key_value(&key)) ^ (&key, &value).hashed();
        self.0.insert_mut(key, value);
    }

    /// Removes an entry. Returns true if it existed.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        // Removing a missing key would copy its path, and the table would appear to have changed.
        let Some(entry) = self.0.get_key_value(key) else { return false };
        self.1 ^= entry.hashed();
        self.0.remove_mut(key)
    }

    /// Removes the entries for which `keep` returns false.
    pub fn retain(&mut self, keep: impl Fn(&K, &V) -> bool) {
        for (key, _) in self.0.clone().iter().filter(|(key, value)| !keep(key, value)) {
            self.remove(key);
        }
    }
}

/// Access to a table of tables by a pair of keys.
impl<K: Ord + Clone + Hashed, V: Clone + Hashed> Table<String, Table<K, V>> {
    /// Returns an inner value.
    pub fn get_in(&self, (outer, inner): &(String, K)) -> Option<&V> {
        self.get(outer)?.get(inner)
    }

    /// Adds or replaces an inner value.
    pub fn insert_in(&mut self, (outer, inner): &(String, K), value: V) {
        // The changes of one record copy a shared path only once.
        let Some(table) = self.0.get_mut(outer) else {
            return self.insert(outer.clone(), Table::from_iter([(inner.clone(), value)]));
        };
        self.1 ^= (outer, &*table).hashed();
        table.insert(inner.clone(), value);
        self.1 ^= (outer, &*table).hashed();
    }

    /// Removes an inner value, and its table if that becomes empty.
    pub fn remove_in(&mut self, (outer, inner): &(String, K)) {
        let mut table = self.get(outer).cloned().unwrap_or_default();
        match table.remove(inner) {
            true if table.is_empty() => _ = self.remove(outer),
            true => self.insert(outer.clone(), table),
            false => {}
        }
    }

    /// Returns all inner values with their keys.
    pub fn entries(&self) -> impl Iterator<Item = ((String, K), &V)> {
        self.iter().flat_map(|(outer, table)| {
            table.iter().map(|(inner, value)| ((outer.clone(), inner.clone()), value))
        })
    }
}

impl<K: Ord, V> std::ops::Deref for Table<K, V> {
    type Target = RedBlackTreeMapSync<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<K: Ord, V> Default for Table<K, V> {
    fn default() -> Self {
        Self(RedBlackTreeMapSync::default(), 0)
    }
}

impl<K: Ord + Hashed, V: Hashed> From<RedBlackTreeMapSync<K, V>> for Table<K, V> {
    fn from(map: RedBlackTreeMapSync<K, V>) -> Self {
        let hash = hash::of_entries(&map);
        Self(map, hash)
    }
}

impl<K: Ord + Hashed, V: Hashed> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        RedBlackTreeMapSync::from_iter(entries).into()
    }
}

impl<K: Ord, V> Hashed for Table<K, V> {
    fn hashed(&self) -> u64 {
        self.1
    }
}

impl<K: Ord + Serialize, V: Serialize> Serialize for Table<K, V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(to)
    }
}

impl<'de, K, V> Deserialize<'de> for Table<K, V>
where
    K: Ord + Hashed + Deserialize<'de>,
    V: Hashed + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        RedBlackTreeMapSync::deserialize(from).map(Self::from)
    }
}

impl<K: Ord + fmt::Debug, V: fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_map().entries(self.iter()).finish()
    }
}

/// Offsets or other values by [`QueueKey`].
pub type QueueTable<T = i64> = Table<String, Table<i32, T>>;

/// A queue as consumed by one group: `topic@group` and the queue ID.
pub type QueueKey = (String, i32);

/// Returns the key of a group's entry for a queue.
pub fn queue_key(topic: &str, group: &str, queue_id: i32) -> QueueKey {
    ([topic, "@", group].concat(), queue_id)
}

/// Splits a key into topic and group. A topic never contains `@`, but a group created by RocketMQ
/// may.
pub(crate) fn split(key: &str) -> Option<(&str, &str)> {
    key.split_once('@')
}

/// The entries of a [`QueueTable`] that a deletion removes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope<'a> {
    /// The entries of all groups in this topic.
    Topic(&'a str),
    /// The entries of this group in all topics.
    Group(&'a str),
}

impl Scope<'_> {
    /// Returns true if the scope includes the key `topic@group`.
    pub fn contains(self, key: &str) -> bool {
        split(key).is_some_and(|it| self == Scope::Topic(it.0) || self == Scope::Group(it.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_after_a_copy_shares_the_other_entries() {
        let mut table: Table<u32, u32> = (0..10_000).map(|it| (it, it)).collect();
        let copy = table.clone();
        assert!(!table.remove(&10_000) && table.ptr_eq(&copy));
        table.insert(7, 0);
        let shared = table.values().zip(copy.values()).filter(|(a, b)| std::ptr::eq(*a, *b));
        assert_eq!((shared.count(), copy[&7], table[&7]), (9_999, 7, 0));
    }
}
