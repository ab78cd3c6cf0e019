//! The procedure in which a POP consumer of dead letters leaves its group and returns.

use hotfire_client::GroupChange;
use runtime::sometimes;
use serde_json::json;

use super::consumer::deliveries;
use crate::admin::context::Context;
use crate::admin::listeners::send_dead_letter;
use crate::admin::session::{Session, Step};

/// The time in which the broker notices a closed connection, in ms.
const CLOSE_MS: u64 = 1_000;
/// The time for which the returning consumer waits, in ms.
const WAIT_MS: u64 = 4_000;

/// Checks that the consumer receives the message that another filter passed during its absence.
pub(crate) async fn return_to_group(cx: &Context<'_>) -> Step {
    let session = cx.session;
    cx.create(1, &GroupChange::default()).await?;
    let topic = send_dead_letter(cx, "unwanted", 1).await?;
    let pop = async |consumer: &Session, tag: &str, wait_ms: u64| {
        let fields = json!({
            "topic": topic, "queueId": -1, "expType": "TAG", "exp": tag, "pollTime": wait_ms,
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
