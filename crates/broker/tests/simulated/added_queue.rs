//! Only a group that is new to a topic may skip the backlog of a queue.

use std::sync::Arc;

use broker::BrokerConfig;
use hotfire_client::{
    Client, ClientConfig, ConsumeStatus, Delivery, MessageListener, PushConfig, PushConsumer,
    Subscription,
};
use namesrv::NamesrvConfig;
use protocol::body::{ConsumeFromWhere, ConsumeType, ConsumerData};
use protocol::header::*;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Boxed;
use store::FlushMode;

use crate::deployment;
use crate::mixed_groups::heartbeat;
use crate::pop::{header, pop_with};
use crate::scene::{
    SECOND, Scene, TOPIC, commit_header, config, header_of, run, run_with_file, send_header,
    send_request,
};

/// Returns a configuration in which no backlog counts as recent.
fn cold() -> BrokerConfig {
    BrokerConfig { young_queue_bytes_max: 0, ..config(FlushMode::Sync) }
}

async fn fill(scene: &Scene, queue_id: i32) {
    for _ in 0..5 {
        scene.send_as(&SendMessageRequestHeader { queue_id, ..send_header("") }, "x").await;
    }
    scene.control.sleep(SECOND).await;
}

#[test]
fn pulling_group_skips_only_the_backlog_from_before_its_start() {
    for set_zero_if_not_found in [None, Some(false)] {
        run(1, cold(), async |scene| {
            let start = async |queue_id| {
                let header = QueryConsumerOffsetRequestHeader {
                    consumer_group: "CG".into(),
                    topic: TOPIC.into(),
                    queue_id,
                    set_zero_if_not_found,
                    ..Default::default()
                };
                let response = scene.request(RequestCode::QUERY_CONSUMER_OFFSET, &header).await;
                (response.response_code() != ResponseCode::QUERY_NOT_FOUND)
                    .then(|| header_of::<QueryConsumerOffsetResponseHeader>(&response).offset)
            };
            fill(&scene, 0).await;
            fill(&scene, 1).await;
            assert_eq!(start(0).await, None);
            scene.commit("CG", 5).await;
            fill(&scene, 2).await;
            assert_eq!([start(1).await, start(2).await], [None, Some(0)]);
            let _broker = scene.power_cycle().await;
            assert_eq!(start(2).await, Some(0));
        });
    }
}

#[test]
fn popping_group_skips_only_the_backlog_from_before_its_start() {
    run(2, cold(), async |scene| {
        let pop = async |queue_id| {
            pop_with(&scene, &PopMessageRequestHeader { queue_id, init_mode: 1, ..header() })
                .await
                .len()
        };
        fill(&scene, 0).await;
        fill(&scene, 1).await;
        assert_eq!([pop(0).await, pop(1).await], [1, 1]);
        fill(&scene, 2).await;
        fill(&scene, 3).await;
        assert_eq!(pop(2).await, 5);
        scene.control.sleep(700 * SECOND).await;
        assert_eq!(pop(3).await, 5);
    });
}

fn query(queue_id: i32) -> RemotingCommand {
    let header = QueryConsumerOffsetRequestHeader {
        consumer_group: "CG".into(),
        topic: TOPIC.into(),
        queue_id,
        ..Default::default()
    };
    RemotingCommand::request(RequestCode::QUERY_CONSUMER_OFFSET, &header)
}

/// Returns the query of a Rust consumer that starts exactly at the end of `count` queues.
fn query_at_end(queue_id: i32, count: u32) -> RemotingCommand {
    let mut request = query(queue_id);
    request.ext_fields.insert("setZeroIfNotFound", "false");
    request.ext_fields.insert(QueryConsumerOffsetRequestHeader::START_AT_END, count.to_string());
    request
}

/// Returns the offset in a response, or `None` if the consumer's own policy applies.
fn offset_in(response: &RemotingCommand) -> Option<i64> {
    (response.response_code() != ResponseCode::QUERY_NOT_FOUND)
        .then(|| header_of::<QueryConsumerOffsetResponseHeader>(response).offset)
}

#[test]
fn push_group_keeps_its_start_across_a_restart() {
    run(3, cold(), async |scene| {
        fill(&scene, 0).await;
        fill(&scene, 1).await;
        scene.ask(heartbeat("*", ConsumerData::default())).await;
        scene.ask(query(0)).await;
        scene.commit("CG", 5).await;
        fill(&scene, 1).await;
        fill(&scene, 2).await;
        let _broker = scene.power_cycle().await;
        assert_eq!(offset_in(&scene.ask(query(1)).await), Some(5));
        assert_eq!(offset_in(&scene.ask(query(2)).await), Some(0));
    });
}

