//! The quotas of topics, accounts and groups.

use protocol::body::{Quota, QuotaKind};
use serde::{Deserialize, Serialize};

use crate::hash::{self, Hashed};
use crate::table::Table;

/// The quotas of each kind, by name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Quotas {
    topics: Table<String, Quota>,
    accounts: Table<String, Quota>,
    groups: Table<String, Quota>,
}

impl Quotas {
    /// Returns the quota with exactly this name.
    pub fn get(&self, kind: QuotaKind, name: &str) -> Option<&Quota> {
        self.table(kind).get(name)
    }

    /// Returns true if any quota has this kind.
    pub fn has_kind(&self, kind: QuotaKind) -> bool {
        !self.table(kind).is_empty()
    }

    /// Returns all quotas, sorted by kind and name.
    pub fn all(&self) -> impl Iterator<Item = &Quota> {
        self.topics.values().chain(self.accounts.values()).chain(self.groups.values())
    }

    /// Returns the number of quotas.
    pub fn len(&self) -> usize {
        self.topics.size() + self.accounts.size() + self.groups.size()
    }

    /// Returns true if there is no quota.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns true if `other` is an unchanged copy. It takes constant time.
    pub fn is_same(&self, other: &Self) -> bool {
        self.topics.ptr_eq(&other.topics)
            && self.accounts.ptr_eq(&other.accounts)
            && self.groups.ptr_eq(&other.groups)
    }

    pub(crate) fn put(&mut self, quota: &Quota) {
        self.table_mut(quota.kind).insert(quota.name.clone(), quota.clone());
    }

    pub(crate) fn remove(&mut self, kind: QuotaKind, name: &str) {
        self.table_mut(kind).remove(name);
    }

    fn table(&self, kind: QuotaKind) -> &Table<String, Quota> {
        match kind {
            QuotaKind::Topic => &self.topics,
            QuotaKind::Account => &self.accounts,
            _ => &self.groups,
        }
    }

    fn table_mut(&mut self, kind: QuotaKind) -> &mut Table<String, Quota> {
        match kind {
            QuotaKind::Topic => &mut self.topics,
            QuotaKind::Account => &mut self.accounts,
            _ => &mut self.groups,
        }
    }
}

impl Hashed for Quota {
    fn hashed(&self) -> u64 {
        hash::of_json(self)
    }
}

impl Hashed for Quotas {
    fn hashed(&self) -> u64 {
        hash::of_words([self.topics.hashed(), self.accounts.hashed(), self.groups.hashed()])
    }
}
