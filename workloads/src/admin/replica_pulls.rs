//! The procedure that checks the offsets in the pull responses of any replica.

use protocol::ResponseCode as Status;
use runtime::sometimes;
use serde_json::json;

use super::context::Context;
use super::messages::BODIES;
use super::session::Step;

/// Checks that a pull continues after the messages that it returns, even if it is redirected. The Go
/// client restarts at offset 0 if a response has no offsets.
pub(super) async fn pull_each_offset(cx: &Context<'_>) -> Step {
    cx.session.fill_topic().await?;
    let entry = cx.session.connect_to(&cx.entry).await?;
    for offset in 0..=BODIES.len() {
        let pulled = entry.call(entry.pull_request(json!({ "queueOffset": offset }))).await?;
        let continuing = [Status::SUCCESS, Status::PULL_NOT_FOUND, Status::PULL_RETRY_IMMEDIATELY];
        if continuing.contains(&pulled.code()) {
            sometimes!("admin: a follower's pull response was checked", !cx.is_direct());
            pulled.has_field("nextBeginOffset", offset + pulled.messages()?.len())?;
            let range = (pulled.number("minOffset")?, pulled.number("maxOffset")?);
            pulled.check("the order of the queue's offsets", range.0 <= range.1, true)?;
        }
    }
    entry.close().await;
    Ok(())
}
