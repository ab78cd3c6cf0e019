//! Pop consumption: a message is leased to one consumer and redelivered unless it is acknowledged.

use std::sync::{Arc, Mutex};

use broker::BrokerConfig;
use message::MessageExt;
use message::record::decode_all;
use protocol::body::{
    BatchAckMessageRequestBody, ConsumeStats, GroupRetryPolicy, MessageQueueAssignment,
    QueryAssignmentRequestBody, QueryAssignmentResponseBody, SetMessageRequestModeRequestBody,
    SubscriptionGroupConfig,
};
use protocol::header::*;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use serde_json::json;
use sim::World;
use sim::fault::{bad_sector, slow_disk};
use store::FlushMode;

use crate::admin::heartbeat;
use crate::dead_letters::{HOSTS, replica};
use crate::metrics::{config_with_metrics, get, metric};
use crate::retry::all;
use crate::scene::{
    SECOND, Scene, TOPIC, config, header_of, run, send_header, send_request, spawn_broker,
};

/// A popped message and its receipt handle in the clients' format.
#[derive(Clone, Debug)]
pub(crate) struct Popped {
    message: MessageExt,
    handle: String,
}

impl Popped {
    pub(crate) fn body(&self) -> &str {
        std::str::from_utf8(&self.message.message.body).expect("text")
    }

    pub(crate) fn ack(&self) -> AckMessageRequestHeader {
        AckMessageRequestHeader {
            consumer_group: "CG".into(),
            topic: TOPIC.into(),
            queue_id: self.message.queue_id as i32,
            extra_info: self.handle.clone(),
            offset: self.message.queue_offset.0 as i64,
        }
    }
}

pub(crate) fn header() -> PopMessageRequestHeader {
    PopMessageRequestHeader {
        consumer_group: "CG".into(),
        topic: TOPIC.into(),
        queue_id: -1,
        max_msg_nums: 32,
        invisible_time: 10_000,
        ..PopMessageRequestHeader::default()
    }
}

pub(crate) async fn pop_with(scene: &Scene, header: &PopMessageRequestHeader) -> Vec<Popped> {
    let answer = scene.request(RequestCode::POP_MESSAGE, header).await;
    popped(&answer)
}

pub(crate) fn popped(answer: &RemotingCommand) -> Vec<Popped> {
    if answer.response_code() == ResponseCode::POLLING_TIMEOUT {
        return Vec::new();
    }
    assert_eq!(answer.response_code(), ResponseCode::SUCCESS, "{:?}", answer.remark);
    let header: PopMessageResponseHeader = answer.header().expect("the header");
    let messages = decode_all(answer.body.clone()).expect("records");
    let all = header.msg_offset_info.clone().expect("the offsets");
    let named: usize = all.split(';').map(|queue| queue.split(',').count()).sum();
    assert_eq!(named, messages.len(), "{all}");
    let handle = |message: &MessageExt| {
        let PopMessageResponseHeader { pop_time, invisible_time, revive_qid, .. } = header;
        let (queue, offset) = (message.queue_id, message.queue_offset);
        format!("0 {pop_time} {invisible_time} {revive_qid} 0 broker-a {queue} {offset}")
    };
    messages.into_iter().map(|message| Popped { handle: handle(&message), message }).collect()
}

pub(crate) async fn pop(scene: &Scene) -> Vec<Popped> {
    pop_with(scene, &header()).await
}

/// Pops as the consumer with this client ID.
async fn pop_as(scene: &Scene, client: &str, header: &PopMessageRequestHeader) -> Vec<Popped> {
    let mut request = RemotingCommand::request(RequestCode::POP_MESSAGE, header);
    request.ext_fields.insert(PopMessageRequestHeader::CLIENT_ID, client);
    popped(&scene.ask(request).await)
}

fn bodies(popped: &[Popped]) -> Vec<&str> {
    popped.iter().map(Popped::body).collect()
}

/// Returns the body and the redelivery count of each message.
pub(crate) fn deliveries(popped: &[Popped]) -> Vec<(&str, u32)> {
    popped.iter().map(|it| (it.body(), it.message.reconsume_times)).collect()
}

async fn try_ack(scene: &Scene, popped: &Popped) -> ResponseCode {
    scene.request(RequestCode::ACK_MESSAGE, &popped.ack()).await.response_code()
}

async fn ack(scene: &Scene, popped: &Popped) {
    assert_eq!(try_ack(scene, popped).await, ResponseCode::SUCCESS);
}

async fn change_time(scene: &Scene, popped: &Popped, invisible_time: i64) -> RemotingCommand {
    let AckMessageRequestHeader { consumer_group, topic, queue_id, extra_info, offset } =
        popped.ack();
    let header = ChangeInvisibleTimeRequestHeader {
        consumer_group,
        topic,
        queue_id,
        extra_info,
        offset,
        invisible_time,
    };
    scene.request(RequestCode::CHANGE_MESSAGE_INVISIBLETIME, &header).await
}

/// Changes a message's invisible time, and returns the message with its new handle.
async fn hide(scene: &Scene, popped: &Popped, invisible_ms: i64) -> Popped {
    let ChangeInvisibleTimeResponseHeader { pop_time, invisible_time, revive_qid } =
        header_of(&change_time(scene, popped, invisible_ms).await);
    let handle = format!("0 {pop_time} {invisible_time} {revive_qid} 0 broker-a 0 0");
    Popped { handle, ..popped.clone() }
}

fn ordered(max_msg_nums: i32) -> PopMessageRequestHeader {
    PopMessageRequestHeader { order: true, max_msg_nums, ..header() }
}

/// Creates the group `CG` with a retry limit and retry delays in seconds.
async fn create_group(scene: &Scene, retry_max_times: i32, delays: &[u32]) {
    let mut group =
        SubscriptionGroupConfig { group_name: "CG".into(), retry_max_times, ..Default::default() };
    let delays: Vec<_> = delays.iter().map(|seconds| *seconds * SECOND).collect();
    group.set_retry_policy(&GroupRetryPolicy::customized(&delays));
    let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
    let request = RemotingCommand::request_without_header(code).with_body(group.encode());
    assert_eq!(scene.ask(request).await.response_code(), ResponseCode::SUCCESS);
}

