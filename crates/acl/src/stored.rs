//! Reads and replaces whole accounts, so that a broker can replicate the result of an edit instead
//! of repeating the edit on files that may differ.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::edit::AclFile;
use crate::file::{Entry, KEY_LEN_MIN};

/// An account as written in an ACL file. Its serialized form contains the secret key, but its
/// `Debug` output does not.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoredAccount(Entry);

impl fmt::Debug for StoredAccount {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let access_key = &self.0.access_key.0;
        to.debug_struct("StoredAccount").field("access_key", access_key).finish_non_exhaustive()
    }
}

impl StoredAccount {
    /// Returns the account's name.
    pub fn access_key(&self) -> &str {
        &self.0.access_key.0
    }

    /// Returns true if hotfire 0.1 cannot load the account, because it has policies or a short name.
    pub fn uses_acl2(&self) -> bool {
        let Entry { access_key, strict, policies, .. } = &self.0;
        strict.is_some() || policies.is_some() || access_key.0.chars().count() < KEY_LEN_MIN
    }
}

impl AclFile {
    /// Iterates over the accounts and their access keys.
    pub fn accounts(&self) -> impl Iterator<Item = (&str, StoredAccount)> {
        self.entries().map(|entry| (entry.access_key.0.as_str(), StoredAccount(entry.clone())))
    }

    /// Returns the account with this access key, if the file contains it.
    pub fn account(&self, access_key: &str) -> Option<StoredAccount> {
        self.entries().find(|entry| entry.access_key.0 == access_key).cloned().map(StoredAccount)
    }

    /// Replaces all fields of an account, and creates it if necessary. `None` removes the account
    /// if it exists.
    pub fn set_account(&mut self, access_key: &str, account: Option<&StoredAccount>) {
        let position = self.entries().position(|entry| entry.access_key.0 == access_key);
        match (position, account) {
            (Some(at), Some(account)) => self.entries_mut()[at] = account.0.clone(),
            (None, Some(account)) => self.entries_mut().push(account.0.clone()),
            (Some(at), None) => drop(self.entries_mut().remove(at)),
            (None, None) => {}
        }
    }

    /// Like [`AclFile::set_account`] for all accounts of this file that are in `changes`, in one pass.
    /// Removes those entries from `changes`.
    pub fn update_accounts(&mut self, changes: &mut BTreeMap<&str, Option<&StoredAccount>>) {
        let Some(entries) = &mut self.0.accounts else { return };
        entries.retain_mut(|entry| {
            let change = changes.remove(entry.access_key.0.as_str());
            if let Some(Some(account)) = change {
                entry.clone_from(&account.0);
            }
            change != Some(None)
        });
    }

    /// Adds an account, which the file must not contain.
    pub fn add_account(&mut self, account: &StoredAccount) {
        self.entries_mut().push(account.0.clone());
    }

    fn entries_mut(&mut self) -> &mut Vec<Entry> {
        self.0.accounts.get_or_insert_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOP: &[u8] = b"accounts: [{accessKey: the-shop, secretKey: 12345678, admin: true}]";

    #[test]
    fn setting_an_account_replaces_every_field_and_is_idempotent() {
        let plain = AclFile::parse(b"accounts: [{accessKey: the-shop, secretKey: 87654321}]");
        let (plain, mut file) = (plain.unwrap(), AclFile::parse(SHOP).unwrap());
        let account = plain.account("the-shop");
        for wanted in [account.as_ref(), account.as_ref(), None, None, account.as_ref()] {
            file.set_account("the-shop", wanted);
            assert_eq!(file.account("the-shop").as_ref(), wanted);
        }
        assert!(file == plain);
    }

    #[test]
    fn debug_output_omits_the_secret_key() {
        let shown = format!("{:?}", AclFile::parse(SHOP).unwrap().account("the-shop"));
        assert!(shown.contains("the-shop") && !shown.contains("12345678"), "{shown}");
    }
}
