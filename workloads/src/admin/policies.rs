//! The procedure that compares the decisions for random policies with a model of "Evaluation" in
//! permissions.md.

use hotfire_client::Credentials;
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::context::Context;
use super::session::{Step, post, with};

/// The number of policies that one procedure tests.
const ROUNDS: usize = 3;
/// The number of rules in each policy, which is high enough for frequent ties.
const RULES: usize = 8;
/// A group with which the tools read, which needs no rule of its own.
const TOOL_GROUP: &str = "hotfire-consume";

#[derive(Debug)]
struct Rule {
    resource: String,
    action: &'static str,
    allows: bool,
    is_default: bool,
}

/// Returns the decision of the most precise rule, or `None` if no rule matches.
fn decide(rules: &[Rule], resource: &str, action: &str) -> Option<bool> {
    let precision = |rule: &Rule| match rule.resource.strip_suffix('*') {
        Some(prefix) => resource.starts_with(prefix).then_some(prefix.len()),
        None => (rule.resource == resource).then_some(usize::MAX),
    };
    let rank = |rule: &Rule| Some((!rule.is_default, precision(rule)?, !rule.allows));
    let ranks = rules.iter().filter(|rule| rule.action == action).filter_map(rank);
    ranks.max().map(|(_, _, denies)| !denies)
}

/// Gives an account random rules, and checks which of its sends and pulls are denied.
pub(super) async fn compare_decisions(cx: &Context<'_>) -> Step {
    let (session, name) = (cx.session, &cx.session.name);
    if session.stage.credentials.is_none() {
        return Ok(());
    }
    let user = Credentials { access_key: name.clone(), secret_key: "sixth-secret".to_owned() };
    let fields = json!({ "username": name, "subject": format!("User:{name}") });
    let for_user = |code, body| with(post(code, body), fields.clone());
    session.ok(for_user(Code::AUTH_CREATE_USER, json!({ "password": user.secret_key }))).await?;
    let topic = format!("Topic:{name}");
    for _ in 0..ROUNDS {
        let rules = Vec::from_iter((0..RULES).map(|_| draw_rule(cx)));
        let policies = [policy(&rules, false), policy(&rules, true)];
        let policies = Vec::from_iter(policies.into_iter().flatten());
        session.ok(for_user(Code::AUTH_CREATE_ACL, json!({ "policies": policies }))).await?;
        let may_send = decide(&rules, &topic, "Pub") == Some(true);
        check_decision(cx, (&user, &rules), session.send_request("any", &[]), may_send).await?;
        for group in [name, TOOL_GROUP, "hotfire-other"] {
            let may_pull = decide(&rules, &topic, "Sub") == Some(true)
                && decide(&rules, &format!("Group:{group}"), "Sub").unwrap_or(group == TOOL_GROUP);
            let pull = session.pull_request(json!({ "consumerGroup": group }));
            check_decision(cx, (&user, &rules), pull, may_pull).await?;
        }
        session.ok(for_user(Code::AUTH_DELETE_ACL, json!({}))).await?;
    }
    sometimes!("admin: random policies were compared with the model");
    session.ok(for_user(Code::AUTH_DELETE_USER, json!({}))).await.map(drop)
}

fn draw_rule(cx: &Context<'_>) -> Rule {
    let name = &cx.session.name;
    let pattern = cx.pick(&[name.as_str(), name, "Admin-*", "A*", "*", "Other"]);
    let kind = cx.pick(&["Topic", "Topic", "Group"]);
    Rule {
        resource: if cx.rng.chance(0.1) { "*".to_owned() } else { format!("{kind}:{pattern}") },
        action: cx.pick(&["Pub", "Sub", "Sub"]),
        allows: cx.rng.chance(0.6),
        is_default: cx.rng.chance(0.2),
    }
}

/// Encodes the default or the custom rules. Returns `None` if there are none.
fn policy(rules: &[Rule], is_default: bool) -> Option<serde_json::Value> {
    let entry = |rule: &Rule| {
        let decision = if rule.allows { "Allow" } else { "Deny" };
        json!({ "resource": rule.resource, "actions": [rule.action], "decision": decision })
    };
    let selected = rules.iter().filter(|rule| rule.is_default == is_default);
    let entries = Vec::from_iter(selected.map(entry));
    let kind = if is_default { "Default" } else { "Custom" };
    (!entries.is_empty()).then(|| json!({ "policyType": kind, "entries": entries }))
}

/// Sends a request for a topic that does not exist, so that a permitted request stores nothing.
async fn check_decision(
    cx: &Context<'_>,
    (user, rules): (&Credentials, &[Rule]),
    request: RemotingCommand,
    is_allowed: bool,
) -> Step {
    let group = request.ext_fields.get("consumerGroup").map(str::to_owned);
    let response = cx.session.call_as(Some(user), request).await?;
    if response.is_transient() {
        return Err(response.interrupted());
    }
    let what = format!("the permission with the group {group:?} under {rules:?}");
    response.check(&what, response.code() != Status::NO_PERMISSION, is_allowed)
}
