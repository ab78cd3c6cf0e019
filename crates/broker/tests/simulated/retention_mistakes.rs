//! One wrong setting, file or clock deletes no messages.

use broker::BrokerConfig;
use protocol::header::{
    CreateTopicRequestHeader, GetMinOffsetRequestHeader, GetMinOffsetResponseHeader,
};
use protocol::retention::{CONFIRMED, CONSUMED_MESSAGES, MESSAGES, PREVIEW};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::Bucket;
use sim::fault::{clock, lost_files, wiped_disk};
use store::{FlushMode, Hours};

use crate::failover::{Cluster, run};
use crate::scene::{self, SECOND, TOPIC, commit_header, header_of};

const DAY_MS: i64 = 86_400_000;
const WEEK_S: u64 = 7 * 86_400;
/// The number of messages that [`fill`] leaves in its closed segments.
const CLOSED: i64 = 24;
/// The number of messages that [`fill`] sends.
const SENT: i64 = 30;

fn keeping(seconds: u64, mut config: BrokerConfig) -> BrokerConfig {
    config.store.retention.reserved_ms = seconds * 1_000;
    config.store.retention.hours = Hours::ALL;
    config.store.retention.interval_ms = 2_000;
    config
}

fn single(cluster: &Cluster, seconds: u64) -> BrokerConfig {
    let listen = format!("{}:10911", cluster.node(0).ip());
    keeping(seconds, BrokerConfig { listen, ..scene::config(FlushMode::Sync) })
}

/// Starts a bucket, and returns the configuration of a single broker that uses it.
fn tiered(cluster: &Cluster, seconds: u64) -> BrokerConfig {
    let bucket = Bucket::start(&cluster.control, &cluster.control.node("bucket"));
    let credentials = Bucket::CREDENTIALS.as_bytes();
    cluster.control.lay_file(&cluster.node(0), "credentials", credentials).expect("a path");
    let settings = [
        ("tierUrl", Bucket::URL),
        ("tierEndpoint", &bucket.endpoint()),
        ("tierCredentialsFile", "credentials"),
        ("tierLocalTime", "2000"),
        ("tierUploadInterval", "1000"),
    ];
    let mut config = single(cluster, seconds);
    config.properties.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
    config
}

async fn restart(cluster: &Cluster, at: usize, config: BrokerConfig) {
    cluster.control.kill(&cluster.node(at));
    cluster.control.restart(&cluster.node(at));
    cluster.start(at, config);
    cluster.control.sleep(5 * SECOND).await;
}

async fn start_group(cluster: &Cluster, seconds: u64) {
    (0..3).for_each(|at| cluster.start(at, keeping(seconds, cluster.member(at))));
    cluster.lead(0).await;
}

async fn fill(cluster: &Cluster) {
    for _ in 0..SENT {
        cluster.send(0, &"x".repeat(5_000)).await;
    }
}

async fn succeed(cluster: &Cluster, request: RemotingCommand) -> RemotingCommand {
    let response = cluster.request(0, request).await.expect("a response");
    assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{:?}", response.remark);
    response
}

async fn first_offset_after(cluster: &Cluster, seconds: u32) -> i64 {
    cluster.control.sleep(seconds * SECOND).await;
    let header = GetMinOffsetRequestHeader { topic: TOPIC.into(), ..Default::default() };
    let request = RemotingCommand::request(RequestCode::GET_MIN_OFFSET, &header);
    header_of::<GetMinOffsetResponseHeader>(&succeed(cluster, request).await).offset
}

async fn set_retention(cluster: &Cluster, value: &str, is_confirmed: Option<bool>) {
    let header = CreateTopicRequestHeader {
        topic: TOPIC.into(),
        read_queue_nums: 4,
        write_queue_nums: 4,
        perm: 6,
        topic_filter_type: "SINGLE_TAG".into(),
        attributes: Some(format!("+reserve.time={value}")),
        ..Default::default()
    };
    let mut request = RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_TOPIC, &header);
    if let Some(is_confirmed) = is_confirmed {
        request.ext_fields.insert(CONFIRMED, is_confirmed.to_string());
    }
    succeed(cluster, request).await;
}

async fn set_default(cluster: &Cluster, hours: u64, is_confirmed: bool) {
    let mut request = RemotingCommand::request_without_header(RequestCode::UPDATE_BROKER_CONFIG);
    request.ext_fields.insert(CONFIRMED, is_confirmed.to_string());
    succeed(cluster, request.with_body(format!("fileReservedTime={hours}"))).await;
}

