//! The procedure that looks up delayed messages whose key other messages share.

use hotfire_client::GroupChange;
use hotfire_client::lookup::{Search, Term};
use message::topic;
use protocol::RequestCode as Code;
use protocol::access::BY_DESTINATION;
use runtime::sometimes;
use serde_json::json;

use super::context::{Context, at_most};
use super::message_status::search_completely;
use super::session::{Failure, Step, with};

/// The delay of level 1, in ms.
const DELAY_MS: u64 = 1_000;

/// Checks that another topic's message does not use up the limit of a query, and that a time range
/// does not list a delivered message as delayed.
pub(super) async fn look_up_delayed(cx: &Context<'_>) -> Step {
    let (session, name) = (cx.session, cx.session.name.as_str());
    cx.create(1, &GroupChange::default()).await?;
    let other_topic = json!({ "topic": format!("{name}-other") });
    session.ok(session.topic_request(other_topic.clone())).await?;
    let pairs = [("KEYS", name), ("DELAY", "1")];
    session.ok(session.send_request("own", &pairs)).await?;
    session.ok(with(session.send_request("other", &pairs), other_topic)).await?;
    session.ok(session.send_request("plain", &pairs[..1])).await?;
    session.sleep(at_most(DELAY_MS)).await;
    session.wait_for_messages(name, 2).await?;

    let query = json!({
        "topic": topic::SCHEDULE, "key": name, "maxNum": 1, "beginTimestamp": 0,
        "endTimestamp": i64::MAX, BY_DESTINATION: true, "hotfireDestination": name,
    });
    session.query(Code::QUERY_MESSAGE, query).await?.has_messages(&["own"])?;

    let mut search = Search::new(Term::Key(name), Some(name));
    let all = search_completely(cx, cx.client, &search).await?;
    let plain = all.iter().find(|found| found.record.message.body == "plain");
    let plain = plain.ok_or_else(|| Failure::Interrupted("a message has expired".to_owned()))?;
    search.stored_ms = 0..=plain.record.store_timestamp;
    let earlier = search_completely(cx, cx.client, &search).await?;
    sometimes!("admin: a time range ended before a delayed delivery", earlier.len() == 1);
    let has_plain = earlier.iter().any(|found| found.record.message.body == "plain");
    cx.check("the listing of the last message in the time range", has_plain, true)?;
    let is_staged = earlier.iter().any(|found| found.record.message.topic != name);
    cx.check("the listing of a delivered message as delayed", is_staged, false)
}
