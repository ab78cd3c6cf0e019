//! Groups whose consumers have different filters, on a broker with replicas.

use broker::BrokerConfig;
use namesrv::NamesrvConfig;
use protocol::body::{ConsumeType, ConsumerData, Diagnosis, MessageModel};
use protocol::header::{PullMessageRequestHeader, PullMessageResponseHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use serde_json::{Map, Value, json};
use store::checked_file;

use crate::access_scene::request;
use crate::deployment::{Deployment, run};
use crate::mixed_groups::heartbeat;
use crate::scene::{TOPIC, header_of, pull_header, send_header, send_request};

async fn succeed(on: &Deployment, at: usize, command: RemotingCommand) -> RemotingCommand {
    let response = on.request(&on.address(at, 10911), command).await;
    assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{:?}", response.remark);
    response
}

async fn send_tags(on: &Deployment, tags: &str) {
    for tag in tags.chars() {
        succeed(on, 0, send_request(&send_header(&format!("TAGS\u{1}{tag}")), "body")).await;
    }
    on.sleep(1).await;
}

async fn join(on: &Deployment, at: usize, tags: &str, consume_type: ConsumeType) -> Deployment {
    let client = on.another_client();
    succeed(&client, at, heartbeat(tags, ConsumerData { consume_type, ..ConsumerData::default() }))
        .await;
    client
}

async fn try_pull(client: &Deployment, at: usize, from: i64) -> RemotingCommand {
    let header = PullMessageRequestHeader { sys_flag: 0, max_msg_nums: 2, ..pull_header(from) };
    let command = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
    client.request(&client.address(at, 10911), command).await
}

/// Pulls up to two messages, and returns the next offset.
async fn pull(client: &Deployment, at: usize, from: i64) -> i64 {
    header_of::<PullMessageResponseHeader>(&try_pull(client, at, from).await).next_begin_offset
}

/// Returns the skipped offsets that a broker reports to the cluster check.
async fn skipped(on: &Deployment, at: usize) -> Vec<Option<u64>> {
    let query = request(RequestCode::GET_BROKER_CONSUME_STATS, &json!({ "diagnose": "true" }));
    let groups = Diagnosis::decode(&succeed(on, at, query).await.body).unwrap().groups;
    let findings = groups.into_iter().flat_map(|group| group.findings);
    findings.filter(|found| found.kind == "messages-skipped").map(|found| found.offset).collect()
}

/// Starts a replica group, and connects pull consumers for the tags `A` and `B` to its leader.
async fn start_mixed(on: &Deployment, tags: &str) -> [Deployment; 2] {
    on.start_namesrv("namesrv", NamesrvConfig::default()).await;
    (0..3).for_each(|at| on.start(at, on.member(at, 3)));
    on.sleep(12).await;
    send_tags(on, tags).await;
    [join(on, 0, "A", ConsumeType::Actively).await, join(on, 0, "B", ConsumeType::Actively).await]
}

#[test]
fn skipped_offset_survives_a_failover_until_a_reset() {
    run(7_410, async |on| {
        let [old, _new] = start_mixed(&on, "AB").await;
        assert_eq!(pull(&old, 0, 0).await, 2);
        on.control.kill(&on.node(0));
        on.sleep(30).await;
        let leader = if on.status(1).await.leads { 1 } else { 2 };
        assert_eq!(skipped(&on, leader).await, [Some(1)]);
        assert!(skipped(&on, 3 - leader).await.is_empty(), "the check would list it twice");
        let fields = json!({ "topic": TOPIC, "group": "CG", "timestamp": 0, "isForce": true });
        succeed(&on, leader, request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields)).await;
        on.sleep(6).await;
        assert!(skipped(&on, leader).await.is_empty());
    });
}

#[test]
fn later_skips_in_a_queue_append_no_record() {
    run(7_411, async |on| {
        let [old, _new] = start_mixed(&on, &"AB".repeat(50)).await;
        assert_eq!(pull(&old, 0, 0).await, 2);
        let before = on.status(0).await.end;
        for from in (2..100).step_by(2) {
            assert_eq!(pull(&old, 0, from).await, from + 2);
        }
        // The margin allows for a digest. A record for each pull would take more than 8,000 bytes.
        assert!(on.status(0).await.end - before < 2_000);
    });
}