async fn commit(cluster: &Cluster, offset: i64) {
    let header = commit_header("billing", offset);
    succeed(cluster, RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &header)).await;
}

/// Returns true if the leader's findings contain `text`.
async fn reports(cluster: &Cluster, text: &str) -> bool {
    let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_RUNTIME_INFO);
    String::from_utf8_lossy(&succeed(cluster, request).await.body).contains(text)
}

fn advance_all_clocks(cluster: &Cluster, by_ms: i64) {
    for at in 0..3 {
        clock::jump(&cluster.control, &cluster.node(at), by_ms);
    }
}

#[test]
fn unconfirmed_retention_waits_for_a_day_also_on_a_replaced_disk() {
    run(1, async |cluster| {
        start_group(&cluster, WEEK_S).await;
        fill(&cluster).await;
        commit(&cluster, 10).await;
        cluster.control.sleep(10 * SECOND).await;
        let mut preview = RemotingCommand::request_without_header(RequestCode::GET_TOPIC_CONFIG);
        preview.ext_fields.insert("topic", TOPIC);
        preview.ext_fields.insert(PREVIEW, "7s");
        let fields = succeed(&cluster, preview).await.ext_fields;
        assert_eq!((fields.get(MESSAGES), fields.get(CONSUMED_MESSAGES)), (Some("20"), Some("10")));
        set_retention(&cluster, "7s", Some(false)).await;
        cluster.control.kill(&cluster.node(0));
        wiped_disk::wipe(&cluster.control, &cluster.node(0));
        restart(&cluster, 0, keeping(WEEK_S, cluster.member(0))).await;
        cluster.lead(0).await;
        advance_all_clocks(&cluster, DAY_MS - 600_000);
        // A repetition neither confirms the change nor moves its deadline.
        set_retention(&cluster, "7s", None).await;
        set_retention(&cluster, "7s", Some(false)).await;
        assert_eq!(first_offset_after(&cluster, 15).await, 0);
        assert!(reports(&cluster, "20 unconsumed or tiered messages").await);
        advance_all_clocks(&cluster, 600_000);
        assert_eq!(first_offset_after(&cluster, 15).await, SENT);
        assert!(!reports(&cluster, "retention-pending").await);
    });
}

#[test]
fn postponed_retention_can_be_undone_or_confirmed_and_consumed_messages_do_not_wait() {
    run(2, async |cluster| {
        restart(&cluster, 0, single(&cluster, WEEK_S)).await;
        for (value, is_confirmed, first) in [("-1", false, 0), ("7s", true, 2 * SENT)] {
            fill(&cluster).await;
            cluster.control.sleep(10 * SECOND).await;
            set_retention(&cluster, "7s", Some(false)).await;
            assert_eq!(first_offset_after(&cluster, 15).await, 0);
            restart(&cluster, 0, single(&cluster, WEEK_S)).await;
            assert!(reports(&cluster, "--retention default").await);
            set_retention(&cluster, value, Some(is_confirmed)).await;
            assert!(!reports(&cluster, "retention-pending").await);
            assert_eq!(first_offset_after(&cluster, 15).await, first);
        }
        set_retention(&cluster, "1", Some(false)).await;
        fill(&cluster).await;
        commit(&cluster, 3 * SENT).await;
        cluster.control.sleep(10 * SECOND).await;
        set_retention(&cluster, "7s", Some(false)).await;
        assert_eq!(first_offset_after(&cluster, 15).await, 3 * SENT);
    });
}

#[test]
fn shorter_default_needs_a_confirmation_at_runtime() {
    run(3, async |cluster| {
        start_group(&cluster, WEEK_S).await;
        fill(&cluster).await;
        advance_all_clocks(&cluster, DAY_MS);
        set_default(&cluster, 1, false).await;
        assert_eq!(first_offset_after(&cluster, 30).await, 0);
        assert!(reports(&cluster, "fileReservedTime=168").await);
        set_default(&cluster, 1, true).await;
        assert_eq!(first_offset_after(&cluster, 30).await, CLOSED);
    });
}

