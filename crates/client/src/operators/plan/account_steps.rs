//! Executes the steps of one account on all replicas.

use std::collections::BTreeSet;

use super::report::Note;
use super::step::{Change, Step};
use crate::error::ClientError;
use crate::operators::admin::{Admin, Master};

/// Returns the result of each step. `is_new` is true if no replica had the account.
pub(super) async fn execute(
    admin: &Admin,
    steps: &[&Step],
    is_new: bool,
    notes: &mut Vec<Note>,
) -> Vec<Result<(), ClientError>> {
    // A replica accepts a repeated creation only until the replicated account has received its rules.
    let mut results = Vec::new();
    for step in steps {
        results.push(match &step.change {
            Change::Account { before: None, edit, .. } => {
                admin.create_user_at(&step.target.address, &step.name, edit).await
            }
            _ => Ok(()),
        });
    }
    let mut created = Vec::new();
    for (step, result) in steps.iter().zip(&mut results) {
        let address = &step.target.address;
        *result = match &step.change {
            _ if result.is_err() => continue,
            Change::Account { after: None, .. } => {
                admin.delete_account_at(address, &step.name).await
            }
            Change::Account { before: None, edit, .. } => {
                created.push(*step);
                admin.grant(address, &step.name, &edit.grant).await
            }
            Change::Account { edit, .. } => {
                admin.update_account_at(address, &step.name, edit).await
            }
            _ => continue,
        };
    }
    // An older broker accepts the account and then rejects its rules, which must not leave a valid key.
    if is_new && results.iter().all(|result| matches!(result, Err(ClientError::Refused { .. }))) {
        for Step { target, name, .. } in created {
            if let Err(error) = admin.delete_account_at(&target.address, name).await {
                notes.push(Note::AccountRemains(target.clone(), name.clone(), error));
            }
        }
    }
    results
}

/// Corrects the `results` of a change to the caller's own account. If a replica permitted its step in
/// advance, and denies it after another replica has accepted it, the change has been replicated.
pub(super) fn accept_replicated(
    steps: &[&Step],
    results: &mut [Result<(), ClientError>],
    unchecked: &BTreeSet<Master>,
) {
    let mut changed = BTreeSet::new();
    for (step, result) in steps.iter().zip(results) {
        let is_denied = result.as_ref().is_err_and(ClientError::is_denied);
        if is_denied && changed.contains(&step.target.name) && !unchecked.contains(&step.target) {
            *result = Ok(());
        }
        if result.is_ok() {
            changed.insert(&step.target.name);
        }
    }
}