#[test]
fn message_is_leased_exclusively_and_redelivered_until_acknowledged() {
    run(91, config(FlushMode::Sync), async |scene| {
        for body in ["a", "b", "c"] {
            scene.send(body).await;
        }
        let first = pop(&scene).await;
        assert_eq!(bodies(&first), ["a", "b", "c"]);
        assert!(pop(&scene).await.is_empty(), "the messages are leased");
        ack(&scene, &first[1]).await;
        scene.control.sleep(10 * SECOND).await;
        let again = pop(&scene).await;
        assert_eq!(bodies(&again), ["a", "c"]);
        assert_eq!(again[0].message.reconsume_times, 1);
        // This acknowledgement is stale, because the message has been redelivered.
        assert_eq!(try_ack(&scene, &first[0]).await, ResponseCode::NO_MESSAGE);
        // Repeating an acknowledgement succeeds.
        ack(&scene, &first[1]).await;
        scene.control.sleep(10 * SECOND).await;
        let third = pop(&scene).await;
        assert_eq!(bodies(&third), ["a", "c"]);
        assert_eq!(third[0].message.reconsume_times, 2);
        for popped in &third {
            ack(&scene, popped).await;
        }
        scene.control.sleep(10 * SECOND).await;
        assert!(pop(&scene).await.is_empty());
        assert_eq!(scene.committed("CG").await, Ok(3));
    });
}

#[test]
fn acknowledgements_deadlines_and_handles_survive_a_power_failure() {
    run(92, config(FlushMode::Sync), async |scene| {
        // The first wait leaves the state only in the log, and the second also in a snapshot.
        for (round, wait) in [(0, 0), (1, 8)] {
            for body in ["hidden", "expires", "acknowledged", "late"] {
                scene.send(body).await;
            }
            let header = PopMessageRequestHeader { invisible_time: 20_000, ..header() };
            let first = pop_with(&scene, &header).await;
            let hidden = hide(&scene, &first[0], 60_000).await;
            ack(&scene, &first[2]).await;
            scene.control.sleep(wait * SECOND).await;
            let _broker = scene.power_cycle().await;
            assert!(pop(&scene).await.is_empty());
            ack(&scene, &first[3]).await;
            scene.control.sleep(20 * SECOND).await;
            let again = pop(&scene).await;
            assert_eq!(deliveries(&again), [("expires", 1)]);
            ack(&scene, &again[0]).await;
            assert_eq!(scene.committed("CG").await, Ok(4 * round));
            ack(&scene, &hidden).await;
            assert_eq!(scene.committed("CG").await, Ok(4 * round + 4));
        }
    });
}

#[test]
fn acknowledgements_deadlines_and_handles_survive_a_failover() {
    let world = World::new(98);
    let (nodes, client) = (HOSTS.map(|host| world.node(host)), world.node("client"));
    let handles = remoting::Handles::from(&world.runtime(&client));
    let remoting = remoting::Client::new(handles, None, remoting::ClientConfig::default());
    let control = world.control();
    world.block_on(async {
        for (index, node) in nodes.iter().enumerate() {
            spawn_broker(&control, node, BrokerConfig { namesrv: vec![], ..replica(index) });
        }
        control.sleep(20 * SECOND).await;
        let call = async |index: usize, request: RemotingCommand| {
            let (remoting, address) = (remoting.clone(), format!("{}:10911", HOSTS[index]));
            let response = async move { remoting.request(&address, request, 3 * SECOND).await };
            control.on(&client, response).await.expect("the client runs").expect("a response")
        };
        let pop = async |index, invisible_time| {
            let header = PopMessageRequestHeader { invisible_time, ..header() };
            popped(&call(index, RemotingCommand::request(RequestCode::POP_MESSAGE, &header)).await)
        };
        let ack = async |index, popped: &Popped| {
            let request = RemotingCommand::request(RequestCode::ACK_MESSAGE, &popped.ack());
            call(index, request).await.response_code()
        };
        for body in ["fails", "acknowledged", "late"] {
            call(0, send_request(&send_header(""), body)).await;
        }
        control.sleep(SECOND).await;
        let first = pop(0, 0).await;
        let second = pop(0, 60_000).await;
        assert_eq!(ack(0, &second[1]).await, ResponseCode::SUCCESS);
        control.kill(&nodes[0]);
        control.sleep(20 * SECOND).await;
        // A follower forwards the requests to the new leader.
        assert!(pop(1, 60_000).await.is_empty());
        assert_eq!(ack(1, &first[0]).await, ResponseCode::NO_MESSAGE);
        assert_eq!(ack(1, &second[2]).await, ResponseCode::SUCCESS);
        control.sleep(45 * SECOND).await;
        assert_eq!(deliveries(&pop(1, 60_000).await), [("fails", 2)]);
    });
}

#[test]
fn held_pop_wakes_for_new_and_expired_messages() {
    run(93, config(FlushMode::Sync), async |scene| {
        scene.send("a").await;
        assert_eq!(pop(&scene).await.len(), 1);
        let waited = Arc::new(Mutex::new(Vec::new()));
        let ask = || {
            let (scene, waited) = (scene.clone(), waited.clone());
            let header = PopMessageRequestHeader { poll_time: 20_000, ..header() };
            scene.control.clone().spawn_on(&scene.client.clone(), async move {
                let found = pop_with(&scene, &header).await;
                let bodies: Vec<_> = found.iter().map(|it| it.body().to_owned()).collect();
                waited.lock().expect("the lock is not poisoned").push(bodies);
            });
        };
        ask();
        scene.control.sleep(2 * SECOND).await;
        let info = PollingInfoRequestHeader {
            consumer_group: "CG".into(),
            topic: TOPIC.into(),
            queue_id: -1,
        };
        let waiting = scene.request(RequestCode::POLLING_INFO, &info).await;
        let waiting: PollingInfoResponseHeader = waiting.header().expect("a number");
        assert_eq!(waiting.polling_num, 1);
        scene.send("b").await;
        scene.control.sleep(SECOND).await;
        assert_eq!(*waited.lock().expect("the lock is not poisoned"), [["b"]]);
        ask();
        scene.control.sleep(8 * SECOND).await;
        assert_eq!(*waited.lock().expect("the lock is not poisoned"), [["b"], ["a"]]);
    });
}