#[test]
fn query_commits_nothing_for_a_tool_or_another_policy() {
    let first =
        ConsumerData { consume_from_where: ConsumeFromWhere::FirstOffset, ..Default::default() };
    // Java's pull consumers report the last offset regardless of their configuration.
    let pulling = ConsumerData { consume_type: ConsumeType::Actively, ..Default::default() };
    for (data, is_tool) in [(first, false), (pulling, false), (ConsumerData::default(), true)] {
        run(4, cold(), async |scene| {
            fill(&scene, 0).await;
            fill(&scene, 1).await;
            scene.ask(heartbeat("*", data)).await;
            let client = if is_tool { scene.another_client() } else { scene.clone() };
            for _ in 0..2 {
                assert_eq!(offset_in(&client.ask(query(0)).await), None);
            }
        });
    }
}

#[test]
fn popping_group_keeps_its_start_across_a_restart() {
    run(5, cold(), async |scene| {
        let pop = async |queue_id| {
            pop_with(&scene, &PopMessageRequestHeader { queue_id, init_mode: 1, ..header() })
                .await
                .len()
        };
        fill(&scene, 0).await;
        fill(&scene, 1).await;
        assert_eq!(pop(0).await, 1);
        let _broker = scene.power_cycle().await;
        assert_eq!(pop(1).await, 1);
    });
}

#[test]
fn new_group_keeps_its_start_across_a_failover() {
    deployment::run(6, async |group| {
        group.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..3).for_each(|at| group.start(at, group.member(at, 3)));
        group.sleep(20).await;
        let call = async |at, request| group.request(&group.address(at, 10911), request).await;
        for queue_id in [0, 0, 1, 1, 1, 2] {
            let header = SendMessageRequestHeader { queue_id, ..send_header("") };
            call(0, send_request(&header, "x")).await;
        }
        // The consumer's first route had two queues, so the third was added later.
        call(0, query_at_end(0, 2)).await;
        let commit = commit_header("CG", 2);
        call(0, RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &commit)).await;
        group.control.kill(&group.node(0));
        group.sleep(20).await;
        for at in [1, 2] {
            assert_eq!(offset_in(&call(at, query_at_end(1, 2)).await), Some(3));
            assert_eq!(offset_in(&call(at, query(2)).await), Some(0));
        }
    });
}

#[test]
fn slave_does_not_start_a_new_group_at_the_end() {
    deployment::run(7, async |pair| {
        pair.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..2).for_each(|at| pair.start(at, pair.replica(at)));
        pair.sleep(20).await;
        pair.send(0).await;
        let (client, slave) = (pair.client.clone(), pair.address(1, 10911));
        let querying = async move { client.request(&slave, query_at_end(0, 4), 3 * SECOND).await };
        assert!(pair.control.on(&pair.control.node("client"), querying).await.unwrap().is_err());
    });
}

struct Accepting;

impl MessageListener for Accepting {
    fn consume<'a>(&'a self, _: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(async { ConsumeStatus::Success })
    }
}

#[test]
fn rust_consumer_has_its_start_committed_before_its_first_commit() {
    run(8, config(FlushMode::Sync), async |scene| {
        fill(&scene, 0).await;
        let runtime = scene.control.runtime(&scene.client);
        let starting = scene.control.on(&scene.client, async move {
            let client = Client::start(&runtime, ClientConfig::from("namesrv:9876"));
            let config = PushConfig {
                from_is_exact: true,
                commit_interval: 600 * SECOND,
                ..PushConfig::new("CG")
            };
            let wanted = vec![Subscription::all(TOPIC)];
            PushConsumer::start(&client, config, wanted, Arc::new(Accepting)).unwrap()
        });
        let _consumer = starting.await;
        scene.control.sleep(5 * SECOND).await;
        assert_eq!(scene.committed("CG").await, Ok(5));
    });
}

#[test]
fn query_that_commits_needs_the_permission_to_consume() {
    let accounts = "accounts: [{accessKey: the-reader, secretKey: 12345678}]";
    let config = BrokerConfig { acl_file: Some("acl.yml".to_owned()), ..cold() };
    run_with_file(9, config, Some(("acl.yml", accounts)), async |scene| {
        let reader = scene.signing_client("the-reader", "12345678");
        assert_eq!(reader.ask(query(0)).await.response_code(), ResponseCode::SUCCESS);
        let denied = reader.ask(query_at_end(0, 4)).await;
        assert_eq!(denied.response_code(), ResponseCode::NO_PERMISSION);
    });
}