#[test]
fn readable_slave_leaves_a_foreign_message_to_its_master() {
    run(7_412, async |on| {
        on.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..2).for_each(|at| on.start(at, BrokerConfig { slave_read: true, ..on.replica(at) }));
        on.sleep(12).await;
        send_tags(&on, "AB").await;
        let old = join(&on, 0, "A", ConsumeType::Passively).await;
        let _new = join(&on, 0, "B", ConsumeType::Passively).await;
        on.sleep(2).await;
        let at_slave = join(&on, 1, "A", ConsumeType::Passively).await;
        assert_eq!(pull(&at_slave, 1, 0).await, 1);
        assert_eq!(pull(&at_slave, 1, 1).await, 1);
        assert_eq!(pull(&old, 0, 1).await, 2);
    });
}

#[test]
fn pull_passes_a_replicated_foreign_message_only_once_the_slave_has_its_copy_or_range() {
    for is_filter_absent in [false, true] {
        run(7_413, async |on| {
            on.start_namesrv("namesrv", NamesrvConfig::default()).await;
            (0..2).for_each(|at| on.start(at, on.replica(at)));
            on.sleep(12).await;
            send_tags(&on, "B").await;
            let old = join(&on, 0, "A", ConsumeType::Passively).await;
            let new = join(&on, 0, "B", ConsumeType::Passively).await;
            on.sleep(2).await;
            if is_filter_absent {
                new.client.close_connection(&on.address(0, 10911));
            }
            on.control.kill(&on.node(1));
            on.sleep(1).await;
            let passes = async |from: i64| {
                let response = try_pull(&old, 0, from).await;
                response.ext_fields.get("nextBeginOffset") == Some(&(from + 1).to_string())
            };
            assert!(!passes(0).await && !passes(0).await, "absent: {is_filter_absent}");

            on.control.restart(&on.node(1));
            on.start(1, on.replica(1));
            on.sleep(5).await;
            assert!(passes(0).await, "absent: {is_filter_absent}");

            // A promotion would also lose this message, so it does not stop the consumer.
            on.control.kill(&on.node(1));
            on.sleep(1).await;
            let unreplicated = send_request(&send_header("TAGS\u{1}B"), "body");
            on.request(&on.address(0, 10911), unreplicated).await;
            on.sleep(1).await;
            assert!(passes(1).await, "absent: {is_filter_absent}");
        });
    }
}

#[test]
fn restarted_master_without_its_slave_serves_own_messages_and_passes_no_foreign_message() {
    run(7_414, async |on| {
        on.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..2).for_each(|at| on.start(at, on.replica(at)));
        on.sleep(12).await;
        send_tags(&on, "AAB").await;
        let _new = join(&on, 0, "B", ConsumeType::Passively).await;
        let old = join(&on, 0, "A", ConsumeType::Passively).await;
        assert_eq!(pull(&old, 0, 0).await, 2);
        on.sleep(2).await;
        (0..2).for_each(|at| on.control.kill(&on.node(at)));
        on.control.restart(&on.node(0));
        on.start(0, on.replica(0));
        on.sleep(12).await;
        let old = join(&on, 0, "A", ConsumeType::Passively).await;
        assert_eq!(pull(&old, 0, 0).await, 2);
        let response = try_pull(&old, 0, 2).await;
        let remark = response.remark.as_deref().unwrap_or_default();
        assert!(remark.contains("until a slave is in sync"), "{response:?}");
    });
}

async fn reset_to(on: &Deployment, offset: i64) {
    let fields = json!({
        "topic": TOPIC, "group": "CG", "timestamp": 0, "isForce": true, "queueId": 0, "offset": offset
    });
    succeed(on, 0, request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields)).await;
    on.sleep(6).await;
}

#[test]
fn reset_after_the_first_skipped_offset_keeps_the_finding() {
    run(7_413, async |on| {
        let [old, _new] = start_mixed(&on, "ABA").await;
        assert_eq!(pull(&old, 0, 0).await, 2);
        reset_to(&on, 2).await;
        assert_eq!(skipped(&on, 0).await, [Some(1)]);
        reset_to(&on, 1).await;
        assert!(skipped(&on, 0).await.is_empty());
    });
}

