//! The steps that change several accounts in one request, as `hotfire apply` does.

use hotfire_client::plan::{AccountSettings, Current, Placement, Planner};
use hotfire_client::{AccessRule, AccountChange, Credentials};
use protocol::{RequestCode as Code, ResponseCode as Status, permission_check};
use runtime::sometimes;
use serde_json::json;

use super::context::Context;
use super::session::{Failure, Step, post, request};

const SECRET: &str = "eighth-secret";

/// Creates two accounts that may manage other accounts, checks their rights, and deletes them.
pub(super) async fn apply_accounts(cx: &Context<'_>) -> Step {
    let session = cx.session;
    if session.stage.credentials.is_none() {
        return Ok(());
    }
    let names = ["a", "b"].map(|suffix| format!("{}-{suffix}", session.name));
    let rule = AccessRule::policy("Cluster:*=ALLOW UPDATE").expect("the rule is valid");
    let mut settings = AccountSettings::default();
    let secret = Some(SECRET.to_owned());
    settings.change = AccountChange { secret, grant: vec![rule], ..AccountChange::default() };
    execute(cx, &names, Some(&settings)).await?;
    for name in &names {
        create_administrator(cx, name).await?;
    }
    execute(cx, &names, None).await?;
    for name in &names {
        let deletion = request(Code::AUTH_DELETE_ACL, json!({ "subject": format!("User:{name}") }));
        session.expect(deletion, Status::USER_NOT_EXIST).await?;
    }
    sometimes!("admin: several accounts were changed in one request");
    Ok(())
}

/// Creates the accounts with `settings`, or deletes them.
async fn execute(cx: &Context<'_>, names: &[String], settings: Option<&AccountSettings>) -> Step {
    let admin = cx.client.admin();
    let mut current = Current::default();
    current.read_accounts(&admin, &admin.survey().await?).await;
    let mut planner = Planner::new(&current);
    for name in names {
        let Some(settings) = settings else {
            planner.delete_account(name);
            continue;
        };
        let planned = planner.put_account(name, settings, Placement::Everywhere);
        planned.map_err(|error| cx.mismatch(error.to_string()))?;
    }
    let plan = planner.finish(&admin).await;
    let own_steps = plan.steps.iter().filter(|step| step.target.address == cx.session.address);
    if own_steps.count() < names.len() {
        return Err(Failure::Interrupted("the plan could not read the broker".to_owned()));
    }
    let report = plan.assume_authorized(&admin).execute(false, |_| {}).await;
    let failure = report.results.into_iter().find_map(Result::err);
    failure.map_or(Ok(()), |error| Err(Failure::Interrupted(error.to_string())))
}

/// Checks that the account `name` may send a batch, but not one that creates an administrator.
async fn create_administrator(cx: &Context<'_>, name: &str) -> Step {
    let account = Credentials { access_key: name.to_owned(), secret_key: SECRET.to_owned() };
    let user =
        json!({ "username": format!("{name}-root"), "password": SECRET, "userType": "Super" });
    let creation = [post(Code::AUTH_CREATE_USER, user)];
    for (requests, expected) in [(&[][..], Status::SUCCESS), (&creation, Status::NO_PERMISSION)] {
        let batch = request(Code::CHANGE_ACCOUNTS, json!({}));
        let batch = batch.with_body(permission_check::encode(requests));
        let response = cx.session.call_as(Some(&account), batch).await?;
        if matches!(response.code(), Status::SYSTEM_BUSY | Status::SERVICE_NOT_AVAILABLE) {
            return Err(response.interrupted());
        }
        response.has_code(expected)?;
    }
    Ok(())
}