#[test]
fn file_shortens_the_default_only_if_a_quorum_was_edited() {
    run(4, async |cluster| {
        start_group(&cluster, WEEK_S).await;
        fill(&cluster).await;
        cluster.control.sleep(30 * SECOND).await;
        // One member is edited, and another member is new.
        restart(&cluster, 0, keeping(20, cluster.member(0))).await;
        cluster.lead(0).await;
        cluster.control.kill(&cluster.node(1));
        wiped_disk::wipe(&cluster.control, &cluster.node(1));
        restart(&cluster, 1, keeping(20, cluster.member(1))).await;
        assert_eq!(first_offset_after(&cluster, 30).await, 0);
        assert!(reports(&cluster, "168 hours apply").await);
        restart(&cluster, 2, keeping(20, cluster.member(2))).await;
        assert_eq!(first_offset_after(&cluster, 30).await, 0);
        assert!(reports(&cluster, "24 unconsumed or tiered messages").await);
        // A longer time on the leader alone undoes the change, and makes the other edits obsolete.
        for seconds in [WEEK_S, 20] {
            restart(&cluster, 0, keeping(seconds, cluster.member(0))).await;
            cluster.lead(0).await;
            assert_eq!(first_offset_after(&cluster, 10).await, 0);
            assert!(!reports(&cluster, "a shorter retention applies").await);
        }
        commit(&cluster, SENT).await;
        restart(&cluster, 2, keeping(10, cluster.member(2))).await;
        assert_eq!(first_offset_after(&cluster, 30).await, CLOSED);
    });
}

#[test]
fn leader_with_a_wrong_clock_deletes_nothing_until_a_follower_agrees() {
    run(5, async |cluster| {
        start_group(&cluster, 3_000).await;
        set_retention(&cluster, "40m", None).await;
        fill(&cluster).await;
        cluster.control.sleep(10 * SECOND).await;
        clock::jump(&cluster.control, &cluster.node(0), 5 * DAY_MS);
        assert_eq!(first_offset_after(&cluster, 40).await, 0);
        restart(&cluster, 0, keeping(3_000, cluster.member(0))).await;
        cluster.lead(0).await;
        assert_eq!(first_offset_after(&cluster, 90).await, 0);
        clock::jump(&cluster.control, &cluster.node(1), 5 * DAY_MS);
        assert_eq!(first_offset_after(&cluster, 40).await, SENT);
    });
}

#[test]
fn single_broker_trusts_the_clock_of_its_startup_after_ten_minutes() {
    run(6, async |cluster| {
        restart(&cluster, 0, single(&cluster, WEEK_S)).await;
        fill(&cluster).await;
        clock::jump(&cluster.control, &cluster.node(0), 30 * DAY_MS);
        restart(&cluster, 0, single(&cluster, WEEK_S)).await;
        assert_eq!(first_offset_after(&cluster, 580).await, 0);
        assert_eq!(first_offset_after(&cluster, 40).await, CLOSED);
    });
}

#[test]
fn segments_from_the_future_expire_with_their_successors() {
    for has_tier in [false, true] {
        run(7, async |cluster| {
            let config = if has_tier { tiered(&cluster, 60) } else { single(&cluster, 60) };
            restart(&cluster, 0, config).await;
            clock::jump(&cluster.control, &cluster.node(0), 730 * DAY_MS);
            fill(&cluster).await;
            clock::repair(&cluster.control, &cluster.node(0));
            assert_eq!(first_offset_after(&cluster, 100).await, 0);
            fill(&cluster).await;
            assert_eq!(first_offset_after(&cluster, 50).await, 0);
            assert!(first_offset_after(&cluster, 30).await > SENT, "tier: {has_tier}");
        });
    }
}

#[test]
fn new_tier_keeps_old_messages_until_their_segment_would_have_expired() {
    run(8, async |cluster| {
        restart(&cluster, 0, single(&cluster, 60)).await;
        cluster.send(0, "old").await;
        cluster.control.sleep(100 * SECOND).await;
        cluster.control.kill(&cluster.node(0));
        restart(&cluster, 0, tiered(&cluster, 60)).await;
        assert_eq!(first_offset_after(&cluster, 200).await, 0);
        fill(&cluster).await;
        assert_eq!(first_offset_after(&cluster, 55).await, 0);
        assert_eq!(first_offset_after(&cluster, 20).await, SENT + 1);
    });
}

#[test]
fn removing_a_topics_retention_waits_if_consumed_messages_are_tiered() {
    run(9, async |cluster| {
        restart(&cluster, 0, tiered(&cluster, 20)).await;
        set_retention(&cluster, "365d", None).await;
        fill(&cluster).await;
        commit(&cluster, SENT).await;
        cluster.control.sleep(40 * SECOND).await;
        set_retention(&cluster, "-1", Some(false)).await;
        assert_eq!(first_offset_after(&cluster, 30).await, 0);
        assert!(reports(&cluster, "--retention 365d").await);
        set_retention(&cluster, "-1", Some(true)).await;
        assert_eq!(first_offset_after(&cluster, 10).await, SENT);
    });
}

