//! Adds the administrators that the configuration defines.
//!
//! Only a leader adds an account, and only if neither its state nor its files have ever had it. A
//! restart therefore revives no deleted account, and a follower's configuration creates none.

use std::collections::BTreeMap;

use acl::{AclFile, StoredAccount};
use state::Override;

use super::edits::Tracked;
use crate::base::BrokerConfig;
use crate::services::security::access::{Access, Target};

/// Adds `account` to the files unless the `history` has it, and warns if `setting` has no effect.
pub(super) async fn add(
    access: &Access,
    setting: &str,
    account: &StoredAccount,
    history: &BTreeMap<String, Tracked>,
) {
    let name = account.access_key();
    let value =
        Override::Account { access_key: name.to_owned(), account: Some(Box::new(account.clone())) };
    let add = |file: &mut AclFile| {
        file.add_account(account);
        Ok(())
    };
    let cause = match access.objects().get(&value.key()) {
        Some(known) if *known == value => return,
        Some(_) => "the account exists with other values; use `hotfire account`".to_owned(),
        None if history.contains_key(&value.key()) => {
            "the account has existed before; use `hotfire account`".to_owned()
        }
        None => match access.change(Target::File(None), add).await {
            Ok(()) => {
                return tracing::warn!(
                    name,
                    "added the administrator of {setting}; the other accounts stay valid"
                );
            }
            Err(error) => error.to_string(),
        },
    };
    tracing::warn!(name, path = access.path(), "{setting} has no effect: {cause}");
}

/// Returns true if `value` is exactly a configured administrator.
pub(super) fn includes(config: &BrokerConfig, value: &Override) -> bool {
    let Override::Account { account: Some(account), .. } = value else { return false };
    config.first_users.iter().any(|(_, configured)| configured == &**account)
}
