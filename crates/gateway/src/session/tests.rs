//! Tests of the session's decisions. Each request is identified by its `opaque`.

use std::time::Duration;

use bytes::BytesMut;
use message::record::{Fields, body_crc};
use message::{PhysicalOffset, QueueOffset, SysFlag};
use protocol::frame::next_frame;
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use runtime::Monotonic;

use super::machine::Session;

#[derive(Default)]
struct Harness {
    session: Session,
    now: Monotonic,
}

impl Harness {
    /// Returns a session whose broker has received `requests`.
    fn with_pending(requests: &[RemotingCommand]) -> Self {
        let mut harness = Self::default();
        harness.connect();
        requests.iter().for_each(|request| harness.client_sends(request));
        assert_eq!(harness.forwarded().len(), requests.len());
        harness
    }

    fn connect(&mut self) {
        self.session.on_connected(self.now);
    }

    fn reconnect(&mut self) {
        self.session.on_disconnected();
        self.connect();
    }

    fn client_sends(&mut self, command: &RemotingCommand) {
        self.session.on_client_frame(&encode(command), self.now).unwrap();
        self.wait(0);
    }

    fn broker_sends(&mut self, command: &RemotingCommand) {
        self.session.on_broker_frame(&encode(command), self.now).unwrap();
        self.wait(0);
    }

    fn wait(&mut self, milliseconds: u64) {
        self.now = self.now + Duration::from_millis(milliseconds);
        self.session.advance(self.now);
    }

    fn forwarded(&mut self) -> Vec<i32> {
        decode_all(&mut self.session.to_broker).iter().map(|command| command.opaque).collect()
    }

    /// Asserts the `opaque` and code of the frames that the client has received, and returns them.
    #[track_caller]
    fn assert_received(&mut self, expected: &[(i32, i32)]) -> Vec<RemotingCommand> {
        let commands = decode_all(&mut self.session.to_client);
        let found: Vec<_> = commands.iter().map(|command| (command.opaque, command.code)).collect();
        assert_eq!(found, expected);
        commands
    }
}

const OK: i32 = ResponseCode::SUCCESS.0;
const ERROR: i32 = ResponseCode::SYSTEM_ERROR.0;

fn encode(command: &RemotingCommand) -> BytesMut {
    let mut bytes = BytesMut::new();
    command.encode(&mut bytes);
    bytes
}

fn decode_all(bytes: &mut BytesMut) -> Vec<RemotingCommand> {
    std::iter::from_fn(|| next_frame(bytes).unwrap()).map(|frame| frame.decode().unwrap()).collect()
}

fn request(opaque: i32, code: RequestCode) -> RemotingCommand {
    RemotingCommand { opaque, ..RemotingCommand::request_without_header(code) }
}

fn success(opaque: i32) -> RemotingCommand {
    RemotingCommand::response_to(&send(opaque), ResponseCode::SUCCESS)
}

fn send(opaque: i32) -> RemotingCommand {
    request(opaque, RequestCode::SEND_MESSAGE_V2).with_body(vec![0_u8; 4_096])
}

fn pull(opaque: i32) -> RemotingCommand {
    let mut pull = request(opaque, RequestCode::PULL_MESSAGE);
    for name in ["consumerGroup", "topic", "queueId", "maxMsgNums", "commitOffset", "subVersion"] {
        pull.ext_fields.insert(name, "1");
    }
    for (name, value) in
        [("queueOffset", "42"), ("sysFlag", "2"), ("suspendTimeoutMillis", "15000")]
    {
        pull.ext_fields.insert(name, value);
    }
    pull
}