#[test]
fn lost_topic_table_suspends_the_default_retention() {
    run(10, async |cluster| {
        let config = tiered(&cluster, 20);
        restart(&cluster, 0, config.clone()).await;
        set_retention(&cluster, "365d", None).await;
        fill(&cluster).await;
        cluster.control.sleep(40 * SECOND).await;
        cluster.control.kill(&cluster.node(0));
        lost_files::remove(&cluster.control, &cluster.node(0), |path| {
            path.contains("config/topics.json") || path.contains("state/")
        });
        // `hotfire store repair` creates this file.
        cluster.control.lay_file(&cluster.node(0), "store/state/import-exports", b"").unwrap();
        for _ in 0..2 {
            restart(&cluster, 0, config.clone()).await;
            cluster.send(0, "creates the topic with the default retention").await;
            assert_eq!(first_offset_after(&cluster, 40).await, 0);
            assert!(reports(&cluster, "metadata files were lost").await);
        }
        set_default(&cluster, 1, true).await;
        assert!(!reports(&cluster, "retention-pending").await);
    });
}

#[test]
fn edited_file_waits_for_a_topics_own_retention_and_again_after_an_outage() {
    run(11, async |cluster| {
        restart(&cluster, 0, single(&cluster, WEEK_S)).await;
        set_retention(&cluster, "7d", None).await;
        fill(&cluster).await;
        commit(&cluster, SENT).await;
        cluster.control.sleep(40 * SECOND).await;
        restart(&cluster, 0, single(&cluster, 20)).await;
        assert_eq!(first_offset_after(&cluster, 30).await, 0);
        advance_all_clocks(&cluster, 2 * DAY_MS);
        restart(&cluster, 0, single(&cluster, 20)).await;
        assert_eq!(first_offset_after(&cluster, 630).await, 0);
        advance_all_clocks(&cluster, DAY_MS);
        assert_eq!(first_offset_after(&cluster, 630).await, CLOSED);
    });
}

#[test]
fn slave_overrules_the_wrong_clock_of_its_master() {
    run(12, async |cluster| {
        for at in 0..2 {
            restart(&cluster, at, keeping(3_000, cluster.replica(at))).await;
        }
        fill(&cluster).await;
        clock::jump(&cluster.control, &cluster.node(0), 5 * DAY_MS);
        assert_eq!(first_offset_after(&cluster, 650).await, 0);
        clock::jump(&cluster.control, &cluster.node(1), 5 * DAY_MS);
        assert_eq!(first_offset_after(&cluster, 20).await, CLOSED);
    });
}

#[test]
fn imported_topic_table_waits_only_if_it_shortens_a_retention() {
    // `None` removes the topic, which a send then creates with the default retention.
    let edits = [(Some("-1"), true), (Some("7s"), true), (None, true), (Some("300d"), false)];
    for (retention, waits) in edits {
        run(13, async |cluster| {
            let config = tiered(&cluster, 20);
            restart(&cluster, 0, config.clone()).await;
            set_retention(&cluster, "365d", None).await;
            fill(&cluster).await;
            cluster.control.sleep(40 * SECOND).await;
            let request =
                RemotingCommand::request_without_header(RequestCode::GET_ALL_TOPIC_CONFIG);
            let body = succeed(&cluster, request).await.body;
            let mut file: serde_json::Value = serde_json::from_slice(&body).expect("a table");
            let table = file["topicConfigTable"].as_object_mut().expect("a table");
            match retention {
                Some(time) => {
                    table[TOPIC]["attributes"] = serde_json::json!({"reserve.time": time})
                }
                None => _ = table.remove(TOPIC),
            }
            let node = cluster.node(0);
            let path = "store/config/topics.json";
            cluster.control.kill(&node);
            cluster.control.lay_file(&node, path, file.to_string().as_bytes()).expect("a path");
            for _ in 0..2 {
                restart(&cluster, 0, config.clone()).await;
                cluster.send(0, "new").await;
                assert_eq!(first_offset_after(&cluster, 30).await, 0, "{retention:?}");
                assert_eq!(reports(&cluster, "--retention 365d").await, waits, "{retention:?}");
            }
            set_retention(&cluster, "7s", Some(true)).await;
            assert_eq!(first_offset_after(&cluster, 10).await, SENT + 2);
        });
    }
}
