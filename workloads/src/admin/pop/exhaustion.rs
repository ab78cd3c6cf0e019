//! The procedures in which POP consumers use up the retries of their messages without crashing.

use hotfire_client::GroupChange;
use protocol::RequestCode as Code;
use runtime::sometimes;
use serde_json::json;

use super::consumer::{Change, Consumer, Pop};
use crate::admin::context::{Context, at_least, at_most};
use crate::admin::session::{Failure, Step};

/// The size of a backlog, which exceeds the lowest limits of leases.
const BACKLOG: usize = 13;
const INVISIBLE_MS: u64 = 1_000;
const RETRIES_MAX: u32 = 2;

/// Fails a backlog without retries. Checks that the dead letters free their leases for the same pop,
/// and that a commit overrides the offset that this pop moves.
pub(crate) async fn fail_backlog(cx: &Context<'_>) -> Step {
    let session = cx.session;
    cx.create(1, &GroupChange { max_retries: Some(0), ..GroupChange::default() }).await?;
    let count = cx.pick(&[1, BACKLOG]);
    for number in 0..count {
        cx.send(&number.to_string(), &[]).await?;
    }
    let consumer = connect(cx).await?;
    let leased = consumer.drain().await?;
    for delivery in &leased {
        consumer.change(delivery, Change::to(0), true).await?;
    }
    let next = consumer.pop(Pop::ALL).await?;
    sometimes!("admin: dead letters freed all leases of a queue", leased.len() < count);
    cx.check("the presence of the remaining backlog", !next.is_empty(), leased.len() < count)?;
    session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 0 })).await?;
    cx.send("later", &[]).await?;
    session.query(Code::QUERY_CONSUMER_OFFSET, json!({})).await?.has_field("offset", 0)
}

/// Lets two running consumers take turns at ignoring two messages. Checks that each expired lease
/// uses a retry, because only a crash is free.
pub(crate) async fn ignore_messages(cx: &Context<'_>) -> Step {
    cx.create(1, &GroupChange { max_retries: Some(RETRIES_MAX), ..GroupChange::default() }).await?;
    for body in ["a", "b"] {
        cx.send(body, &[]).await?;
    }
    let consumers = [connect(cx).await?, connect(cx).await?];
    let pop = Pop { invisible_ms: INVISIBLE_MS, ..Pop::ALL };
    let mut counts = Vec::new();
    for consumer in consumers.iter().cycle().take(RETRIES_MAX as usize + 2) {
        let (started_ms, mut count) = (cx.now_ms(), 0);
        for _ in 0..2 {
            count += consumer.pop(pop).await?.len();
        }
        if cx.now_ms() >= started_ms + at_least(INVISIBLE_MS) / 2 {
            return Err(Failure::Interrupted("the consumer was too slow".to_owned()));
        }
        counts.push(count);
        cx.sleep_until(cx.now_ms() + at_most(INVISIBLE_MS)).await;
    }
    sometimes!("admin: running consumers ignored their messages");
    cx.check("the number of messages in each turn", counts, [2, 2, 2, 0])
}

async fn connect<'a>(cx: &Context<'_>) -> Step<Consumer<'a>> {
    let session = Box::new(cx.session.connect_again().await?);
    Ok(Consumer::Remoting { session, is_ordered: false })
}
