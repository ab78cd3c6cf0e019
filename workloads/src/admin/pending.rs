//! The procedures for delayed messages, half messages and dead letters.

use message::topic::pop_retry;
use protocol::body::{DeadLetterMarks, DelayOffsetSerializeWrapper};
use protocol::header::ConsumerSendMsgBackRequestHeader as SendBack;
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::messages::log_offset;
use super::session::{Session, Step, with};

/// Sends two messages that are delayed by a year. Recalls the first immediately, and recalls the
/// second twice after finding it in the list of delayed messages.
pub(super) async fn recall_delayed(session: &Session) -> Step {
    let name = &session.name;
    session.ok(session.topic_request(json!({}))).await?;
    let brief =
        session.ok(session.send_request("brief", &[("TIMER_DELAY_SEC", "31536000")])).await?;
    let at_once = json!({ "recallHandle": brief.field("recallHandle")? });
    session.query(Code::RECALL_MESSAGE, at_once).await?;
    let delayed = session.send_request("later", &[("TIMER_DELAY_SEC", "31536000"), ("KEYS", "k")]);
    let sent = session.ok(delayed).await?;
    let handle = sent.field("recallHandle")?;
    // The delayed message is visible once a later message is visible.
    session.ok(session.send_request("now", &[])).await?;
    session.wait_for_messages(name, 1).await?;
    for filter in [json!({ "maxNum": 9 }), json!({ "maxNum": 9, "msgId": sent.field("msgId")? })] {
        let list = session.query(Code::LIST_DELAYED, filter).await?;
        list.has("/byTopic", json!({ name: 1 }))?;
        list.has("/messages/0/recallHandle", handle)?;
        list.has("/messages/0/keys", "k")?;
    }
    let recall = || session.queue_request(Code::RECALL_MESSAGE, json!({ "recallHandle": handle }));
    let other_topic = with(recall(), json!({ "topic": session.broker_name }));
    session.expect(other_topic, Status::ILLEGAL_OPERATION).await?;
    for _ in 0..2 {
        session.ok(recall()).await?.has_field("msgId", format!("{name}-later"))?;
    }
    // The list reflects the recall once the recall's record is visible.
    session.ok(session.send_request("after", &[])).await?;
    session.wait_for_messages(name, 2).await?;
    session.query(Code::LIST_DELAYED, json!({ "maxNum": 9 })).await?.has("/messages", json!([]))?;
    let progress = session.get(Code::GET_ALL_DELAY_OFFSET, json!({})).await?;
    progress.decode(DelayOffsetSerializeWrapper::decode)?;
    sometimes!("admin: a listed delayed message was recalled");
    Ok(())
}

/// Sends a half message, finds it in the list of pending transactions, and commits it.
pub(super) async fn commit_half_message(session: &Session) -> Step {
    let name = &session.name;
    session.ok(session.topic_request(json!({}))).await?;
    // The immunity time prevents transaction checks during the procedure.
    let pairs = [("TRAN_MSG", "true"), ("CHECK_IMMUNITY_TIME_IN_SECONDS", "120")];
    let half = with(session.send_request("half", &pairs), json!({ "sysFlag": 4 }));
    let sent = session.ok(half).await?;
    session.ok(session.send_request("plain", &[])).await?;
    session.wait_for_messages(name, 1).await?;
    let filter = json!({ "producerGroup": name, "maxNum": 9 });
    let list = session.get(Code::LIST_TRANSACTIONS, filter.clone()).await?;
    list.has("/transactions/0/physicalOffset", log_offset(&sent)?)?;
    list.has("/transactions/0/topic", name.as_str())?;
    // Only a discarded half message can be resumed.
    let pending = json!({ "msgId": sent.field("msgId")? });
    let resume = session.queue_request(Code::RESUME_CHECK_HALF_MESSAGE, pending);
    session.rejects(resume, Status::SYSTEM_ERROR).await?;

    let commit = json!({
        "producerGroup": name, "tranStateTableOffset": sent.field("queueOffset")?,
        "commitLogOffset": log_offset(&sent)?, "commitOrRollback": 8,
        "msgId": sent.field("transactionId")?,
    });
    let commit = session.queue_request(Code::END_TRANSACTION, commit);
    let other_group =
        session.call(with(commit.clone(), json!({ "producerGroup": "other" }))).await?;
    other_group.check("success for another group", other_group.code() == Status::SUCCESS, false)?;
    // After a power failure, a late decision can name the offsets of another half message.
    let stale = json!({ "msgId": format!("{name}-lost"), "commitOrRollback": 12 });
    let stale = session.call(with(commit.clone(), stale)).await?;
    stale.check("success for another half message", stale.code() == Status::SUCCESS, false)?;
    session.ok(commit).await?;
    session.wait_for_messages(name, 2).await?;
    session.pulls(json!({}), &["plain", "half"]).await?;
    session.get(Code::LIST_TRANSACTIONS, filter).await?.has("/transactions", json!([]))?;
    sometimes!("admin: a listed half message was committed");
    Ok(())
}