#[test]
fn invisible_time_can_be_extended_or_ended() {
    run(94, config(FlushMode::Sync), async |scene| {
        scene.send("a").await;
        let first = pop(&scene).await.remove(0);
        let kept = hide(&scene, &first, 30_000).await;
        scene.control.sleep(15 * SECOND).await;
        assert!(pop(&scene).await.is_empty());
        let old = change_time(&scene, &first, 1_000).await;
        assert_eq!(old.response_code(), ResponseCode::NO_MESSAGE);
        let sooner = change_time(&scene, &kept, 0).await;
        assert_eq!(sooner.response_code(), ResponseCode::SUCCESS);
        assert_eq!(bodies(&pop(&scene).await), ["a"]);
    });
}

#[test]
fn ordered_pop_blocks_until_earlier_messages_are_acknowledged() {
    run(95, config(FlushMode::Sync), async |scene| {
        for body in ["a", "b", "c"] {
            scene.send(body).await;
        }
        let header = PopMessageRequestHeader { order: true, max_msg_nums: 2, ..header() };
        let first = pop_with(&scene, &header).await;
        assert_eq!(bodies(&first), ["a", "b"]);
        assert!(pop_with(&scene, &header).await.is_empty());
        ack(&scene, &first[0]).await;
        assert!(pop_with(&scene, &header).await.is_empty());
        ack(&scene, &first[1]).await;
        assert_eq!(bodies(&pop_with(&scene, &header).await), ["c"]);
    });
}

#[test]
fn offset_commit_rewinds_a_pop_group() {
    run(96, config(FlushMode::Sync), async |scene| {
        for body in ["a", "b"] {
            scene.send(body).await;
        }
        for popped in &pop(&scene).await {
            ack(&scene, popped).await;
        }
        scene.commit("CG", 0).await;
        assert_eq!(bodies(&pop(&scene).await), ["a", "b"]);
    });
}

#[test]
fn request_mode_is_persisted_and_used_in_assignments() {
    run(97, config(FlushMode::Sync), async |scene| {
        scene.send("a").await;
        scene.pull(0).await;
        let set = |topic: &str| {
            let body = SetMessageRequestModeRequestBody {
                topic: topic.into(),
                consumer_group: "CG".into(),
                mode: "POP".into(),
                pop_share_queue_num: 0,
            };
            let code = RequestCode::SET_MESSAGE_REQUEST_MODE;
            RemotingCommand::request_without_header(code).with_body(body.encode())
        };
        pop(&scene).await;
        assert_eq!(scene.ask(set(TOPIC)).await.response_code(), ResponseCode::SUCCESS);
        let unknown = scene.ask(set("NoSuch")).await.response_code();
        assert_eq!(unknown, ResponseCode::TOPIC_NOT_EXIST);
        let _broker = scene.restart().await;
        scene.ask(heartbeat("client@1")).await;
        let body = QueryAssignmentRequestBody {
            client_id: "client@1".into(),
            consumer_group: "CG".into(),
            strategy_name: "AVG".into(),
            topic: TOPIC.into(),
            ..QueryAssignmentRequestBody::default()
        };
        let request = RemotingCommand::request_without_header(RequestCode::QUERY_ASSIGNMENT);
        let answer = scene.ask(request.with_body(body.encode())).await;
        let answer = QueryAssignmentResponseBody::decode(&answer.body).expect("an assignment");
        let assigned = answer.message_queue_assignments.expect("it is a member");
        assert_eq!(assigned.len(), 1, "one entry represents all queues of the broker");
        let only = &assigned[0];
        assert_eq!(
            (only.mode.as_str(), only.message_queue.queue_id),
            (MessageQueueAssignment::POP, -1)
        );
    });
}

#[test]
fn reset_to_the_committed_offset_drops_the_leases() {
    run(9, config(FlushMode::Sync), async |scene| {
        scene.send("one").await;
        scene.control.sleep(SECOND).await;
        let first = pop(&scene).await;
        let reset = crate::reset::reset(&scene, crate::reset::to_time(0)).await;
        assert_eq!(reset, Ok(vec![0; 4]));
        assert_eq!(try_ack(&scene, &first[0]).await, ResponseCode::NO_MESSAGE);
        let again = pop(&scene).await;
        assert_eq!(deliveries(&again), [("one", 0)]);
        ack(&scene, &again[0]).await;
        assert_eq!(scene.committed("CG").await, Ok(1));
    });
}

#[test]
fn redelivery_in_the_same_millisecond_invalidates_the_handle() {
    run(10, config(FlushMode::Async), async |scene| {
        scene.send("a").await;
        scene.control.sleep(SECOND).await;
        let header = PopMessageRequestHeader { invisible_time: 0, ..header() };
        let mut previous = pop_with(&scene, &header).await.remove(0);
        for _ in 0..10 {
            let next = pop_with(&scene, &header).await.remove(0);
            assert_eq!(try_ack(&scene, &previous).await, ResponseCode::NO_MESSAGE);
            previous = next;
        }
    });
}