#[test]
fn reset_to_the_oldest_message_ends_the_finding_of_a_deleted_offset() {
    run(7_414, async |on| {
        let [old, _new] = start_mixed(&on, "AB").await;
        assert_eq!(pull(&old, 0, 0).await, 2);
        succeed(&on, 0, request(RequestCode::PURGE_TOPIC, &json!({ "topic": TOPIC }))).await;
        send_tags(&on, "A").await;
        reset_to(&on, 3).await;
        let query = request(RequestCode::GET_BROKER_CONSUME_STATS, &json!({ "diagnose": "true" }));
        let response = succeed(&on, 0, query).await;
        let report = String::from_utf8_lossy(&response.body);
        assert!(report.contains("--queue broker-a:0 --to first"), "{report}");
        reset_to(&on, 2).await;
        assert!(skipped(&on, 0).await.is_empty());
    });
}

/// Stores the tags `A` and `B`, and restarts a master and a readable slave with incomplete metadata.
/// The master sends no snapshot, because its second slave is down and may have the missing changes.
async fn start_with_gaps(on: &Deployment) {
    const MANIFEST: &str = "store/state/manifest";
    let config = |at| BrokerConfig { slave_read: true, ..on.replica(at) };
    on.start_namesrv("namesrv", NamesrvConfig::default()).await;
    (0..3).for_each(|at| on.start(at, config(at)));
    on.sleep(12).await;
    send_tags(on, "AB").await;
    on.sleep(30).await;
    (0..3).for_each(|at| on.control.kill(&on.node(at)));
    for at in 0..2 {
        let node = on.node(at);
        let files = on.control.disk_image(&node).cache;
        let mut manifest: Map<String, Value> = checked_file::decode(&files[MANIFEST]).unwrap();
        manifest.remove("fileChecksum");
        manifest.insert("gap".to_owned(), json!("inherited"));
        on.control.lay_file(&node, MANIFEST, &checked_file::encode(&manifest).unwrap()).unwrap();
        on.start(at, config(at));
    }
    on.sleep(40).await;
}

#[test]
fn slave_with_incomplete_metadata_redirects_or_waits_until_the_filters_expire() {
    run(7_415, async |on| {
        start_with_gaps(&on).await;
        let reader = join(&on, 1, "A", ConsumeType::Passively).await;
        let response = try_pull(&reader, 1, 0).await;
        assert_eq!(response.response_code(), ResponseCode::PULL_RETRY_IMMEDIATELY);
        let header = header_of::<PullMessageResponseHeader>(&response);
        assert_eq!((header.next_begin_offset, header.suggest_which_broker_id), (0, 0));
        on.control.kill(&on.node(0));
        on.sleep(60).await;
        let remark = format!("{:?}", try_pull(&reader, 1, 0).await.remark);
        assert!(remark.contains("may lack"), "{remark}");
        on.sleep(120).await;
        let reader = join(&on, 1, "A", ConsumeType::Passively).await;
        assert_eq!(pull(&reader, 1, 0).await, 2);
    });
}

#[test]
fn slave_with_incomplete_metadata_serves_broadcast_and_skipping_groups() {
    run(7_416, async |on| {
        start_with_gaps(&on).await;
        let data =
            ConsumerData { message_model: MessageModel::Broadcasting, ..ConsumerData::default() };
        succeed(&on, 1, heartbeat("A", data)).await;
        assert_eq!(pull(&on, 1, 0).await, 2);
        let reader = join(&on, 1, "A||C", ConsumeType::Passively).await;
        assert_eq!(pull(&reader, 1, 0).await, 0);
        let group =
            json!({ "groupName": "CG", "attributes": { "+subscription.mismatch": "skip" } });
        let update = request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, &json!({}));
        succeed(&on, 0, update.with_body(group.to_string())).await;
        on.sleep(2).await;
        assert_eq!(pull(&reader, 1, 0).await, 2);
    });
}