/// Moves messages to the dead-letter topic in both ways that clients use, reads them there, and
/// retries one.
pub(super) async fn create_dead_letters(session: &Session) -> Step {
    let name = &session.name;
    let (retries, dead_letters) = (format!("%RETRY%{name}"), format!("%DLQ%{name}"));
    session.ok(session.topic_request(json!({}))).await?;
    // Both messages have used up the default of 16 retries.
    let failed = with(session.send_request("failed", &[]), json!({ "reconsumeTimes": 16 }));
    let sent = session.ok(failed).await?;
    session.wait_for_messages(name, 1).await?;
    let exhausted = json!({ "topic": retries, "reconsumeTimes": 16 });
    let exhausted = with(session.send_request("exhausted", &[("DELAY", "3")]), exhausted);
    session.expect(exhausted.clone(), Status::SUBSCRIPTION_GROUP_NOT_EXIST).await?;
    session.ok(session.heartbeat(name, ("TAG", "*"))).await?;
    let send_back = json!({ "offset": log_offset(&sent)?, "originMsgId": format!("{name}-failed"), "delayLevel": 0 });
    session.query(Code::CONSUMER_SEND_MSG_BACK, send_back.clone()).await?;
    session.ok(exhausted).await?;
    session.wait_for_messages(&dead_letters, 2).await?;
    session.ok(session.topic_request(json!({ "topic": dead_letters }))).await?;
    session.pulls(json!({ "topic": dead_letters }), &["failed", "exhausted"]).await?;
    sometimes!("admin: dead letters were read");
    retry_dead_letter(session, (&dead_letters, &retries)).await?;

    // An operator's redelivery is not a repetition of the consumer's send-back.
    let redelivery = json!({ (SendBack::RETRY_DEAD_LETTER): true, (SendBack::ANY_MESSAGE): true });
    let send_back = session.queue_request(Code::CONSUMER_SEND_MSG_BACK, send_back);
    let redelivered = session.ok(with(send_back, redelivery)).await?;
    redelivered.check("a repetition", redelivered.field(SendBack::REPEATED).ok(), None)
}

/// Redelivers the first dead letter, which must reach the group's retry topic and no other topic. A
/// rejected attempt precedes that, and must mark nothing.
async fn retry_dead_letter(session: &Session, (dead_letters, retries): (&str, &str)) -> Step {
    let pulled = session.ok(session.pull_request(json!({ "topic": dead_letters }))).await?;
    let retry =
        json!({ "offset": pulled.first_log_offset()?, "delayLevel": 0, "retryDeadLetter": true });
    let retry = session.queue_request(Code::CONSUMER_SEND_MSG_BACK, retry);
    for (permission, code, status) in
        [(4, Status::NO_PERMISSION, "new"), (6, Status::SUCCESS, "retried")]
    {
        session.ok(session.topic_request(json!({ "topic": retries, "perm": permission }))).await?;
        session.expect(retry.clone(), code).await?;
        let fields = json!({ "topic": dead_letters, (DeadLetterMarks::FIELD): true });
        let marks = session.query(Code::GET_MAX_OFFSET, fields).await?;
        // A broker records no marks until all replicas have connected.
        if !marks.command.body.is_empty() {
            marks.check("the mark", marks.decode(DeadLetterMarks::decode)?.status(0), status)?;
        }
    }
    // The response to this query includes every acknowledged message.
    for (topic, end) in [(retries, 1), (&session.name, 1), (dead_letters, 2)] {
        let response = session.query(Code::GET_MAX_OFFSET, json!({ "topic": topic })).await?;
        response.has_field("offset", end)?;
    }
    session.pulls(json!({ "topic": retries }), &["failed"]).await?;
    sometimes!("admin: a dead letter was retried");
    if session.is_leader { pop_unread_retry(session).await } else { Ok(()) }
}

/// Switches the group to POP, which must move the retry that it has not committed.
async fn pop_unread_retry(session: &Session) -> Step {
    let name = &session.name;
    session.query(Code::UNREGISTER_CLIENT, json!({ "clientID": name })).await?;
    let end = || session.query(Code::GET_MAX_OFFSET, json!({ "topic": pop_retry(name, name) }));
    // A failed read postpones the move to a later pop.
    for _ in 0..20 {
        session.call(session.pop_request(json!({}))).await?;
        if end().await?.field("offset")? != "0" {
            return Ok(());
        }
        session.sleep(1_000).await;
    }
    end().await?.has_field("offset", 1)
}
