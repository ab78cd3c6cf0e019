//! Releases that add or remove a tag, with push consumers that the broker can call directly.

use std::sync::Arc;

use hotfire_client::lookup::{Lookup, Reason, Search, Status, Term};
use hotfire_client::{Client, ClientConfig};
use protocol::body::{
    ConsumeType, ConsumerData, HeartbeatData, MessageModel, SubscriptionData,
    SubscriptionGroupConfig,
};
use protocol::header::{PopMessageRequestHeader, PullMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;
use runtime::sync::Mutex;
use serde_json::{Value, json};
use store::FlushMode;

use crate::access_scene::{
    ACCOUNTS, FILE, config_with_acl, connect, credentials, request, succeed,
};
use crate::failing_groups::{awaiting_retry, is_failing};
use crate::mixed_groups::{diagnose, heartbeat, pull, send_tags};
use crate::pop::{deliveries, header, pop_with};
use crate::scene::{SECOND, Scene, TOPIC, config, pull_header, run, run_with_file, send_header};

const RETRY: &str = "%RETRY%CG";
const DEAD_LETTERS: &str = "%DLQ%other";

/// A Java listener that fails the body `F`.
struct Listener {
    settings: Value,
    calls: Mutex<Vec<String>>,
}

impl Service for Listener {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let mut body = json!({ "properties": self.settings });
        if request.request_code() == RequestCode::CONSUME_MESSAGE_DIRECTLY {
            let received = message::record::decode_all(request.body.clone()).unwrap().remove(0);
            assert_eq!(received.message.topic, RETRY);
            let text = String::from_utf8_lossy(&received.message.body).into_owned();
            let result = if text == "F" { "CR_LATER" } else { "CR_SUCCESS" };
            body = json!({ "consumeResult": result });
            self.calls.lock().push(text);
        }
        let response = RemotingCommand::response_to(&request, ResponseCode::SUCCESS);
        Box::pin(std::future::ready(Some(response.with_body(body.to_string()).into())))
    }
}

async fn join_with(
    scene: &Scene,
    topic: &str,
    tags: &str,
    mut settings: Value,
) -> (Scene, Arc<Listener>) {
    settings["PROP_CLIENT_VERSION"] = "V4_9_8".into();
    let listener = Arc::new(Listener { settings, calls: Mutex::default() });
    let client = scene.serving_client(listener.clone());
    subscribe(&client, topic, tags).await;
    (client, listener)
}

async fn subscribe(client: &Scene, topic: &str, tags: &str) {
    let subscriptions =
        [SubscriptionData::for_tags(topic, tags), SubscriptionData::for_tags(RETRY, "*")];
    let consumer = ConsumerData {
        group_name: "CG".into(),
        subscription_data_set: subscriptions.into_iter().flatten().collect(),
        ..ConsumerData::default()
    };
    let beat = HeartbeatData {
        client_id: tags.into(),
        consumer_data_set: vec![consumer],
        ..HeartbeatData::default()
    };
    let command = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
    succeed(client, command.with_body(beat.encode())).await;
}

async fn join(scene: &Scene, tags: &str) -> Scene {
    join_with(scene, TOPIC, tags, json!({})).await.0
}

async fn leave(client: Scene) {
    client.disconnect();
    client.control.sleep(SECOND).await;
}

async fn read(client: &Scene, topic: &str, from: i64) -> Vec<String> {
    client.control.sleep(SECOND).await;
    client
        .pull_as(PullMessageRequestHeader { topic: topic.into(), ..pull_header(from) })
        .await
        .bodies()
}

/// Fails the first message that the client reads, and waits until its retry is due.
async fn fail_first(client: &Scene) {
    let offset = pull(client, 0).await.messages[0].physical_offset.0;
    let fields = json!({ "offset": offset, "group": "CG", "delayLevel": 1 });
    succeed(client, request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields)).await;
    client.control.sleep(2 * SECOND).await;
}

async fn losses(scene: &Scene) -> Vec<String> {
    let kinds = diagnose(scene).await.findings.into_iter().map(|found| found.kind);
    kinds.filter(|kind| kind.starts_with("messages-")).collect()
}

#[test]
fn absent_filter_gets_copies_only_when_it_returns() {
    run(7_420, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "BCAB").await;
        let old = join(&scene, "A").await;
        leave(join(&scene, "A||B").await).await;
        assert_eq!(pull(&old, 0).await.bodies(), ["A"]);
        scene.power_cycle().await;
        let end = request(RequestCode::GET_MAX_OFFSET, &json!({ "topic": RETRY, "queueId": 0 }));
        assert_eq!(scene.ask(end).await.ext_fields.get("offset"), Some("0"));
        let new = join(&scene, "A||B").await;
        assert_eq!(read(&new, RETRY, 0).await, ["B", "B"]);
        assert_eq!(pull(&new, 0).await.bodies(), ["A"], "the successor omits the copied messages");
    });
}