#[test]
fn ordered_redelivery_repeats_the_messages_after_the_failed_one() {
    run(11, config(FlushMode::Sync), async |scene| {
        for body in ["a", "b", "c", "d"] {
            scene.send(body).await;
        }
        let first = pop_with(&scene, &ordered(3)).await;
        ack(&scene, &first[0]).await;
        ack(&scene, &first[2]).await;
        assert_eq!(hide(&scene, &first[1], 2_000).await.handle[..15], first[1].handle[..15]);
        scene.control.sleep(3 * SECOND).await;
        let again = pop_with(&scene, &ordered(1)).await;
        assert_eq!(deliveries(&again), [("b", 1)]);
        assert!(pop_with(&scene, &ordered(3)).await.is_empty());
        ack(&scene, &again[0]).await;
        assert_eq!(deliveries(&pop_with(&scene, &ordered(3)).await), [("c", 1), ("d", 0)]);
    });
}

#[test]
fn repeated_attempt_receives_the_same_messages_even_after_a_restart() {
    run(12, config(FlushMode::Sync), async |scene| {
        for body in ["a", "b", "c"] {
            scene.send(body).await;
        }
        let attempt =
            |id: &str| PopMessageRequestHeader { attempt_id: Some(id.into()), ..ordered(2) };
        assert_eq!(pop_with(&scene, &attempt("one")).await.len(), 2);
        let _broker = scene.power_cycle().await;
        assert!(pop_with(&scene, &attempt("two")).await.is_empty());
        assert_eq!(deliveries(&pop_with(&scene, &attempt("one")).await), [("a", 0), ("b", 0)]);
        let long = scene.request(RequestCode::POP_MESSAGE, &attempt(&"x".repeat(257))).await;
        assert_eq!(long.response_code(), ResponseCode::INVALID_PARAMETER);
    });
}

#[test]
fn commit_of_the_current_offset_follows_an_uncommitted_pop_change() {
    run(13, config(FlushMode::Sync), async |scene| {
        create_group(&scene, 0, &[]).await;
        scene.send("poison").await;
        assert_eq!(deliveries(&pop(&scene).await), [("poison", 0)]);
        scene.control.sleep(11 * SECOND).await;
        // A pop that only creates a dead letter responds before its change is committed.
        assert!(pop(&scene).await.is_empty());
        scene.commit("CG", 0).await;
        scene.control.sleep(SECOND).await;
        assert_eq!(scene.committed("CG").await, Ok(0));
    });
}

#[test]
fn commit_of_the_current_offset_follows_the_uncommitted_first_pop() {
    for last_commit_ms in (500..3_000).step_by(250) {
        run(13, config(FlushMode::Sync), async |scene| {
            for body in ["a", "b"] {
                scene.send(body).await;
            }
            scene.commit("CG", 0).await;
            create_group(&scene, 1, &[]).await;
            slow_disk::files(&scene.control, &scene.broker, "commitlog", SECOND / 2);
            let sleep = async |ms| scene.control.sleep(SECOND * ms / 1_000).await;
            // The pop creates its state once offset 1 is applied, while offset 2 is being flushed.
            let first_pop = async {
                sleep(100).await;
                let header = PopMessageRequestHeader { queue_id: 0, ..header() };
                scene.another_client().request(RequestCode::POP_MESSAGE, &header).await
            };
            let commits = async {
                scene.commit_oneway("CG", 1).await;
                sleep(200).await;
                scene.commit_oneway("CG", 2).await;
                sleep(last_commit_ms).await;
                scene.commit("CG", 1).await;
            };
            futures_util::future::join(first_pop, commits).await;
            sleep(5_000).await;
            assert_eq!(scene.committed("CG").await, Ok(1), "after {last_commit_ms} ms");
        });
    }
}

#[test]
fn message_becomes_a_dead_letter_at_the_retry_limit_despite_a_restart() {
    run(13, config(FlushMode::Sync), async |scene| {
        create_group(&scene, 1, &[]).await;
        scene.send("poison").await;
        for count in 0..2 {
            assert_eq!(deliveries(&pop_as(&scene, "live", &header()).await), [("poison", count)]);
            let _broker = scene.power_cycle().await;
            scene.control.sleep(11 * SECOND).await;
        }
        assert!(pop_as(&scene, "live", &header()).await.is_empty());
        scene.control.sleep(SECOND).await;
        let dead = all(&scene, "%DLQ%CG").await;
        let dead: Vec<_> =
            dead.iter().map(|it| (&it.message.body[..], it.reconsume_times)).collect();
        assert_eq!(dead, [(&b"poison"[..], 2)]);
        assert_eq!(scene.committed("CG").await, Ok(1));
    });
}

#[test]
fn dead_letter_frees_its_lease_for_the_same_pop() {
    let mut limits = broker::Limits::default();
    limits.pop_leases_max = 1;
    limits.simulate();
    run(13, config(FlushMode::Sync), async |scene| {
        create_group(&scene, 0, &[]).await;
        scene.send("poison").await;
        scene.send("next").await;
        assert_eq!(deliveries(&pop(&scene).await), [("poison", 0)]);
        scene.control.sleep(11 * SECOND).await;
        assert_eq!(deliveries(&pop(&scene).await), [("next", 0)]);
    });
    broker::Limits::default().simulate();
}

#[test]
fn message_is_not_redelivered_when_its_dead_letter_times_out() {
    run(13, config(FlushMode::Sync), async |scene| {
        create_group(&scene, 0, &[]).await;
        scene.send("poison").await;
        assert_eq!(deliveries(&pop(&scene).await), [("poison", 0)]);
        scene.control.sleep(11 * SECOND).await;
        // The creation of the dead-letter topic times out, but a new lease would be committed.
        let (broker, header) = (scene.control.node("broker"), header());
        slow_disk::stall(&scene.control, &broker);
        let (response, ()) =
            tokio::join!(scene.request(RequestCode::POP_MESSAGE, &header), async {
                scene.control.sleep(11 * SECOND / 2).await;
                slow_disk::release(&scene.control, &broker);
            });
        assert_eq!(response.response_code(), ResponseCode::SYSTEM_ERROR);
        assert!(pop(&scene).await.is_empty());
        scene.control.sleep(SECOND).await;
        assert_eq!(all(&scene, "%DLQ%CG").await.len(), 1);
    });
}

