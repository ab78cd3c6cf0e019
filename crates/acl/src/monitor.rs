//! The built-in account with which a node collects charts and findings while no user is logged in.

use crate::accounts::Account;
use crate::policy::Policies;
use crate::subject::Subject;

/// The access key of the monitoring account. An account in the files takes precedence.
pub const MONITOR_ACCOUNT: &str = "hotfire-node-monitor";

/// Returns an account that reads names, settings and statistics.
pub(crate) fn subject(secret_key: &str) -> Subject {
    let account = Account { secret_key: secret_key.to_owned(), ..Account::default() };
    let rule = "Cluster:*=ALLOW GET".parse().expect("the rule is valid");
    Subject::new(account, Policies { is_strict: false, rules: vec![rule] })
}
