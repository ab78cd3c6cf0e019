//! The procedure that manages accounts through the requests of RocketMQ 4 and of RocketMQ 5.

use hotfire_client::Credentials;
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::isolation::check_isolation;
use super::revocation::check_revocation;
use super::session::{Session, Step, post, request, with};

/// Creates, restricts and deletes an account, and checks after each change what it may do.
pub(super) async fn manage_accounts(session: &Session) -> Step {
    if session.stage.credentials.is_none() {
        let list = request(Code::AUTH_LIST_USER, json!({}));
        return session.rejects(list, Status::SYSTEM_ERROR).await;
    }
    let anonymous = session.call_as(None, request(Code::GET_BROKER_CONFIG, json!({}))).await?;
    anonymous.has_code(Status::NO_PERMISSION)?;
    manage_access_config(session).await?;
    manage_user(session).await?;
    sometimes!("admin: an account was created, restricted and deleted");
    // Accounts are not replicated, and only the leader sends transaction checks.
    if session.is_leader {
        check_isolation(session).await?;
        check_revocation(session).await?;
    }
    Ok(())
}

/// Checks whether the procedure's account may query the messages of the procedure's topic with
/// `secret`, and that the account may not administer the broker.
async fn check_access(session: &Session, secret: &str, may_read: bool) -> Step {
    let account = Credentials { access_key: session.name.clone(), secret_key: secret.to_owned() };
    let fields = json!({ "key": "k", "maxNum": 1, "beginTimestamp": 0, "endTimestamp": 1 });
    let query = session.queue_request(Code::QUERY_MESSAGE, fields);
    let queried = session.call_as(Some(&account), query).await?;
    if queried.code() == Status::SYSTEM_BUSY {
        return Err(queried.interrupted());
    }
    queried.has_code(if may_read { Status::QUERY_NOT_FOUND } else { Status::NO_PERMISSION })?;
    let list = session.call_as(Some(&account), request(Code::AUTH_LIST_USER, json!({}))).await?;
    list.has_code(Status::NO_PERMISSION)
}

async fn manage_access_config(session: &Session) -> Step {
    let name = &session.name;
    let get_version = || session.get(Code::GET_BROKER_CLUSTER_ACL_INFO, json!({}));
    let before = get_version().await?;
    let account = json!({ "accessKey": name, "secretKey": "first-secret", "topicPerms": format!("{name}=SUB") });
    session.get(Code::UPDATE_AND_CREATE_ACL_CONFIG, account).await?;
    let after = get_version().await?;
    after.check("a new version", after.field("version")? != before.field("version")?, true)?;
    check_access(session, "first-secret", true).await?;
    check_access(session, "wrong-secret", false).await?;
    // No simulated node has an address in this range, which is reserved for documentation.
    let trusted = json!({ "globalWhiteAddrs": "192.0.2.*" });
    let trust = request(Code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, trusted);
    let other_file = with(trust.clone(), json!({ "aclFileFullPath": "other.yml" }));
    session.rejects(other_file, Status::SYSTEM_ERROR).await?;
    session.ok(trust).await?;
    let config = session.get(Code::GET_BROKER_CLUSTER_ACL_CONFIG, json!({})).await?;
    config.has("/globalWhiteAddrs", json!(["192.0.2.*"]))?;
    session.get(Code::DELETE_ACL_CONFIG, json!({ "accessKey": name })).await?;
    check_access(session, "first-secret", false).await
}

async fn manage_user(session: &Session) -> Step {
    let (name, subject) = (&session.name, format!("User:{}", session.name));
    let fields = json!({ "username": name, "subject": subject, "subjectFilter": name });
    let about_user = |code, body| with(post(code, body), fields.clone());
    let create = about_user(Code::AUTH_CREATE_USER, json!({ "password": "second-secret" }));
    session.ok(create.clone()).await?;
    session.expect(create, Status::SYSTEM_ERROR).await?;
    session.ok(about_user(Code::AUTH_GET_USER, json!({}))).await?.has("/userType", "Normal")?;
    check_access(session, "second-secret", false).await?;

    let resource = format!("Topic:{name}");
    let rule = json!({ "resource": resource, "actions": ["Sub"], "decision": "Allow" });
    let policies = json!({ "policies": [{ "entries": [rule] }] });
    session.ok(about_user(Code::AUTH_CREATE_ACL, policies.clone())).await?;
    let rules = session.ok(about_user(Code::AUTH_GET_ACL, json!({}))).await?;
    rules.has("/policies/0/entries/0/resource", resource)?;
    session.ok(about_user(Code::AUTH_LIST_ACL, json!({}))).await?.has("/0/subject", &*subject)?;
    check_access(session, "second-secret", true).await?;
    session.ok(about_user(Code::AUTH_DELETE_ACL, json!({}))).await?;
    check_access(session, "second-secret", false).await?;

    session.ok(about_user(Code::AUTH_UPDATE_ACL, policies)).await?;
    session.ok(about_user(Code::AUTH_UPDATE_USER, json!({ "userStatus": "disable" }))).await?;
    let users = session.get(Code::AUTH_LIST_USER, json!({ "filter": name })).await?;
    users.has("/0/userStatus", "disable")?;
    check_access(session, "second-secret", false).await?;
    session.ok(about_user(Code::AUTH_DELETE_USER, json!({}))).await?;
    session.expect(about_user(Code::AUTH_DELETE_USER, json!({})), Status::USER_NOT_EXIST).await?;
    Ok(())
}
