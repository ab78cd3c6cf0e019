//! The procedure that resends messages and batches, with and without deduplication.

use hotfire_client::GroupChange;
use message::Message;
use protocol::header::SendMessageRequestHeader;
use protocol::{RemotingCommand, RequestCode as Code};
use runtime::sometimes;

use super::context::Context;
use super::session::{Session, Step};

/// Two bodies with the same checksum and the same length.
const COLLIDING: [&str; 2] = ["plumless", "buckeroo"];

/// Checks that only an exact resend is dropped, and a batch only if it has nothing else.
pub(super) async fn resend(cx: &Context<'_>) -> Step {
    let session = cx.session;
    cx.create(1, &GroupChange::default()).await?;
    let with_one_id = |body: &'static str| session.send_request("same", &[]).with_body(body);
    session.ok(with_one_id(COLLIDING[0])).await?.has_field("queueOffset", 0)?;
    if session.ok(with_one_id(COLLIDING[0])).await?.number("queueOffset")? > 0 {
        // The broker has no deduplication.
        return Ok(());
    }
    session.ok(with_one_id(COLLIDING[1])).await?.has_field("queueOffset", 1)?;
    for (ids, offset) in [([1, 2], 2), ([1, 2], 2), ([2, 3], 4), ([2, 3], 4)] {
        session.ok(batch(session, ids)).await?.has_field("queueOffset", offset)?;
    }
    sometimes!("admin: a resent batch was dropped");
    Ok(())
}

fn batch(session: &Session, ids: [u32; 2]) -> RemotingCommand {
    let name = session.name.as_str();
    let message = |id| Message::new(name, "body").with_property("UNIQ_KEY", format!("{name}-{id}"));
    let header = session.send_request("batch", &[]).header::<SendMessageRequestHeader>();
    let header = header.expect("the session builds a valid send");
    let header = SendMessageRequestHeader { batch: true, ..header };
    let body = message::batch::encode(&ids.map(message));
    RemotingCommand::request(Code::SEND_BATCH_MESSAGE, &header).with_body(body)
}