#[test]
fn pop_consumer_receives_the_messages_from_its_absence() {
    run(7_421, config(FlushMode::Sync), async |scene| {
        let tagged = |tag: &str| PopMessageRequestHeader { exp: Some(tag.into()), ..header() };
        send_tags(&scene, "C").await;
        let new = scene.another_client();
        pop_with(&new, &tagged("B")).await;
        pop_with(&scene, &tagged("A")).await;
        leave(new.clone()).await;
        send_tags(&scene, "BCA").await;
        assert_eq!(deliveries(&pop_with(&scene, &tagged("A")).await), [("A", 0)]);
        assert_eq!(scene.committed("CG").await, Ok(3), "the absent filter has no lease");
        let waiting = PopMessageRequestHeader { poll_time: 3_000, ..tagged("B") };
        assert_eq!(deliveries(&pop_with(&new, &waiting).await), [("B", 0)]);
    });
}

#[test]
fn retry_overtakes_the_message_of_an_absent_filter() {
    run(7_422, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "BA").await;
        let wide = join(&scene, "A||B").await;
        let narrow = join(&scene, "A").await;
        fail_first(&narrow).await;
        leave(wide).await;
        assert_eq!(read(&narrow, RETRY, 0).await, ["A"]);
        scene.control.sleep(20 * SECOND).await;
        let (_wide, listener) = join_with(&scene, TOPIC, "A||B", json!({})).await;
        scene.control.sleep(40 * SECOND).await;
        assert_eq!(*listener.calls.lock(), ["B"]);
    });
}

#[test]
fn single_threaded_listener_receives_transfers_only_from_its_own_pulls() {
    run(7_423, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "B").await;
        let old = join(&scene, "A").await;
        let (new, listener) =
            join_with(&scene, TOPIC, "B", json!({ "PROP_THREADPOOL_CORE_SIZE": "1" })).await;
        read(&old, RETRY, 0).await;
        pull(&old, 0).await;
        scene.control.sleep(20 * SECOND).await;
        leave(old).await;
        scene.control.sleep(40 * SECOND).await;
        assert_eq!(read(&new, RETRY, 0).await, ["B"]);
        assert!(listener.calls.lock().is_empty());
    });
}

#[test]
fn direct_delivery_uses_the_retry_limit_of_its_receiver() {
    run(7_424, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "F").await;
        let old = join(&scene, "A").await;
        let _new = join_with(&scene, TOPIC, "F", json!({ "maxReconsumeTimes": "0" })).await;
        read(&old, RETRY, 0).await;
        pull(&old, 0).await;
        assert_eq!(read(&scene, "%DLQ%CG", 0).await, ["F"]);
    });
}

#[test]
fn failed_transfer_reaches_no_other_listener_after_its_filter_expires() {
    run(7_425, config(FlushMode::Sync), async |scene| {
        send_tags(&scene, "F").await;
        let old = join(&scene, "A").await;
        let new = join(&scene, "F").await;
        read(&old, RETRY, 0).await;
        pull(&old, 0).await;
        scene.control.sleep(SECOND).await;
        leave(old).await;
        leave(new).await;
        scene.control.sleep(150 * SECOND).await;
        let mut consumers = vec![join(&scene, "A").await];
        assert!(read(&consumers[0], RETRY, 0).await.is_empty());
        for _ in 0..2 {
            assert!(losses(&scene).await.is_empty(), "a matching consumer may still connect");
            consumers.push(join(&scene, "A").await);
            scene.control.sleep(80 * SECOND).await;
        }
        assert_eq!(losses(&scene).await, ["messages-dropped"]);
    });
}

#[test]
fn retry_reaches_only_a_listener_of_its_topic() {
    run(7_426, config(FlushMode::Sync), async |scene| {
        scene.send_as(&send_header(""), "order").await;
        let (other, _) = join_with(&scene, "Other", "X", json!({})).await;
        let (own, listener) = join_with(&scene, TOPIC, "*", json!({})).await;
        fail_first(&own).await;
        for from in 0..2 {
            assert!(read(&other, RETRY, from).await.is_empty());
        }
        scene.control.sleep(SECOND).await;
        assert_eq!(*listener.calls.lock(), ["order"]);
    });
}

