//! The procedure in which a POP consumer of dead letters leaves its group and returns.

use hotfire_client::GroupChange;
use message::topic;
use protocol::RequestCode as Code;
use runtime::sometimes;
use serde_json::json;

use super::consumer::deliveries;
use crate::admin::context::Context;
use crate::admin::listeners::send_exhausted;
use crate::admin::session::{Session, Step};

/// The time in which the broker notices a closed connection, in ms.
const CLOSE_MS: u64 = 1_000;
/// The time for which the returning consumer waits, in ms.
const WAIT_MS: u64 = 4_000;

/// Checks that the consumer receives the message that another filter passed during its absence.
pub(crate) async fn return_to_group(cx: &Context<'_>) -> Step {
    let session = cx.session;
    cx.create(1, &GroupChange::default()).await?;
    let dead_letters = send_dead_letter(cx, "unwanted", 1).await?;
    let pop = async |consumer: &Session, tag: &str, wait_ms: u64| {
        let fields = json!({
            "topic": dead_letters, "queueId": -1, "expType": "TAG", "exp": tag,
            "pollTime": wait_ms,
        });
        let popped = deliveries(&consumer.call(consumer.pop_request(fields)).await?)?;
        Step::Ok(Vec::from_iter(popped.into_iter().map(|delivery| delivery.body)))
    };
    let leaving = session.connect_again().await?;
    pop(&leaving, "new", 0).await?;
    pop(session, "old", 0).await?;
    leaving.close().await;
    session.sleep(CLOSE_MS).await;
    send_dead_letter(cx, "new", 2).await?;
    cx.check("the number of messages with another tag", pop(session, "old", 0).await?.len(), 0)?;
    let returned = pop(&session.connect_again().await?, "new", WAIT_MS).await?;
    sometimes!("admin: a POP consumer returned to its group");
    cx.check("the messages from a consumer's absence", returned, ["new"])
}

/// Adds the `count`th dead letter of another group, whose body is its tag. Returns its topic.
async fn send_dead_letter(cx: &Context<'_>, tag: &str, count: usize) -> Step<String> {
    let (session, group) = (cx.session, format!("{}-failing", cx.session.name));
    cx.client.admin().change_group_at(&session.address, &group, &GroupChange::default()).await?;
    let offset = send_exhausted(cx, tag).await?;
    let fields = json!({ "offset": offset, "group": group, "delayLevel": 0 });
    session.query(Code::CONSUMER_SEND_MSG_BACK, fields).await?;
    let dead_letters = topic::dead_letter(&group);
    session.wait_for_messages(&dead_letters, count).await?;
    Ok(dead_letters)
}
