//! The procedure in which one `topic copy` overtakes another, and a third copies the messages back.

use std::pin::pin;
use std::time::Duration;

use hotfire_client::GroupChange;
use hotfire_client::copy::{CopyError, CopyOptions, TopicCopy};
use protocol::RequestCode as Code;
use runtime::sometimes;
use runtime::sync::{Either, Stop, race};
use serde_json::json;

use super::context::Context;
use super::session::{Failure, Step};

/// The time in which the name servers list a new topic, in ms.
const REGISTRATION_MS: u64 = 1_000;
/// The time limit of each copy. It is too short for a send to time out and be repeated.
const COPY_TIME: Duration = Duration::from_secs(2);

/// Checks that each message is copied once, and that deduplication does not drop a copy.
pub(super) async fn copy_twice(cx: &Context<'_>) -> Step {
    let (session, source) = (cx.session, cx.session.name.as_str());
    let (target, clock) = (&format!("{source}-copy"), &session.stage.runtime.clock);
    cx.create(1, &GroupChange::default()).await?;
    session.ok(session.topic_request(json!({ "topic": target }))).await?;
    cx.send("first", &[]).await?;
    session.sleep(REGISTRATION_MS).await;

    let mut following = CopyOptions::new(source, target, source);
    following.follow = true;
    let mut slower = pin!(copy(cx, following));
    let commit = async {
        let committed = || session.query(Code::QUERY_CONSUMER_OFFSET, json!({}));
        while committed().await?.number("offset")? == 0 {
            session.sleep(100).await;
        }
        Ok::<_, Failure>(())
    };
    match race(slower.as_mut(), clock.timeout(COPY_TIME, commit)).await {
        Either::Right(Ok(committed)) => committed?,
        _ => return Err(Failure::Interrupted("the first copy did not commit".to_owned())),
    }
    // The first copy is paused, because its future is not polled.
    cx.send("second", &[]).await?;
    copy_backlog(cx, source, target).await?;
    let ended = clock.timeout(COPY_TIME, slower).await;
    let is_overtaken = matches!(ended, Ok(Err(CopyError::OffsetMoved { .. })));
    sometimes!("admin: a paused copy noticed that another had overtaken it", is_overtaken);
    cx.send("third", &[]).await?;
    cx.check("the copied topic", cx.read(target, 0).await?, ["first", "second"])?;

    copy_backlog(cx, target, source).await?;
    cx.send("last", &[]).await?;
    cx.check("the result of a copy back", cx.read(source, 3).await?, ["first", "second", "last"])
}

async fn copy(cx: &Context<'_>, options: CopyOptions) -> Result<(), CopyError> {
    let copy = TopicCopy::prepare(cx.client, cx.client, options).await?;
    copy.run(&Stop::new(), &mut |_| ()).await.map(drop)
}

async fn copy_backlog(cx: &Context<'_>, source: &str, target: &str) -> Step {
    let copying = copy(cx, CopyOptions::new(source, target, &cx.session.name));
    match cx.session.stage.runtime.clock.timeout(COPY_TIME, copying).await {
        Ok(result) => result.map_err(|error| Failure::Interrupted(error.to_string())),
        Err(_) => Err(Failure::Interrupted("the copy was too slow".to_owned())),
    }
}
