//! The procedure in which a queue must deliver again although it receives no message.

use futures_util::future::join;
use hotfire_client::GroupChange;
use protocol::RequestCode as Code;
use protocol::header::PopMessageRequestHeader;
use runtime::sometimes;
use serde_json::json;

use super::consumer::{Consumer, Pop, summary};
use crate::admin::context::{Context, at_least};
use crate::admin::session::{Failure, Step};

const INVISIBLE_MS: u64 = 1_000;
/// The time for which a consumer waits, in ms.
const WAIT_MS: u64 = 4_000;

/// Checks the deliveries after an expired lease and after a commit of an earlier offset.
pub(crate) async fn revisit_queue(cx: &Context<'_>) -> Step {
    let session = cx.session;
    cx.create(4, &GroupChange::default()).await?;
    check_forwarding(cx).await?;
    let consumer = Consumer::connect(cx, false).await?;
    let waiting = Pop { invisible_ms: INVISIBLE_MS, wait_ms: WAIT_MS, ..Pop::ALL };
    let send = async {
        session.sleep(200).await;
        cx.send("only", &[]).await
    };
    let started_ms = cx.now_ms();
    let (first, sent) = join(consumer.pop(waiting), send).await;
    sent?;
    if first?.is_empty() || cx.now_ms() > started_ms + at_least(INVISIBLE_MS) {
        return Err(Failure::Interrupted("the first delivery was too slow".to_owned()));
    }
    let again = consumer.pop(Pop { wait_ms: WAIT_MS, ..Pop::ALL }).await?;
    cx.check("the result of a long poll during a lease", summary(&again), [("only", 1)])?;
    consumer.ack(&[(&again[0], true)]).await?;
    cx.check("the number of messages in a drained queue", consumer.pop(Pop::ALL).await?.len(), 0)?;
    session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 0 })).await?;
    sometimes!("admin: an idle queue was delivered again");
    consumer.expect(cx, Pop::ALL, ("only", 0)).await.map(drop)
}

/// Checks that a follower does not forward a pop that its sender can cancel, because the
/// cancellation would not reach the leader.
async fn check_forwarding(cx: &Context<'_>) -> Step {
    if cx.is_direct() {
        return Ok(());
    }
    let follower = cx.session.connect_to(&cx.entry).await?;
    let pop = follower.pop_request(json!({ (PopMessageRequestHeader::POLL_ID): 1 }));
    let response = follower.call_as(follower.stage.credentials.as_ref(), pop).await?;
    let is_served = response.code() == protocol::ResponseCode::POLLING_TIMEOUT;
    response.check("the forwarding of a cancellable pop", is_served, false)
}