#[test]
fn skip_for_an_absent_filter_is_an_error_only_if_the_filter_returns() {
    for (absence, finding) in [(60, "messages-skipped"), (150, "messages-dropped")] {
        run(7_427, config(FlushMode::Sync), async |scene| {
            let pulling =
                ConsumerData { consume_type: ConsumeType::Actively, ..ConsumerData::default() };
            send_tags(&scene, "BA").await;
            let other = scene.another_client();
            succeed(&other, heartbeat("B", pulling.clone())).await;
            succeed(&scene, heartbeat("A", pulling.clone())).await;
            leave(other.clone()).await;
            assert_eq!(pull(&scene, 0).await.bodies(), ["A"]);
            assert!(losses(&scene).await.is_empty());
            scene.control.sleep(absence * SECOND).await;
            succeed(&other, heartbeat("B", pulling)).await;
            scene.control.sleep(SECOND).await;
            assert_eq!(losses(&scene).await, [finding]);
        });
    }
}

/// Sends a message, which becomes a dead letter of another group.
async fn send_dead_letter(scene: &Scene, tag: &str) {
    send_tags(scene, tag).await;
    let all = PullMessageRequestHeader { consumer_group: "other".into(), ..pull_header(0) };
    let offset = scene.pull_as(all).await.messages.last().unwrap().physical_offset.0;
    let fields = json!({ "offset": offset, "group": "other", "delayLevel": -1 });
    succeed(scene, request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields)).await;
    scene.control.sleep(SECOND).await;
}

#[test]
fn consumer_of_dead_letters_receives_its_retries() {
    run(7_440, config(FlushMode::Sync), async |scene| {
        send_dead_letter(&scene, "B").await;
        let (client, _) = join_with(&scene, DEAD_LETTERS, "*", json!({})).await;
        let letters = PullMessageRequestHeader { topic: DEAD_LETTERS.into(), ..pull_header(0) };
        let offset = client.pull_as(letters).await.messages[0].physical_offset.0;
        let fields = json!({ "offset": offset, "group": "CG", "delayLevel": 1 });
        succeed(&client, request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields)).await;
        scene.control.sleep(2 * SECOND).await;
        assert_eq!(read(&client, RETRY, 0).await, ["B"]);
    });
}

#[test]
fn pop_consumer_receives_the_dead_letters_from_its_absence() {
    run(7_441, config(FlushMode::Sync), async |scene| {
        let tagged = |tag: &str| PopMessageRequestHeader {
            topic: DEAD_LETTERS.into(),
            exp: Some(tag.into()),
            ..header()
        };
        send_dead_letter(&scene, "C").await;
        let new = scene.another_client();
        pop_with(&new, &tagged("B")).await;
        pop_with(&scene, &tagged("A")).await;
        leave(new.clone()).await;
        send_dead_letter(&scene, "B").await;
        assert!(pop_with(&scene, &tagged("A")).await.is_empty());
        let waiting = PopMessageRequestHeader { poll_time: 3_000, ..tagged("B") };
        assert_eq!(deliveries(&pop_with(&new, &waiting).await), [("B", 1)]);
    });
}

/// Lets the returned consumer of `A` pass a message for the absent filter `A||B`.
async fn defer_message(scene: &Scene) -> Scene {
    send_tags(scene, "BA").await;
    let old = join(scene, "A").await;
    leave(join(scene, "A||B").await).await;
    assert_eq!(pull(&old, 0).await.bodies(), ["A"]);
    old
}

async fn set_retry_queues(scene: &Scene, retry_queue_nums: i32) {
    let group =
        SubscriptionGroupConfig { group_name: "CG".into(), retry_queue_nums, ..Default::default() };
    let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
    succeed(scene, RemotingCommand::request_without_header(code).with_body(group.encode())).await;
}

#[test]
fn transfer_to_a_later_filter_outlasts_the_absent_filter() {
    run(7_442, config(FlushMode::Sync), async |scene| {
        let _old = defer_message(&scene).await;
        scene.control.sleep(70 * SECOND).await;
        // Without a retry topic, the transfer fails until the absent filter has expired.
        set_retry_queues(&scene, 0).await;
        let retries = json!({ "topic": RETRY });
        succeed(&scene, request(RequestCode::DELETE_TOPIC_IN_BROKER, &retries)).await;
        let new = join(&scene, "A||B||C").await;
        scene.control.sleep(80 * SECOND).await;
        set_retry_queues(&scene, 1).await;
        scene.control.sleep(6 * SECOND).await;
        assert_eq!(read(&new, RETRY, 0).await, ["B"]);
        assert!(losses(&scene).await.is_empty());
    });
}