#[test]
fn ordered_message_is_not_dead_lettered_for_the_failures_of_an_earlier_message() {
    run(14, config(FlushMode::Sync), async |scene| {
        create_group(&scene, 1, &[]).await;
        for body in ["poison", "healthy"] {
            scene.send(body).await;
        }
        for expected in [&["poison", "healthy"][..], &["poison", "healthy"], &["healthy"]] {
            assert_eq!(bodies(&pop_with(&scene, &ordered(2)).await), expected);
            scene.control.sleep(11 * SECOND).await;
        }
        assert_eq!(all(&scene, "%DLQ%CG").await.len(), 1);
    });
}

#[test]
fn retry_policy_delays_redeliveries_and_send_backs() {
    run(15, config(FlushMode::Sync), async |scene| {
        create_group(&scene, 16, &[20, 40]).await;
        scene.send("a").await;
        let mut last = pop(&scene).await;
        for delay in [20, 40, 40] {
            scene.control.sleep((delay - 2) * SECOND).await;
            assert!(pop(&scene).await.is_empty());
            scene.control.sleep(2 * SECOND).await;
            last = pop(&scene).await;
            assert_eq!(bodies(&last), ["a"]);
        }
        let send_back = ConsumerSendMsgBackRequestHeader {
            offset: last[0].message.physical_offset.0 as i64,
            group: "CG".into(),
            ..ConsumerSendMsgBackRequestHeader::default()
        };
        scene.request(RequestCode::CONSUMER_SEND_MSG_BACK, &send_back).await;
        for (wait, count) in [(18, 0), (4, 1)] {
            scene.control.sleep(wait * SECOND).await;
            assert_eq!(all(&scene, "%RETRY%CG").await.len(), count);
        }
    });
}

#[test]
fn lag_excludes_acknowledged_messages() {
    run(16, config_with_metrics(), async |scene| {
        for body in ["a", "b", "c", "d"] {
            scene.send(body).await;
        }
        scene.control.sleep(SECOND).await;
        let first =
            pop_with(&scene, &PopMessageRequestHeader { max_msg_nums: 3, ..header() }).await;
        ack(&scene, &first[1]).await;
        ack(&scene, &first[2]).await;
        let group = GetConsumeStatsRequestHeader { consumer_group: "CG".into(), topic: None };
        let stats = scene.request(RequestCode::GET_CONSUME_STATS, &group).await;
        assert_eq!(ConsumeStats::decode(&stats.body).expect("a table").total_diff(), 2);
        let (_, page) = get(&scene, "/metrics").await;
        let gauge = |name| metric(&page, &format!("rocketmq_consumer_{name}_messages"), TOPIC);
        assert_eq!(["lag", "inflight", "ready"].map(gauge), [2.0, 1.0, 1.0].map(Some));
        assert_eq!(scene.committed("CG").await, Ok(0));
    });
}

/// Random splits would break a transfer of megabytes into millions of packets.
fn avoid_fragments(scene: &Scene) {
    scene.control.shape_net(|shape| shape.split_one_in = 0);
}

#[test]
fn large_messages_arrive_in_several_responses_without_using_up_retries() {
    for (header, queues) in [(header(), 4), (header(), 1), (ordered(32), 4)] {
        let mut config = BrokerConfig { pull_bytes_max: u32::MAX, ..config(FlushMode::Async) };
        config.store.segment_size = 32 << 20;
        run(120, config, async |scene| {
            avoid_fragments(&scene);
            create_group(&scene, 1, &[1]).await;
            for number in 0..12 {
                let to = SendMessageRequestHeader { queue_id: number % queues, ..send_header("") };
                assert_eq!(
                    scene.send_as(&to, &"x".repeat(1_500_000)).await.code,
                    ResponseCode::SUCCESS
                );
            }
            scene.control.sleep(SECOND).await;
            assert_eq!(scene.pull(0).await.code, ResponseCode::SUCCESS);
            // Every message fails once, so that the redeliveries are due together.
            let (header, mut done) = (PopMessageRequestHeader { poll_time: 15_000, ..header }, 0);
            while done < 12 {
                let batch = pop_with(&scene, &header).await;
                assert!((1..=2).contains(&batch.len()), "{} after {done}", batch.len());
                for popped in batch.iter().filter(|it| it.message.reconsume_times == 1) {
                    ack(&scene, popped).await;
                    done += 1;
                }
                if done == 0 && batch.iter().any(|it| it.message.queue_offset.0 == 11) {
                    scene.control.sleep(11 * SECOND).await;
                }
            }
            assert_eq!(all(&scene, "%DLQ%CG").await.len(), 0);
        });
    }
}

#[test]
fn largest_accepted_message_can_be_popped() {
    let mut config = BrokerConfig { body_size_max: 16 << 20, ..config(FlushMode::Async) };
    (config.store.segment_size, config.store.message_size_max) = (40 << 20, 16 << 20);
    run(121, config, async |scene| {
        avoid_fragments(&scene);
        for (less, code) in [(600, ResponseCode::MESSAGE_ILLEGAL), (4_200, ResponseCode::SUCCESS)] {
            assert_eq!(scene.send(&"x".repeat((16 << 20) - less)).await.code, code);
        }
        scene.control.sleep(SECOND).await;
        assert_eq!(pop(&scene).await.len(), 1);
    });
}

