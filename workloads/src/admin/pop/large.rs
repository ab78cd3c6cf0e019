//! The procedure that pops a backlog that is larger than a frame.

use hotfire_client::GroupChange;
use protocol::RequestCode as Code;
use runtime::sometimes;
use serde_json::json;

use super::consumer::{Change, Consumer};
use crate::admin::context::Context;
use crate::admin::session::{Step, with};

/// The number of messages. Each has a quarter of a segment, and a small frame has one segment.
const MESSAGES: u32 = 5;
/// The maximum length of a message, which bounds the cost with large segments.
const LEN_MAX: usize = 16 << 10;

/// Checks that every message of a large backlog in several queues is delivered and redelivered,
/// and that a message that does not fit in a response is not counted as delivered.
pub(crate) async fn pop_backlog(cx: &Context<'_>) -> Step {
    let (session, queues) = (cx.session, cx.pick(&[1, 2, MESSAGES]));
    let segment = session.setting("mappedFileSizeCommitLog").await?;
    let len = segment.parse().map_or(LEN_MAX, |segment: usize| LEN_MAX.min(segment / 4));
    cx.create(queues, &GroupChange { max_retries: Some(1), ..Default::default() }).await?;
    for number in 0..MESSAGES {
        let (digit, queue) = (number.to_string(), json!({ "queueId": number % queues }));
        let send = session.send_request(&digit, &[]).with_body(digit.repeat(len));
        session.ok(with(send, queue.clone())).await?;
        session
            .query(Code::GET_MAX_OFFSET, queue)
            .await?
            .has_field("offset", number / queues + 1)?;
    }
    let consumer = Consumer::connect(cx, false).await?;
    for retries in 0..2 {
        let popped = consumer.drain().await?;
        let actual = popped.iter().map(|it| (it.body.chars().next(), it.body.len(), it.retries));
        let expected = (0..MESSAGES).map(|number| (char::from_digit(number, 10), len, retries));
        cx.check("the backlog", Vec::from_iter(actual), Vec::from_iter(expected))?;
        if retries == 0 {
            for delivery in &popped {
                consumer.change(delivery, Change::to(0), true).await?;
            }
        } else {
            consumer.ack(&Vec::from_iter(popped.iter().map(|it| (it, true)))).await?;
        }
    }
    sometimes!("admin: a large backlog was popped");
    cx.check("the lag", cx.lag().await?, 0)
}
