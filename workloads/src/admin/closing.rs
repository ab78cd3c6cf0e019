//! The procedure that closes a connection without waiting for the responses to its requests.

use bytes::BytesMut;
use protocol::{RemotingCommand, RequestCode as Code};
use runtime::sometimes;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::context::Context;
use super::session::{Failure, Step, TIMEOUT};

/// The time in which a follower forwards a request or rejects it, in ms.
const FORWARD_MS: u64 = 3_500;

/// Checks that a replica processes every request that precedes the end of a connection.
///
/// A closed connection cannot report that the broker was busy. A loss is therefore a mismatch only
/// if it repeats, and if the replica accepts the sends directly before and after each attempt.
pub(super) async fn close_after_requests(cx: &Context<'_>) -> Step {
    let session = cx.session;
    session.ok(session.topic_request(json!({}))).await?;
    let entry = session.connect_to(&cx.entry).await?;
    let mut result = Ok(());
    for queues in [2, 3] {
        let body = |role: &str| format!("{role}-{queues}");
        let send = |role: &str| session.send_request(&body(role), &[]);
        let update = json!({ "readQueueNums": queues, "writeQueueNums": queues });
        let requests = [send("sync"), send("oneway").into_oneway(), session.topic_request(update)];
        let from = entry.ok(send("before")).await?.number("queueOffset")?;
        write_and_close(cx, requests).await?;
        entry.ok(send("after")).await?;
        session.sleep(FORWARD_MS).await;
        cx.send(&body("last"), &[]).await?;

        let mut stored = cx.read(&session.name, from).await?;
        stored.sort();
        let expected = ["after", "before", "last", "oneway", "sync"].map(body);
        let actual =
            session.query(Code::GET_TOPIC_CONFIG, json!({})).await?.at("/readQueueNums")?;
        result = cx
            .check("the list of messages after a close", stored, expected)
            .and_then(|()| cx.check("the number of queues after a close", actual, json!(queues)));
        if result.is_ok() {
            sometimes!("admin: a follower served a closed connection", !cx.is_direct());
            break;
        }
    }
    entry.close().await;
    result
}

/// Writes `requests` to a new connection, ends the stream, and waits until the replica disconnects.
async fn write_and_close(cx: &Context<'_>, requests: [RemotingCommand; 3]) -> Step {
    let (stage, mut bytes) = (&cx.session.stage, BytesMut::new());
    for mut request in requests {
        if let Some(credentials) = &stage.credentials {
            credentials.sign(&mut request);
        }
        request.encode(&mut bytes);
    }
    let exchange = async {
        let mut stream = stage.runtime.net.connect(&cx.entry, TIMEOUT).await.ok()?;
        stream.write_all(&bytes).await.ok()?;
        // Closing with unread responses would reset the connection, which discards data in flight.
        stream.shutdown().await.ok()?;
        stream.read_to_end(&mut Vec::new()).await.ok()
    };
    match stage.runtime.clock.timeout(TIMEOUT, exchange).await {
        Ok(Some(_)) => Ok(()),
        _ => Err(Failure::Interrupted("the connection failed before it was closed".to_owned())),
    }
}
