//! The procedure that checks the losses for which `hotfire apply` requires a confirmation.

use hotfire_client::plan::{
    AccountSettings, Current, Kind, Loss, Placement, Plan, Planner, TopicSettings,
};
use hotfire_client::{AccessRule, AccountChange, GroupChange};
use protocol::RequestCode as Code;
use runtime::sometimes;
use serde_json::json;

use super::context::{Context, at_most};
use super::session::{Failure, Step, with};

/// Plans changes of a topic and of an account, and executes none of them.
pub(super) async fn preview_losses(cx: &Context<'_>) -> Step {
    preview_topic_changes(cx).await?;
    if cx.session.stage.credentials.is_some() {
        preview_rule_changes(cx).await?;
    }
    Ok(())
}

async fn preview_topic_changes(cx: &Context<'_>) -> Step {
    let session = cx.session;
    cx.create(2, &GroupChange::default()).await?;
    session.ok(with(session.send_request("removed", &[]), json!({ "queueId": 1 }))).await?;
    cx.send("consumed", &[]).await?;
    // After a lost tail, the broker trusts a commit only after a pull at a valid offset.
    session.ok(session.pull_request(json!({}))).await?;
    session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 1 })).await?;
    session.sleep(at_most(1_000)).await;

    let mut shorter = TopicSettings::default();
    shorter.retention = Some("1s".to_owned());
    let losses = topic_losses(cx, &shorter).await?;
    // The store times are in the future after a clock has stepped back.
    if losses.contains(&Loss::Retention(Some(1))) {
        let is_reported = losses.iter().any(|loss| matches!(loss, Loss::History(_)));
        sometimes!("admin: a plan reported the deletion of consumed messages");
        cx.check(&format!("the presence of the history in {losses:?}"), is_reported, true)?;
    }
    // A topic's retention would postpone the deletions that other workloads wait for.
    if session.stage.has_retention {
        return Ok(());
    }
    let retained =
        json!({ "readQueueNums": 2, "writeQueueNums": 2, "attributes": "+reserve.time=2d" });
    let update = session.call(session.topic_request(retained)).await?;
    if update.code() != protocol::ResponseCode::SUCCESS {
        return Err(update.interrupted());
    }
    let mut narrower = TopicSettings::default();
    narrower.queues = Some(1);
    let losses = topic_losses(cx, &narrower).await?;
    let is_reported = losses.iter().any(|loss| matches!(loss, Loss::RetainedMessages(_)));
    cx.check(&format!("the presence of retained messages in {losses:?}"), is_reported, true)
}

async fn topic_losses(cx: &Context<'_>, settings: &TopicSettings) -> Step<Vec<Loss>> {
    let admin = cx.client.admin();
    let mut current = Current::default();
    current.read_brokers(&admin, &[cx.master()], &[Kind::Topic]).await;
    let mut planner = Planner::new(&current);
    let planned = planner.put_topic(&cx.session.name, settings, Placement::Existing);
    planned.map_err(|error| cx.mismatch(error.to_string()))?;
    own_losses(cx, planner.finish(&admin).await)
}

async fn preview_rule_changes(cx: &Context<'_>) -> Step {
    let (session, name, admin) = (cx.session, &cx.session.name, cx.client.admin());
    let granting = |actions: &str| {
        let rule = AccessRule::policy(&format!("Topic:{name}=ALLOW {actions}"));
        AccountChange { grant: vec![rule.expect("the rule is valid")], ..AccountChange::default() }
    };
    let initial =
        AccountChange { secret: Some("seventh-secret".to_owned()), ..granting("PUB|SUB") };
    admin.create_account_at(&session.address, name, &initial).await?;
    let mut current = Current::default();
    current.read_accounts(&admin, &admin.survey().await?).await;
    for (actions, is_loss) in [("GET", true), ("ALL", false), ("ALL@192.0.2.1", true)] {
        let mut settings = AccountSettings::default();
        settings.change = granting(actions);
        let mut planner = Planner::new(&current);
        let planned = planner.put_account(name, &settings, Placement::Existing);
        planned.map_err(|error| cx.mismatch(error.to_string()))?;
        let losses = own_losses(cx, planner.finish(&admin).await)?;
        cx.check(&format!("the loss of a permission by {actions}"), !losses.is_empty(), is_loss)?;
    }
    sometimes!("admin: a plan reported a revoked permission");
    Ok(admin.delete_account_at(&session.address, name).await?)
}

/// Returns the losses of the step for the procedure's broker.
fn own_losses(cx: &Context<'_>, plan: Plan) -> Step<Vec<Loss>> {
    let step = plan.steps.into_iter().find(|step| step.target.address == cx.session.address);
    let unread = || Failure::Interrupted("the plan could not read the broker".to_owned());
    Ok(step.ok_or_else(unread)?.losses)
}
