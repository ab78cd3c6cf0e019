//! The procedures in which the members of one group have different subscriptions, and the broker
//! calls their listeners as it calls those of Java's push consumers.

use std::sync::Arc;
use std::time::Duration;

use hotfire_client::{GroupChange, GroupRetryPolicy};
use message::topic;
use protocol::body::{ConsumerData, HeartbeatData, SubscriptionData};
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use remoting::{Connection, Reply, Service};
use runtime::sync::Mutex;
use runtime::{Boxed, sometimes};
use serde_json::{Value, json};

use super::context::{Context, at_most};
use super::messages::log_offset;
use super::session::{Session, Step, TIMEOUT, post, with};

/// The time in which the broker calls a listener and stores the result, in ms.
const CALL_MS: u64 = 2_000;
/// The delay of each retry, in ms.
const RETRY_MS: u64 = 1_000;

/// The default number of retries.
const RETRIES_MAX: u32 = 16;

/// A listener that fails every message.
struct Listener {
    /// The properties that the consumer reports.
    settings: Value,
    calls: Mutex<u32>,
}

impl Service for Listener {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let body = if request.request_code() == Code::CONSUME_MESSAGE_DIRECTLY {
            *self.calls.lock() += 1;
            json!({ "consumeResult": "CR_LATER" })
        } else {
            json!({ "properties": self.settings })
        };
        let response = RemotingCommand::response_to(&request, Status::SUCCESS);
        let reply = (!request.is_oneway()).then(|| response.with_body(body.to_string()).into());
        Box::pin(std::future::ready(reply))
    }
}

/// A push consumer of the procedure's group.
struct Member {
    session: Session,
    listener: Arc<Listener>,
}

impl Member {
    async fn join(cx: &Context<'_>, (topic, tag): (&str, &str), mut settings: Value) -> Step<Self> {
        let group = &cx.session.name;
        settings["PROP_CLIENT_VERSION"] = "V4_9_8".into();
        let listener = Arc::new(Listener { settings, calls: Mutex::default() });
        let session = cx.session.connect_serving(listener.clone(), TIMEOUT).await?;
        let subscription = |topic: &str, tag: &str| {
            let data = SubscriptionData::for_tags(topic, tag);
            Vec::from_iter(data)
        };
        let consumer = ConsumerData {
            group_name: group.clone(),
            subscription_data_set: [
                subscription(topic, tag),
                subscription(&topic::retry(group), "*"),
            ]
            .concat(),
            ..Default::default()
        };
        let heartbeat = HeartbeatData {
            client_id: format!("{topic}-{tag}"),
            consumer_data_set: vec![consumer],
            ..Default::default()
        };
        session.ok(post(Code::HEART_BEAT, json!({})).with_body(heartbeat.encode())).await?;
        Ok(Self { session, listener })
    }

    /// Pulls from the start of `topic` with the subscription of the heartbeat.
    async fn pull(&self, topic: &str) -> Step<Vec<String>> {
        let pull = self.session.pull_request(json!({ "topic": topic, "sysFlag": 0 }));
        self.session.call(pull).await?.messages()
    }

    /// Fails the message at a log offset, and waits until its retry is visible.
    async fn fail(&self, offset: u64) -> Step {
        let fields = json!({ "offset": offset, "delayLevel": 0 });
        self.session.query(Code::CONSUMER_SEND_MSG_BACK, fields).await?;
        self.session.sleep(at_most(RETRY_MS)).await;
        self.session.wait_for_messages(&topic::retry(&self.session.name), 1).await
    }
}

/// Checks that a direct delivery follows the number of threads and the retry limit of its receiver.
pub(super) async fn deliver_directly(cx: &Context<'_>) -> Step {
    let (session, name) = (cx.session, cx.session.name.as_str());
    let group = GroupChange { max_retries: Some(2 * RETRIES_MAX), ..GroupChange::default() };
    cx.create(1, &group).await?;
    send_exhausted(cx, "new").await?;
    let is_serial = cx.rng.chance(0.5);
    let threads = if is_serial { "1" } else { "20" };
    let limit = RETRIES_MAX.to_string();
    let settings = json!({ "PROP_THREADPOOL_CORE_SIZE": threads, "maxReconsumeTimes": limit });
    let old = Member::join(cx, (name, "old"), json!({})).await?;
    let new = Member::join(cx, (name, "new"), settings).await?;
    // The old member owns both queues, so a copy in the retry queue does not reach the new one.
    old.pull(&topic::retry(name)).await?;
    session.sleep(CALL_MS / 2).await;
    cx.check("the result of the old member's pull", old.pull(name).await?.len(), 0)?;
    session.sleep(CALL_MS).await;
    let calls = *new.listener.calls.lock();
    if is_serial {
        return cx.check("the number of calls beside a listener's only thread", calls, 0);
    }
    sometimes!("admin: a listener failed a direct delivery", calls > 0);
    let retries = json!({ "topic": topic::retry(name), "maxNum": 1 });
    session.query(Code::LIST_DELAYED, retries).await?.has("/messages", json!([]))
}

/// Checks that a retry reaches only a consumer of its topic.
pub(super) async fn route_retries(cx: &Context<'_>) -> Step {
    let (session, name) = (cx.session, cx.session.name.as_str());
    let retry_policy = Some(GroupRetryPolicy::customized(&[Duration::from_millis(RETRY_MS)]));
    cx.create(1, &GroupChange { retry_policy, ..GroupChange::default() }).await?;
    let offset = log_offset(&session.ok(session.send_request("failed", &[])).await?)?;
    session.wait_for_messages(name, 1).await?;
    let other = Member::join(cx, (&format!("{name}-other"), "*"), json!({})).await?;
    let own = Member::join(cx, (name, "*"), json!({})).await?;
    cx.check("the first delivery", own.pull(name).await?, ["failed"])?;
    own.fail(offset).await?;
    sometimes!("admin: a retry met a consumer of another topic");
    let received = other.pull(&topic::retry(name)).await?;
    cx.check("the number of retries of another topic", received.len(), 0)
}

/// Sends a message that has used up the default number of retries, and waits until it is visible.
pub(super) async fn send_exhausted(cx: &Context<'_>, tag: &str) -> Step<u64> {
    let session = cx.session;
    let send = session.send_request(tag, &[("TAGS", tag)]);
    let sent = session.ok(with(send, json!({ "reconsumeTimes": RETRIES_MAX }))).await?;
    session.wait_for_messages(&session.name, sent.number("queueOffset")? as usize + 1).await?;
    log_offset(&sent)
}