fn heartbeat(opaque: i32, groups: &[&str]) -> RemotingCommand {
    let groups: Vec<_> = groups.iter().map(|name| format!(r#"{{"groupName":"{name}"}}"#)).collect();
    let body = format!(r#"{{"clientID":"client","consumerDataSet":[{}]}}"#, groups.join(","));
    request(opaque, RequestCode::HEART_BEAT).with_body(body)
}

fn unregister(opaque: i32, group: &str) -> RemotingCommand {
    let mut request = request(opaque, RequestCode::UNREGISTER_CLIENT);
    request.ext_fields.insert("consumerGroup", group);
    request
}

#[test]
fn frames_are_unchanged_and_bodies_are_not_retained() {
    let mut harness = Harness::with_pending(&[]);
    harness.client_sends(&send(1));
    assert_eq!(harness.session.to_broker.split(), encode(&send(1)));
    assert!(harness.session.retained_len() < 4_096);
    harness.broker_sends(&success(1));
    assert_eq!(harness.session.to_client, encode(&success(1)));
    assert_eq!(harness.session.retained_len(), 0);
}

#[test]
fn a_switch_repeats_only_reads_and_keeps_the_order() {
    let mut harness = Harness::with_pending(&[
        pull(9),
        send(2),
        request(3, RequestCode::CONSUMER_SEND_MSG_BACK),
        request(4, RequestCode::POP_MESSAGE),
        request(5, RequestCode::LOCK_BATCH_MQ),
        send(6).into_oneway(),
    ]);
    harness.session.on_disconnected();
    harness.client_sends(&send(8));
    harness.client_sends(&send(7));
    harness.connect();
    assert_eq!(harness.forwarded(), [9, 5, 8, 7]);
    let errors = harness.assert_received(&[(2, ERROR), (4, ERROR)]);
    assert!(errors[0].remark.as_ref().unwrap().contains("the outcome is unknown"));
}

#[test]
fn the_latest_registration_of_each_group_is_replayed_first() {
    let mut harness = Harness::with_pending(&[
        heartbeat(1, &["a"]),
        heartbeat(2, &["a", "b"]),
        heartbeat(3, &["c"]),
        unregister(4, "b"),
        pull(5),
    ]);
    (1..=4).for_each(|opaque| harness.broker_sends(&success(opaque)));
    harness.reconnect();
    for opaque in 2..=5 {
        assert_eq!(harness.forwarded(), [opaque]);
        harness.broker_sends(&success(opaque));
    }
    harness.assert_received(&[(1, OK), (2, OK), (3, OK), (4, OK), (5, OK)]);
    harness.wait(120_000);
    harness.reconnect();
    assert!(harness.forwarded().is_empty(), "an expired heartbeat registers no consumer");
}

#[test]
fn a_replay_does_not_prolong_the_registration_of_a_silent_client() {
    for is_alive in [false, true] {
        let mut harness = Harness::with_pending(&[heartbeat(1, &["a"])]);
        harness.broker_sends(&success(1));
        harness.wait(100_000);
        harness.session.on_disconnected();
        if is_alive {
            harness.client_sends(&send(2).into_oneway());
        }
        harness.connect();
        harness.broker_sends(&success(1));
        harness.wait(19_999);
        assert!(harness.session.is_connected());
        let is_due = harness.session.deadline() == Some(harness.now + Duration::from_millis(1));
        assert_eq!(is_due, !is_alive);
        harness.wait(1);
        assert_eq!(harness.session.is_connected(), is_alive);
        assert_eq!(harness.session.needs_upstream(), is_alive);
    }
}

#[test]
fn a_pending_heartbeat_does_not_undo_an_unregistration() {
    let mut harness = Harness::with_pending(&[heartbeat(1, &["a"]), unregister(2, "a")]);
    harness.reconnect();
    assert!(harness.forwarded().is_empty());
}

#[test]
fn an_old_commit_is_not_repeated() {
    let mut committing = pull(1);
    committing.ext_fields.insert("sysFlag", "3");
    let mut harness = Harness::with_pending(&[committing]);
    harness.reconnect();
    assert!(harness.forwarded().is_empty());
    let retry = harness.assert_received(&[(1, ResponseCode::PULL_NOT_FOUND.0)]);
    assert_eq!(retry[0].ext_fields.get("nextBeginOffset"), Some("42"));
}

#[test]
fn an_offset_query_receives_no_transient_error_from_the_broker() {
    for (code, is_relayed) in [
        (ResponseCode::SUCCESS, true),
        (ResponseCode::QUERY_NOT_FOUND, true),
        (ResponseCode::NO_PERMISSION, true),
        (ResponseCode::SERVICE_NOT_AVAILABLE, false),
        (ResponseCode::SYSTEM_BUSY, false),
    ] {
        let query = request(1, RequestCode::QUERY_CONSUMER_OFFSET);
        let mut harness = Harness::with_pending(std::slice::from_ref(&query));
        harness.broker_sends(&RemotingCommand::response_to(&query, code));
        harness.assert_received(is_relayed.then_some((1, code.0)).as_slice());
        assert_eq!(harness.session.retained_len(), 0);
    }
}

#[test]
fn requests_expire_without_a_leader() {
    let mut harness = Harness::default();
    harness.client_sends(&pull(1));
    harness.client_sends(&send(2));
    harness.client_sends(&request(3, RequestCode::CONSUMER_SEND_MSG_BACK));
    harness.client_sends(&request(4, RequestCode::QUERY_CONSUMER_OFFSET));
    harness.client_sends(&heartbeat(5, &["a"]));
    harness.wait(2_699);
    harness.assert_received(&[]);
    harness.wait(1);
    harness.assert_received(&[(2, ERROR), (5, ERROR)]);
    harness.wait(15_000);
    harness.connect();
    harness.broker_sends(&success(5));
    assert_eq!(harness.forwarded(), [5]);
    harness.assert_received(&[(1, ERROR)]);
}

#[test]
fn a_former_leader_has_a_limited_time_for_pending_writes() {
    let mut harness = Harness::with_pending(&[send(1), send(2)]);
    harness.session.on_leader_changed(harness.now);
    harness.client_sends(&send(3));
    harness.wait(499);
    harness.broker_sends(&success(1));
    assert!(harness.forwarded().is_empty());
    harness.wait(1);
    harness.broker_sends(&success(2));
    harness.assert_received(&[(1, OK), (2, ERROR)]);
    harness.connect();
    assert_eq!(harness.forwarded(), [3]);
}

#[test]
fn a_partly_relayed_response_ends_with_an_error() {
    let mut harness = Harness::with_pending(&[pull(1).with_parts_flag()]);
    harness.broker_sends(&success(1).with_parts_flag());
    harness.reconnect();
    assert!(harness.forwarded().is_empty());
    assert!(!harness.assert_received(&[(1, OK), (1, ERROR)])[1].has_parts_flag());
}

#[test]
fn a_response_reaches_only_the_broker_that_requested_it() {
    let callback = request(1, RequestCode::CONSUME_MESSAGE_DIRECTLY);
    let mut harness = Harness::with_pending(&[]);
    harness.broker_sends(&callback);
    harness.reconnect();
    harness.broker_sends(&callback);
    harness.assert_received(&[(1, callback.code), (2, callback.code)]);
    harness.client_sends(&success(1));
    assert!(harness.forwarded().is_empty());
    harness.client_sends(&success(2));
    assert_eq!(harness.forwarded(), [1]);
}

#[test]
fn a_shutdown_completes_writes_and_then_ends_pulls() {
    let mut harness = Harness::with_pending(&[pull(1), send(2)]);
    harness.session.stop(harness.now);
    harness.client_sends(&send(3));
    assert!(!harness.session.has_stopped());
    harness.broker_sends(&success(2));
    assert!(harness.session.has_stopped());
    harness.assert_received(&[(2, OK), (1, ResponseCode::PULL_NOT_FOUND.0), (3, ERROR)]);
}

#[test]
fn name_server_requests_need_no_broker() {
    let mut harness = Harness::default();
    harness.client_sends(&request(1, RequestCode::GET_BROKER_CLUSTER_INFO));
    harness.client_sends(&request(2, RequestCode::REGISTER_BROKER));
    assert_eq!(harness.session.lookups.len(), 1);
    assert!(!harness.session.needs_upstream());
    harness.assert_received(&[(2, ResponseCode::REQUEST_CODE_NOT_SUPPORTED.0)]);
}

#[test]
fn topics_are_listed_only_with_the_setting() {
    let unsupported = ResponseCode::REQUEST_CODE_NOT_SUPPORTED.0;
    let mut harness = Harness::default();
    harness.client_sends(&request(1, RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER));
    harness.session.lists_topics = true;
    harness.client_sends(&request(2, RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER));
    harness.client_sends(&request(3, RequestCode::DELETE_TOPIC_IN_NAMESRV));
    assert_eq!(harness.session.lookups.len(), 1);
    harness.assert_received(&[(1, unsupported), (3, unsupported)]);
}

#[test]
fn only_a_test_gateway_relays_topic_administration() {
    let unsupported = ResponseCode::REQUEST_CODE_NOT_SUPPORTED.0;
    let mut harness = Harness::default();
    harness.client_sends(&request(1, RequestCode::DELETE_TOPIC_IN_NAMESRV));
    harness.session.relays_topic_admin = true;
    harness.client_sends(&request(2, RequestCode::DELETE_TOPIC_IN_NAMESRV));
    harness.client_sends(&request(3, RequestCode::REGISTER_BROKER));
    assert_eq!(harness.session.admin_requests.len(), 1);
    harness.assert_received(&[(1, unsupported), (3, unsupported)]);
}

#[test]
fn a_pull_consumer_gets_no_invented_queue_bounds() {
    let mut subscribing = pull(1);
    subscribing.ext_fields.insert("sysFlag", "6");
    let mut harness = Harness::with_pending(&[subscribing]);
    harness.session.stop(harness.now);
    harness.wait(0);
    harness.assert_received(&[(1, ERROR)]);
}

#[test]
fn a_pending_lock_does_not_undo_an_unlock() {
    let mut harness = Harness::with_pending(&[
        request(1, RequestCode::LOCK_BATCH_MQ),
        request(2, RequestCode::UNLOCK_BATCH_MQ).into_oneway(),
        request(3, RequestCode::LOCK_BATCH_MQ),
    ]);
    harness.reconnect();
    assert_eq!(harness.forwarded(), [3]);
    harness.assert_received(&[(1, ERROR)]);
}

#[test]
fn a_replay_is_retried_a_few_times_while_the_broker_is_busy() {
    for (code, attempts) in [(ResponseCode::SYSTEM_BUSY, 6), (ResponseCode::NO_PERMISSION, 1)] {
        let mut harness = Harness::with_pending(&[heartbeat(1, &["a"]), pull(2)]);
        harness.broker_sends(&success(1));
        harness.reconnect();
        for _ in 0..attempts {
            assert_eq!(harness.forwarded(), [1]);
            harness.broker_sends(&RemotingCommand::response_to(&send(1), code));
            harness.wait(100);
        }
        assert_eq!(harness.forwarded(), [2]);
        harness.assert_received(&[(1, OK)]);
    }
}

#[test]
fn a_silent_upstream_is_closed_after_a_response_is_due() {
    let pop = request(1, RequestCode::POP_MESSAGE);
    for (pending, limit_ms) in [(send(1), 15_000), (pull(1), 30_000), (pop, 75_000)] {
        let mut harness = Harness::with_pending(&[]);
        harness.wait(100_000);
        harness.client_sends(&pending);
        harness.wait(limit_ms - 1);
        assert!(harness.session.is_connected());
        assert_eq!(harness.session.deadline(), Some(harness.now + Duration::from_millis(1)));
        harness.wait(1);
        assert!(!harness.session.is_connected());
    }
}

#[test]
fn an_upstream_that_responds_to_other_requests_stays_open() {
    let mut harness = Harness::with_pending(&[send(1), send(2)]);
    harness.wait(10_000);
    harness.broker_sends(&success(2));
    harness.assert_received(&[(2, OK)]);
    harness.wait(10_000);
    assert!(harness.session.is_connected());
}

#[test]
fn a_repeated_pull_keeps_its_deadline_and_gets_one_response() {
    let mut harness = Harness::with_pending(&[pull(1)]);
    harness.wait(14_000);
    harness.reconnect();
    assert_eq!(harness.forwarded(), [1]);
    harness.wait(3_699);
    harness.assert_received(&[]);
    harness.wait(1);
    harness.broker_sends(&success(1));
    harness.assert_received(&[(1, ResponseCode::PULL_NOT_FOUND.0)]);
    assert_eq!(harness.session.retained_len(), 0);
}

const BROKER: &str = "10.0.0.1:10911";
const GATEWAY: &str = "10.0.0.9:9880";

fn record(store_host: &str, has_checksum: bool) -> Vec<u8> {
    let fields = Fields {
        queue_id: 1,
        flag: 2,
        queue_offset: QueueOffset(3),
        physical_offset: PhysicalOffset(4),
        sys_flag: SysFlag(1),
        born_timestamp: 5,
        born_host: "10.0.0.6:7".parse().unwrap(),
        store_timestamp: 8,
        store_host: store_host.parse().unwrap(),
        reconsume_times: 9,
        prepared_transaction_offset: PhysicalOffset(10),
        body_crc: body_crc(b"body"),
        body: b"body",
        topic: "Orders",
        properties: &[b"TAGS\x01paid\x02".as_slice()],
    };
    match has_checksum {
        true => fields.with_checksummed_parts(|parts| parts.concat()),
        false => fields.with_parts(|parts| parts.concat()),
    }
}

#[test]
fn a_repeated_pull_gets_the_new_store_host_and_matching_checksums() {
    let mut harness = Harness::with_pending(&[pull(1)]);
    harness.session.set_store_host(GATEWAY.parse().ok());
    harness.reconnect();
    let stored = [record(BROKER, true), record("[fd00::1]:10911", true), record(BROKER, false)];
    let expected = [record(GATEWAY, true), record(GATEWAY, true), record(GATEWAY, false)];
    harness.broker_sends(&success(1).with_body(stored.concat()));
    assert_eq!(harness.assert_received(&[(1, OK)])[0].body, expected.concat());
}

#[test]
fn malformed_records_and_other_responses_keep_their_store_host() {
    let stored = record(BROKER, true);
    for (command, body) in [
        (pull(1), stored[..stored.len() - 1].to_vec()),
        (request(1, RequestCode::VIEW_MESSAGE_BY_ID), stored.clone()),
    ] {
        let mut harness = Harness::with_pending(&[command]);
        harness.session.set_store_host(GATEWAY.parse().ok());
        let response = success(1).with_body(body);
        harness.broker_sends(&response);
        assert_eq!(harness.session.to_client, encode(&response));
    }
}

#[test]
fn only_old_cpp_clients_use_the_store_host() {
    for (language, version, expected) in
        [(Language::CPP, 63, true), (Language::CPP, 333, false), (Language::JAVA, 63, false)]
    {
        let harness = Harness::with_pending(&[RemotingCommand { language, version, ..pull(1) }]);
        assert_eq!(harness.session.uses_store_host(), expected, "{language:?} {version}");
    }
}

#[test]
fn no_frame_interrupts_a_streamed_response() {
    let mut harness = Harness::with_pending(&[pull(1), send(2)]);
    harness.broker_sends(&success(2));
    let response = encode(&success(1).with_body(vec![7_u8; 1_000]));
    assert!(!harness.session.start_streaming(&response[..10], response.len()));
    assert!(harness.session.start_streaming(&response[..500], response.len()));
    harness.client_sends(&request(3, RequestCode::PUT_KV_CONFIG));
    assert!(harness.session.client_output().ends_with(&response[..500]));
    let rest = [&response[500..], &b"next"[..]].concat();
    assert_eq!(harness.session.continue_streaming(&rest, harness.now), b"next");
    harness.reconnect();
    let unsupported = ResponseCode::REQUEST_CODE_NOT_SUPPORTED.0;
    let received = harness.assert_received(&[(2, OK), (1, OK), (3, unsupported)]);
    assert_eq!(received[1].body, vec![7_u8; 1_000]);
    assert!(harness.forwarded().is_empty());
}

#[test]
fn a_leader_change_waits_briefly_for_a_streamed_response() {
    let mut harness = Harness::with_pending(&[pull(1)]);
    let response = encode(&success(1).with_body(vec![7_u8; 1_000]));
    assert!(harness.session.start_streaming(&response[..500], response.len()));
    harness.session.on_leader_changed(harness.now);
    harness.wait(499);
    assert!(!harness.session.is_truncated());
    harness.wait(1);
    assert!(harness.session.is_truncated());
}