#[test]
fn delivery_that_never_left_the_broker_is_not_an_attempt() {
    for cause in ["commit timeout", "client timeout", "closed connection"] {
        run(122, config(FlushMode::Sync), async |scene| {
            create_group(&scene, 0, &[1]).await;
            scene.send("a").await;
            ack(&scene, &pop(&scene).await[0]).await;
            scene.send("b").await;
            scene.control.sleep(SECOND).await;
            sim::fault::slow_disk::stall(&scene.control, &scene.broker);
            let mut request = RemotingCommand::request(RequestCode::POP_MESSAGE, &header());
            if cause == "client timeout" {
                request.ext_fields.insert(PopMessageRequestHeader::RESPONSE_TIMEOUT, "500");
            }
            let recovery = async {
                scene.control.sleep(SECOND).await;
                if cause == "closed connection" {
                    scene.disconnect();
                }
                scene.control.sleep(SECOND * if cause == "commit timeout" { 8 } else { 1 }).await;
                sim::fault::slow_disk::release(&scene.control, &scene.broker);
            };
            let (response, ()) = tokio::join!(scene.try_ask(request), recovery);
            assert!(response.is_none_or(|it| it.body.is_empty()), "{cause}");
            scene.control.sleep(20 * SECOND).await;
            assert_eq!(deliveries(&pop(&scene).await), [("b", 0)], "{cause}");
        });
    }
}

#[test]
fn lease_survives_a_restart_while_dispatch_has_not_reached_its_message() {
    let mut config = config(FlushMode::Sync);
    // Without a checkpoint, the restart dispatches the whole log again.
    config.store.queue_flush_interval_ms = 3_600_000;
    config.store.index_entries = 400_000;
    run(1, config, async |scene| {
        // These keys fill the index buffer, so dispatch must wait for the slow disk.
        let keys: String = (0..4_000).map(|key| format!("{key} ")).collect();
        let mut other_topic = send_header(&format!("KEYS\u{1}{keys}"));
        other_topic.topic = "Other".into();
        for _ in 0..75 {
            scene.send_as(&other_topic, "earlier").await;
        }
        scene.send("a").await;
        assert_eq!(bodies(&pop(&scene).await), ["a"]);
        scene.control.sleep(11 * SECOND).await;
        slow_disk::files(&scene.control, &scene.broker, "store/index/", SECOND / 2);
        let _broker = scene.power_cycle().await;
        assert_eq!(deliveries(&pop(&scene).await), [("a", 1)]);
    });
}

#[test]
fn ordered_redelivery_invalidates_the_handle_of_an_unreadable_message() {
    run(1, config(FlushMode::Sync), async |scene| {
        scene.send("a").await;
        scene.send(&"b".repeat(20_000)).await;
        let first = pop_with(&scene, &ordered(2)).await;
        scene.control.sleep(11 * SECOND).await;
        let segment = "store/commitlog/00000000000000000000";
        let offset = first[1].message.physical_offset.0 + 10_000;
        assert!(bad_sector::page(&scene.control, &scene.broker, segment, offset));
        assert_eq!(deliveries(&pop_with(&scene, &ordered(2)).await), [("a", 1)]);
        assert_eq!(try_ack(&scene, &first[1]).await, ResponseCode::NO_MESSAGE);
    });
}

#[test]
fn commits_do_not_rewrite_unchanged_leases() {
    run(7_410, config(FlushMode::Async), async |scene| {
        let long = PopMessageRequestHeader { invisible_time: 3_600_000, ..header() };
        let mut leased = Vec::new();
        while leased.len() <= 1_100 {
            for _ in 0..32 {
                scene.send("x").await;
            }
            leased.extend(pop_with(&scene, &long).await);
        }
        scene.control.sleep(SECOND).await;
        leased.extend(pop_with(&scene, &long).await);
        scene.control.sleep(12 * SECOND).await;
        let files = || scene.control.disk_image(&scene.broker).cache;
        let lease_files = || -> Vec<String> {
            files().into_keys().filter(|it| it.contains("state/pops.")).collect()
        };
        let written = lease_files();
        assert_eq!(written.len(), 2, "{written:?}");
        // Any rewrite would replace the backup.
        scene.lay_file(&written[1], "{}");
        for offset in 1..4 {
            scene.commit("other", offset).await;
            scene.control.sleep(6 * SECOND).await;
        }
        assert_eq!((lease_files(), files()[&written[1]].len()), (written.clone(), 2));
        assert!(files()["store/config/consumerOffset.json"].len() < 500);

        scene.power_cycle().await;
        assert!(pop(&scene).await.is_empty());
        ack(&scene, &leased[5]).await;
        scene.control.sleep(12 * SECOND).await;
        assert!(lease_files().len() == 2 && !lease_files().contains(&written[0]));

        let broker = scene.power_cycle().await;
        scene.control.on(&scene.broker, async move { broker.shutdown().await.unwrap() }).await;
        let export = files()["store/config/consumerOffset.json"].len();
        assert!(export > 10_000, "older versions need the leases");
        scene.power_cycle().await;
        assert!(pop(&scene).await.is_empty());
        ack(&scene, &leased[6]).await;
    });
}

#[test]
fn renewals_write_no_log_and_survive_a_restart_until_a_retry_request() {
    run(7_411, config(FlushMode::Sync), async |scene| {
        for body in ["held", "failed"] {
            scene.send(body).await;
        }
        let header = PopMessageRequestHeader { invisible_time: 30_000, ..header() };
        let mut request = RemotingCommand::request(RequestCode::POP_MESSAGE, &header);
        request.ext_fields.insert(PopMessageRequestHeader::AUTO_RENEW, "true");
        let response = scene.ask(request).await;
        let PopMessageResponseHeader { pop_time, .. } = header_of(&response);
        let body = json!({ "acks": [{ "c": "CG", "t": TOPIC, "pt": pop_time, "b": [3] }] });
        let renew = async || -> Vec<i64> {
            scene.control.sleep(20 * SECOND).await;
            assert!(pop(&scene).await.is_empty());
            let request = RemotingCommand::request_without_header(RequestCode::RENEW_LEASES);
            let response = scene.ask(request.with_body(body.to_string())).await;
            let ended = BatchAckMessageRequestBody::decode(&response.body).unwrap();
            ended.acks.iter().flat_map(|it| it.offsets()).collect()
        };
        // The file records the log position of the last change.
        let offsets = || {
            scene.control.disk_image(&scene.broker).cache["store/config/consumerOffset.json"]
                .clone()
        };
        assert!(renew().await.is_empty());
        let before = offsets();
        assert!(renew().await.is_empty() && renew().await.is_empty());
        assert!(offsets() == before);
        let _broker = scene.power_cycle().await;
        assert!(renew().await.is_empty());

        let code = RequestCode::CHANGE_MESSAGE_INVISIBLETIME;
        let mut retry = RemotingCommand::request(code, &popped(&response)[1].ack());
        retry.ext_fields.insert("invisibleTime", "25000");
        retry.ext_fields.insert(ChangeInvisibleTimeRequestHeader::KEEP_HANDLE, "true");
        assert_eq!(scene.ask(retry).await.response_code(), ResponseCode::SUCCESS);
        assert_eq!(renew().await, [1]);
        for (seconds, body) in [(6, "failed"), (25, "held")] {
            scene.control.sleep(seconds * SECOND).await;
            assert_eq!(deliveries(&pop_with(&scene, &header).await), [(body, 1)]);
        }
    });
}

