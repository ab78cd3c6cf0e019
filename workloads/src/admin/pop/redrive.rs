//! The procedure that runs `hotfire dlq retry`, `dlq resend` and `group reset` for a POP group.

use hotfire_client::{DeadLetter, GroupChange, ResetTo};
use protocol::RequestCode as Code;
use runtime::sometimes;
use serde_json::json;

use super::consumer::{Change, Consumer, Pop, summary};
use crate::admin::context::Context;
use crate::admin::session::{Failure, Step};

/// Checks the deliveries and the lag after each command. The commands find the broker through the
/// name servers and retry their sends, so the procedure must run without faults.
pub(crate) async fn redrive(cx: &Context<'_>) -> Step {
    let (session, name, admin) = (cx.session, &cx.session.name, cx.client.admin());
    cx.create(1, &GroupChange::default()).await?;
    let consumer = Consumer::connect(cx, false).await?;
    for body in ["a", "b"] {
        cx.send(body, &[]).await?;
        consumer.forward(&consumer.expect(cx, Pop::ALL, (body, 0)).await?, true).await?;
    }
    cx.check("the lag without dead letters", cx.lag().await?, 0)?;
    session.sleep(1_000).await;
    let mut dead = cx.client.dead_letters(name, 9).await?;
    if dead.is_empty() {
        return Err(Failure::Interrupted("the dead-letter topic has no route yet".to_owned()));
    }
    dead.sort_by_key(|it| it.message.queue_offset);
    let origins = Vec::from_iter(dead.iter().map(|it| it.origin()));
    cx.check("the origin of the dead letters", origins, [Some(name.as_str()); 2])?;
    // The broker ignores the repetition.
    for _ in 0..2 {
        if let Some((_, error)) = admin.retry_dead_letters(&dead).await?.failed {
            return Err(error.into());
        }
    }
    check_marks(cx, &dead, ["retried", "retried"]).await?;
    let retries = json!({ "topic": message::topic::pop_retry(name, name) });
    session.query(Code::GET_MAX_OFFSET, retries).await?.has_field("offset", 2)?;
    cx.check("the lag after a retry", cx.lag().await?, 2)?;
    let retried = consumer.drain().await?;
    cx.check("the list of retries", summary(&retried), [("a", 0), ("b", 0)])?;
    consumer.change(&retried[0], Change::to(0), true).await?;
    let again = consumer.expect(cx, Pop::ALL, ("a", 1)).await?;
    consumer.ack(&[(&again, true), (&retried[1], true)]).await?;
    cx.check("the lag after the acknowledgements", cx.lag().await?, 0)?;

    let moves = admin.plan_reset(name, name, ResetTo::First).await?;
    let planned = Vec::from_iter(moves.iter().map(|it| (it.from, it.to)));
    cx.check("the preview of a reset", planned, [(Some(2), 0)])?;
    admin.reset(name, name, ResetTo::First, &moves).await?;
    cx.check("the lag after a reset", cx.lag().await?, 2)?;
    cx.check("the replay", summary(&consumer.drain().await?), [("a", 0), ("b", 0)])?;

    if let Some((_, error)) = cx.client.resend(&dead[..1]).await.failed {
        return Err(Failure::Interrupted(error.to_string()));
    }
    cx.send("c", &[]).await?;
    let mut resent = cx.read(name, 2).await?;
    resent.dedup();
    sometimes!("admin: the dead letters of a POP group were retried and resent");
    cx.check("the topic after a resend", resent, ["a", "c"])?;

    let mut corrupt = dead[1].clone();
    corrupt.message.sys_flag = corrupt.message.sys_flag.with_zlib();
    let failed = cx.client.resend(&[corrupt]).await;
    cx.check("the number of resent messages with a corrupt body", failed.sent, 0)?;
    check_marks(cx, &dead, ["resent", "retried"]).await
}

/// Checks the statuses that `hotfire dlq list` prints, if the broker records them.
async fn check_marks(cx: &Context<'_>, dead: &[DeadLetter], expected: [&str; 2]) -> Step {
    for marks in cx.client.dead_letter_marks(dead).await?.values() {
        cx.check("the list of marks", [marks.status(0), marks.status(1)], expected)?;
    }
    Ok(())
}