#[test]
fn broadcast_consumer_does_not_end_a_deferred_range() {
    run(7_443, config(FlushMode::Sync), async |scene| {
        leave(defer_message(&scene).await).await;
        let broadcasting =
            ConsumerData { message_model: MessageModel::Broadcasting, ..ConsumerData::default() };
        let other = scene.another_client();
        succeed(&other, heartbeat("A", broadcasting)).await;
        scene.control.sleep(10 * SECOND).await;
        leave(other).await;
        assert_eq!(read(&join(&scene, "A||B").await, RETRY, 0).await, ["B"]);
    });
}

/// Sends a message with the tag `B` and the key `order`, and lets the group start before it.
async fn send_order(scene: &Scene) {
    scene.send_as(&send_header("TAGS\u{1}B\u{2}KEYS\u{1}order\u{2}UNIQ_KEY\u{1}ID1"), "B").await;
    commit(scene, 0).await;
}

async fn commit(scene: &Scene, offset: u64) {
    let queue_id = pull_header(0).queue_id;
    let fields = json!({ "consumerGroup": "CG", "topic": TOPIC, "queueId": queue_id, "commitOffset": offset });
    succeed(scene, request(RequestCode::UPDATE_CONSUMER_OFFSET, &fields)).await;
    scene.control.sleep(2 * SECOND).await;
}

async fn order_status(scene: &Scene, account: Option<&str>) -> Status {
    let unsigned = ClientConfig::from("namesrv:9876");
    let signed = ClientConfig { credentials: account.map(credentials), ..unsigned };
    let client = Client::start(&scene.control.runtime(&scene.client), signed);
    let lookup = Lookup::discover(&client, Some(TOPIC)).await.unwrap();
    let matches = lookup.search(&Search::new(Term::Key("order"), Some(TOPIC))).await;
    lookup.explain(&matches.found[0]).await.groups.remove(0).status
}

#[test]
fn team_sees_a_waiting_transfer_without_a_failure() {
    let accounts = ACCOUNTS.replace("TopicTest=PUB|SUB,", "TopicTest=PUB|SUB, '%DLQ%CG=SUB',");
    run_with_file(7_450, config_with_acl(), Some((FILE, &accounts)), async |scene| {
        let [root, old, new] = ["the-root"; 3].map(|account| connect(&scene, account).0);
        send_order(&root).await;
        subscribe(&old, TOPIC, "A").await;
        subscribe(&new, TOPIC, "B").await;
        read(&old, RETRY, 0).await;
        pull(&old, 0).await;
        commit(&old, 1).await;
        leave(new).await;
        // The direct delivery has no result, so its lease expires and the message is put back.
        for _ in 0..2 {
            for account in ["the-root", "the-shop"] {
                let status = order_status(&scene, Some(account)).await;
                assert!(
                    matches!(status, Status::Retrying { failures: 0, .. }),
                    "{account}: {status:?}"
                );
            }
            assert_eq!(awaiting_retry(&root).await, Some(0));
            scene.control.sleep(10 * SECOND).await;
        }
    });
}

#[test]
fn unread_or_deferred_message_is_pending() {
    run(7_451, config(FlushMode::Sync), async |scene| {
        send_order(&scene).await;
        let old = join(&scene, "A").await;
        leave(join(&scene, "B").await).await;
        let unread = order_status(&scene, None).await;
        assert!(matches!(unread, Status::Pending { ahead: 0 }), "{unread:?}");
        pull(&old, 0).await;
        commit(&old, 1).await;
        let deferred = order_status(&scene, None).await;
        assert!(matches!(deferred, Status::Pending { ahead: 0 }), "{deferred:?}");
    });
}

#[test]
fn message_read_with_another_filter_is_not_filtered_out() {
    run(7_452, config(FlushMode::Sync), async |scene| {
        send_order(&scene).await;
        let _old = join(&scene, "A").await;
        let new = join(&scene, "B").await;
        assert_eq!(pull(&new, 0).await.bodies(), ["B"]);
        commit(&new, 1).await;
        leave(new).await;
        let status = order_status(&scene, None).await;
        assert!(matches!(status, Status::Unknown { reason: Reason::FiltersDiffer }), "{status:?}");
    });
}

#[test]
fn successful_direct_deliveries_outweigh_failures() {
    run(7_453, config(FlushMode::Sync), async |scene| {
        let old = join(&scene, "A").await;
        let (_new, listener) =
            join_with(&scene, TOPIC, "B||F", json!({ "maxReconsumeTimes": "0" })).await;
        read(&old, RETRY, 0).await;
        for (from, tag, expected) in [(0, "F", true), (25, "B", false)] {
            send_tags(&scene, &tag.repeat(25)).await;
            pull(&old, from).await;
            scene.control.sleep(5 * SECOND).await;
            assert_eq!(listener.calls.lock().len() as i64, from + 25);
            assert_eq!(is_failing(&scene).await, expected, "{tag}");
        }
    });
}