#[test]
fn message_notifies_one_waiter_and_the_others_only_if_it_is_not_popped() {
    run(7_412, config(FlushMode::Async), async |scene| {
        scene.send("first").await;
        scene.control.sleep(SECOND).await;
        ack(&scene, &pop(&scene).await[0]).await;
        let notified = Arc::new(Mutex::new(Vec::new()));
        for _ in 0..20 {
            let (scene, notified) = (scene.clone(), notified.clone());
            scene.control.clone().spawn_on(&scene.client.clone(), async move {
                let header = PopMessageRequestHeader { poll_time: 20_000, ..header() };
                let response = scene.request(RequestCode::NOTIFICATION, &header).await;
                let NotificationResponseHeader { has_msg, .. } = header_of(&response);
                notified.lock().unwrap().push(has_msg);
                if notified.lock().unwrap().len() == 1 {
                    pop(&scene).await;
                }
            });
        }
        for (body, count) in [("popped", 1), ("ignored", 20)] {
            scene.control.sleep(SECOND).await;
            scene.send(body).await;
            scene.control.sleep(SECOND).await;
            assert_eq!(*notified.lock().unwrap(), vec![true; count]);
        }
    });
}

#[test]
fn pop_is_cancelled_only_by_its_connection_and_consumes_nothing() {
    for (has_leased, is_own) in [(false, true), (true, true), (true, false)] {
        run(7_413, config(FlushMode::Sync), async |scene| {
            scene.send("a").await;
            scene.control.sleep(SECOND).await;
            ack(&scene, &pop(&scene).await[0]).await;
            if has_leased {
                scene.send("b").await;
                scene.control.sleep(SECOND).await;
            }
            slow_disk::stall(&scene.control, &scene.broker);
            let waiting = PopMessageRequestHeader { poll_time: 60_000, ..header() };
            let mut request = RemotingCommand::request(RequestCode::POP_MESSAGE, &waiting);
            request.ext_fields.insert(PopMessageRequestHeader::POLL_ID, "7");
            let cancel = async {
                scene.control.sleep(SECOND).await;
                let mut cancel = RemotingCommand::request(RequestCode::NOTIFICATION, &header());
                cancel.ext_fields.insert(PopMessageRequestHeader::CANCELLED_POLL_ID, "7");
                let sender = if is_own { scene.clone() } else { scene.another_client() };
                sender.ask(cancel).await;
                slow_disk::release(&scene.control, &scene.broker);
            };
            let (response, ()) = tokio::join!(scene.ask(request), cancel);
            assert_eq!(response.body.is_empty(), is_own);
            let returned = Vec::from_iter((has_leased && is_own).then_some(("b", 0)));
            assert_eq!(deliveries(&pop(&scene).await), returned);
        });
    }
}

#[test]
fn only_an_unordered_pop_of_the_grpc_endpoint_exceeds_32_messages() {
    for (order, segment_size, count) in
        [(false, 64 << 10, 128), (true, 64 << 10, 32), (false, 8 << 10, 32)]
    {
        let mut config = config(FlushMode::Sync);
        config.store.segment_size = segment_size;
        config.store.queue_segment_entries = 256;
        run(7_414, config, async |scene| {
            for _ in 0..130 {
                scene.send("a").await;
            }
            let header = PopMessageRequestHeader { order, max_msg_nums: 1_000, ..header() };
            let mut request = RemotingCommand::request(RequestCode::POP_MESSAGE, &header);
            let refused = scene.ask(request.clone()).await;
            assert_eq!(refused.response_code(), ResponseCode::INVALID_PARAMETER);
            request.ext_fields.insert(PopMessageRequestHeader::AUTO_RENEW, "true");
            assert_eq!(popped(&scene.ask(request).await).len(), count);
        });
    }
}

