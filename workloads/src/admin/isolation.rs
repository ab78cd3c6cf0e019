//! The steps in which an account without permissions on a topic tries to obtain its half messages
//! and dead letters, and to switch the request mode of its consumer group.

use hotfire_client::Credentials;
use protocol::access::{BY_DESTINATION, DELEGATED};
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use serde_json::json;

use super::messages::log_offset;
use super::session::{Session, Step, post, with};

/// How long the other account waits for a transaction check, which is due after one second.
const CHECK_WAIT_MS: u64 = 2_500;

/// Stores a half message, and checks that another account can neither read it, end its transaction,
/// nor switch the procedure's group to POP mode.
pub(super) async fn check_isolation(session: &Session) -> Step {
    let name = &session.name;
    let account = Credentials { access_key: name.clone(), secret_key: "third-secret".to_owned() };
    let fields = json!({ "accessKey": name, "secretKey": account.secret_key });
    session.get(Code::UPDATE_AND_CREATE_ACL_CONFIG, fields).await?;
    session.ok(session.topic_request(json!({}))).await?;
    let pairs = [("TRAN_MSG", "true"), ("CHECK_IMMUNITY_TIME_IN_SECONDS", "1")];
    let half = with(session.send_request("half", &pairs), json!({ "sysFlag": 4 }));
    let sent = session.ok(half).await?;
    // The half message is visible once a later message is visible.
    session.ok(session.send_request("plain", &[])).await?;
    session.wait_for_messages(name, 1).await?;

    let offset = log_offset(&sent)?;
    let roll_back = json!({
        "producerGroup": name, "tranStateTableOffset": sent.field("queueOffset")?,
        "commitLogOffset": offset, "commitOrRollback": 12, "msgId": sent.field("transactionId")?,
    });
    let roll_back = session.queue_request(Code::END_TRANSACTION, roll_back);
    let mode = json!({ "topic": name, "consumerGroup": name, "mode": "POP" });
    let heartbeat = json!({ "clientID": "other", "producerDataSet": [{ "groupName": name }] });
    let heartbeat = post(Code::HEART_BEAT, heartbeat);
    let other = session.connect_again().await?;
    for request in [
        heartbeat.clone(),
        post(Code::SET_MESSAGE_REQUEST_MODE, mode),
        session.pull_request(json!({ "topic": message::topic::TRANS_HALF })),
        session.queue_request(Code::VIEW_MESSAGE_BY_ID, json!({ "offset": offset })),
        roll_back.clone(),
    ] {
        check_denied(&other, &account, request).await?;
    }
    check_staged_query(session, &account, sent.field("transactionId")?).await?;

    // A permission on an unrelated topic allows the account to register in any producer group.
    let unrelated = json!({ "accessKey": name, "topicPerms": "Unrelated=PUB" });
    session.get(Code::UPDATE_AND_CREATE_ACL_CONFIG, unrelated).await?;
    let registered = other.call_as(Some(&account), heartbeat).await?;
    session.sleep(CHECK_WAIT_MS).await;
    if other.callback(Code::CHECK_TRANSACTION_STATE).is_some() {
        let problem = "an account without PUB on the topic received a half message";
        return Err(registered.malformed(problem.to_owned()));
    }
    other.close().await;
    session.ok(roll_back).await?;
    check_dead_letter_access(session, &account).await?;
    check_named_denial(session, &account).await?;
    check_delegation(session, &account).await?;
    session.get(Code::DELETE_ACL_CONFIG, json!({ "accessKey": name })).await?;
    Ok(())
}

/// Checks that a query by destination omits the half message `id`, instead of being denied.
async fn check_staged_query(session: &Session, account: &Credentials, id: &str) -> Step {
    let response = session.call_as(Some(account), staged_query(session, id)).await?;
    if response.code() == Status::SUCCESS {
        return Err(
            response.malformed("a query returned another account's half message".to_owned())
        );
    }
    response.check(
        "the denial of a query by destination",
        response.code() == Status::NO_PERMISSION,
        false,
    )
}

fn staged_query(session: &Session, id: &str) -> RemotingCommand {
    let fields = json!({
        "topic": message::topic::TRANS_HALF, "key": id, "maxNum": 1, "beginTimestamp": 0,
        "endTimestamp": i64::MAX, BY_DESTINATION: true,
    });
    session.queue_request(Code::QUERY_MESSAGE, fields)
}

/// Checks that a rule which denies the topic of half messages also applies to a query by destination.
async fn check_named_denial(session: &Session, account: &Credentials) -> Step {
    let resource = format!("Topic:{}", message::topic::TRANS_HALF);
    let entry = json!({ "resource": resource, "actions": ["All"], "decision": "Deny" });
    let policy = post(Code::AUTH_UPDATE_ACL, json!({ "policies": [{ "entries": [entry] }] }));
    session.ok(with(policy, json!({ "subject": format!("User:{}", session.name) }))).await?;
    check_denied(session, account, staged_query(session, "any")).await
}

/// Checks that the account's white list does not apply to a delegated request.
async fn check_delegation(session: &Session, account: &Credentials) -> Step {
    let trusted = json!({ "accessKey": account.access_key, "whiteRemoteAddress": "*" });
    session.get(Code::UPDATE_AND_CREATE_ACL_CONFIG, trusted).await?;
    let fields = json!({ "topic": message::topic::TRANS_HALF, DELEGATED: true });
    check_denied(session, account, session.pull_request(fields)).await
}

/// Checks that a policy rule for a group covers the dead letters of only that group, and that plain
/// rules cover neither dead letters nor the groups of the tools.
async fn check_dead_letter_access(session: &Session, account: &Credentials) -> Step {
    let name = &session.name;
    let query = |group: &str| {
        let fields = json!({
            "topic": message::topic::dead_letter(group), "key": "k", "maxNum": 1,
            "beginTimestamp": 0, "endTimestamp": 1,
        });
        session.queue_request(Code::QUERY_MESSAGE, fields)
    };
    let rule = format!("{name}=SUB");
    let plain = json!({ "accessKey": name, "topicPerms": rule, "groupPerms": rule });
    session.get(Code::UPDATE_AND_CREATE_ACL_CONFIG, plain).await?;
    check_denied(session, account, query(name)).await?;
    let browse = session.pull_request(json!({ "consumerGroup": "hotfire-consume" }));
    check_denied(session, account, browse).await?;

    let entry =
        json!({ "resource": format!("Group:{name}"), "actions": ["Sub"], "decision": "Allow" });
    let policy = post(Code::AUTH_CREATE_ACL, json!({ "policies": [{ "entries": [entry] }] }));
    session.ok(with(policy, json!({ "subject": format!("User:{name}") }))).await?;
    let own = session.call_as(Some(account), query(name)).await?;
    own.check("the denial of a group's dead letters", own.code() == Status::NO_PERMISSION, false)?;
    check_denied(session, account, query("Unrelated")).await
}

/// Sends a request that must fail. A fault can change the error, but never excuses a success.
async fn check_denied(session: &Session, account: &Credentials, request: RemotingCommand) -> Step {
    let response = session.call_as(Some(account), request).await?;
    let remark = response.command.remark.as_deref().unwrap_or_default();
    match response.code() {
        Status::NO_PERMISSION if remark.contains("--allow 'Topic:RMQ_SYS_") => {
            Err(response.malformed("the remedy exposes the messages of all teams".to_owned()))
        }
        Status::NO_PERMISSION => Ok(()),
        Status::SYSTEM_ERROR | Status::SYSTEM_BUSY => Err(response.interrupted()),
        _ => Err(response.malformed("an account without permissions was not denied".to_owned())),
    }
}