#[test]
fn prefetching_push_consumer_loses_only_its_poison_message_across_failovers() {
    let world = World::new(7_501);
    let (nodes, client) = (HOSTS.map(|host| world.node(host)), world.node("client"));
    let handles = remoting::Handles::from(&world.runtime(&client));
    let remoting = remoting::Client::new(handles, None, remoting::ClientConfig::default());
    let control = world.control();
    world.block_on(async {
        let start = |at: usize| {
            spawn_broker(&control, &nodes[at], BrokerConfig { namesrv: vec![], ..replica(at) });
        };
        (0..3).for_each(start);
        control.sleep(20 * SECOND).await;
        let call = async |at: usize, request: RemotingCommand| {
            let (remoting, address) = (remoting.clone(), format!("{}:10911", HOSTS[at]));
            let response = async move { remoting.request(&address, request, 9 * SECOND).await };
            control.on(&client, response).await.expect("the client runs").expect("a response")
        };
        let group = SubscriptionGroupConfig {
            group_name: "CG".into(),
            retry_max_times: 1,
            ..Default::default()
        };
        let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
        call(0, RemotingCommand::request_without_header(code).with_body(group.encode())).await;
        for number in 0..80 {
            let header = SendMessageRequestHeader { queue_id: number % 2, ..send_header("") };
            call(0, send_request(&header, &number.to_string())).await;
        }
        control.sleep(SECOND).await;
        let (mut processed, mut crashes) = (0, 0);
        for worker in 0..6 {
            let entry = (worker + 2) % 3;
            let header = PopMessageRequestHeader { invisible_time: 30_000, ..header() };
            let mut request = RemotingCommand::request(RequestCode::POP_MESSAGE, &header);
            request.ext_fields.insert(PopMessageRequestHeader::AUTO_RENEW, "true");
            request.ext_fields.insert(PopMessageRequestHeader::CLIENT_ID, worker.to_string());
            let mut idle_seconds = 0;
            while idle_seconds < 5 {
                let mut held = Vec::new();
                while let batch @ [_, ..] = &popped(&call(entry, request.clone()).await)[..] {
                    held.extend_from_slice(batch);
                }
                if bodies(&held).contains(&"2") {
                    crashes += 1;
                    break;
                }
                if held.is_empty() {
                    idle_seconds += 1;
                    control.sleep(SECOND).await;
                }
                for message in held {
                    let ack = RemotingCommand::request(RequestCode::ACK_MESSAGE, &message.ack());
                    assert_eq!(call(entry, ack).await.response_code(), ResponseCode::SUCCESS);
                    processed += 1;
                }
            }
            // Every member stops in turn, so the leader changes at least twice.
            control.kill(&nodes[worker % 3]);
            control.sleep(20 * SECOND).await;
            control.restart(&nodes[worker % 3]);
            start(worker % 3);
            control.sleep(40 * SECOND).await;
        }
        let dead = GetMaxOffsetRequestHeader { topic: "%DLQ%CG".into(), ..Default::default() };
        let dead = call(0, RemotingCommand::request(RequestCode::GET_MAX_OFFSET, &dead)).await;
        assert_eq!((processed, crashes, dead.ext_fields.get("offset")), (79, 4, Some("1")));
    });
}

/// Sends `count` messages, and makes them suspects with the crashes of two consumers.
async fn crash_twice(scene: &Scene, count: usize) {
    for number in 0..count {
        scene.send(&number.to_string()).await;
    }
    scene.control.sleep(SECOND).await;
    for _ in 0..2 {
        let worker = scene.another_client();
        assert_eq!(pop(&worker).await.len(), count);
        worker.disconnect();
        scene.control.sleep(11 * SECOND).await;
    }
}

#[test]
fn each_consumer_gets_one_suspect_and_its_waiting_pop_gets_the_next() {
    run(7_502, config(FlushMode::Sync), async |scene| {
        crash_twice(&scene, 3).await;
        let first = pop_as(&scene, "a", &header()).await;
        assert_eq!(deliveries(&first), [("0", 2)]);
        assert_eq!(bodies(&pop_as(&scene, "b", &header()).await), ["1"]);
        scene.send("new").await;
        scene.control.sleep(SECOND).await;
        assert_eq!(bodies(&pop_as(&scene, "a", &header()).await), ["new"]);
        // The pops end before any lease expires.
        let waiting = PopMessageRequestHeader { poll_time: 2_000, ..header() };
        let finish = async {
            scene.control.sleep(SECOND / 2).await;
            ack(&scene, &first[0]).await;
            scene.control.sleep(SECOND / 2).await;
            // Only a pop that the acknowledgement has woken can have taken the last suspect.
            pop_as(&scene, "c", &header()).await
        };
        let (a, b, c) =
            tokio::join!(pop_as(&scene, "a", &waiting), pop_as(&scene, "b", &waiting), finish);
        assert_eq!([bodies(&a), bodies(&b), bodies(&c)], [vec!["2"], vec![], vec![]]);
    });
}

#[test]
fn parked_message_of_a_running_consumer_follows_the_lower_offsets() {
    run(7_505, config(FlushMode::Sync), async |scene| {
        scene.send("held").await;
        scene.control.sleep(SECOND).await;
        let long = PopMessageRequestHeader { invisible_time: 27_000, ..header() };
        assert_eq!(bodies(&pop_as(&scene, "slow", &long).await), ["held"]);
        for body in ["suspect", "parked"] {
            scene.send(body).await;
        }
        scene.control.sleep(SECOND).await;
        for client in ["crashing", "returning"] {
            let worker = scene.another_client();
            assert_eq!(pop_as(&worker, client, &header()).await.len(), 2);
            worker.disconnect();
            scene.control.sleep(11 * SECOND).await;
        }
        assert_eq!(bodies(&pop_as(&scene, "other", &header()).await), ["suspect"]);
        scene.control.sleep(5 * SECOND).await;
        assert_eq!(bodies(&pop_as(&scene, "returning", &header()).await), ["held", "parked"]);
    });
}

#[test]
fn suspects_do_not_queue_behind_a_consumer_that_rejects_by_silence() {
    run(7_503, config(FlushMode::Sync), async |scene| {
        crash_twice(&scene, 3).await;
        assert_eq!(bodies(&pop(&scene).await), ["0"]);
        assert!(pop(&scene).await.is_empty());
        scene.control.sleep(11 * SECOND).await;
        for body in ["1", "2", "0"] {
            assert_eq!(bodies(&pop(&scene).await), [body]);
        }
    });
}

#[test]
fn live_consumers_that_reject_by_silence_keep_the_retry_limit() {
    run(7_504, config(FlushMode::Sync), async |scene| {
        create_group(&scene, 2, &[]).await;
        for body in ["a", "b"] {
            scene.send(body).await;
        }
        scene.control.sleep(SECOND).await;
        let consumers = [scene.another_client(), scene.another_client()];
        let mut counts = Vec::new();
        for consumer in consumers.iter().cycle().take(4) {
            counts.push([pop(consumer).await.len(), pop(consumer).await.len()]);
            scene.control.sleep(11 * SECOND).await;
        }
        assert_eq!(counts, [[2, 0], [2, 0], [1, 1], [0, 0]]);
        assert_eq!(all(&scene, "%DLQ%CG").await.len(), 2);
    });
}
