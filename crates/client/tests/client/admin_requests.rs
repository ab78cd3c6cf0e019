//! Tests for admin requests to a consumer: offset resets, status queries and direct consumption.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::body::{
    ConsumeMessageDirectlyResult, ConsumerRunningInfo, GetConsumerStatusBody, ResetOffsetBody,
};
use protocol::header::{
    ConsumeMessageDirectlyRequestHeader, GetConsumerRunningInfoRequestHeader,
    GetConsumerStatusRequestHeader, ResetOffsetRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use crate::cluster::{TOPIC, TestCluster, queue};
use crate::consuming::{RecordingListener, config, send, start};

/// Resets the group's offsets for the first broker's queues. `to` contains queue IDs and offsets.
fn reset(cluster: &TestCluster, to: &[(u32, i64)]) {
    let header = ResetOffsetRequestHeader {
        topic: TOPIC.to_owned(),
        group: "eaters".to_owned(),
        is_force: true,
        ..Default::default()
    };
    let broker = &cluster.brokers[0];
    let offset_table = to.iter().map(|(id, to)| (queue(&broker.name, *id), *to)).collect();
    let body = ResetOffsetBody { offset_table }.encode();
    for member in broker.members("eaters") {
        let order = RemotingCommand::request(RequestCode::RESET_CONSUMER_CLIENT_OFFSET, &header);
        member
            .oneway(order.with_body(body.clone()).into_oneway())
            .expect("the consumer is connected");
    }
}

async fn request_consumer(cluster: &TestCluster, request: RemotingCommand) -> RemotingCommand {
    let member = cluster.brokers[0].members("eaters").remove(0);
    member.request(request, Duration::from_secs(3)).await.expect("a response")
}

#[test]
fn offset_reset_rewinds_an_idle_consumer() {
    let cluster = TestCluster::new(1, 1, 2);
    cluster.run(async || {
        send(&cluster, &["0", "1", "2", "3", "4", "5"]).await;
        let listener = Arc::new(RecordingListener::default());
        let consumer = start(&cluster, "c", config(), &listener);
        cluster.pause(8).await;
        let before = listener.bodies().len();
        let ends = [0, 1].map(|at| cluster.brokers[0].count(at) as u64);
        reset(&cluster, &[(0, 1)]);
        cluster.pause(1).await;
        assert_eq!(
            listener.bodies().len() as u64,
            before as u64 + ends[0] - 1,
            "within the second"
        );
        let commits = cluster.brokers[0].state().commits.clone();
        assert!(commits.contains(&(0, 1)), "the reset is committed immediately: {commits:?}");
        consumer.shutdown().await;
        let committed = cluster.brokers[0].state().offsets.clone();
        assert_eq!(
            committed,
            [0, 1].map(|at| (("eaters".to_owned(), at), ends[at as usize])).into()
        );
    });
}

#[test]
fn offset_reset_skips_a_stuck_message() {
    let cluster = TestCluster::new(1, 1, 1);
    cluster.run(async || {
        send(&cluster, &["0", "stone", "2"]).await;
        let listener = Arc::new(RecordingListener::hanging_on("stone"));
        let consumer = start(&cluster, "c", config(), &listener);
        cluster.pause(20).await;
        let committed =
            || cluster.brokers[0].state().offsets.get(&("eaters".to_owned(), 0)).copied();
        assert_eq!(committed(), Some(1));
        reset(&cluster, &[(0, 3)]);
        cluster.pause(1).await;
        assert_eq!(committed(), Some(3));
        drop(consumer);
    });
}

#[test]
fn consumer_reports_its_status_and_running_info() {
    let cluster = TestCluster::new(1, 1, 1);
    cluster.run(async || {
        send(&cluster, &["0", "stone", "2"]).await;
        let listener = Arc::new(RecordingListener::hanging_on("stone"));
        let _consumer = start(&cluster, "c", config(), &listener);
        cluster.pause(3).await;
        let place = queue(&cluster.brokers[0].name, 0);
        let header = GetConsumerStatusRequestHeader {
            topic: TOPIC.to_owned(),
            group: "eaters".to_owned(),
            client_addr: None,
        };
        let request =
            RemotingCommand::request(RequestCode::GET_CONSUMER_STATUS_FROM_CLIENT, &header);
        let response = request_consumer(&cluster, request).await;
        let status = GetConsumerStatusBody::decode(&response.body).expect("a status");
        assert_eq!(status.message_queue_table, BTreeMap::from([(place.clone(), 1)]));

        let header = GetConsumerRunningInfoRequestHeader {
            consumer_group: "eaters".to_owned(),
            client_id: "c".to_owned(),
            jstack_enable: false,
        };
        let request = RemotingCommand::request(RequestCode::GET_CONSUMER_RUNNING_INFO, &header);
        let response = request_consumer(&cluster, request).await;
        let info = ConsumerRunningInfo::decode(&response.body).expect("valid running info");
        let at = &info.mq_table[&place];
        assert_eq!((at.cached_msg_count, at.commit_offset), (1, 1));
        assert!(at.last_consume_timestamp > 0 && at.last_pull_timestamp > 0);
        assert!(info.subscription_set.iter().any(|wanted| wanted.topic == TOPIC));
    });
}

#[test]
fn direct_consumption_does_not_change_offsets() {
    let cluster = TestCluster::new(1, 1, 1);
    cluster.run(async || {
        send(&cluster, &["0", "1"]).await;
        let listener = Arc::new(RecordingListener::default());
        let consumer = start(&cluster, "c", config(), &listener);
        cluster.pause(3).await;
        let header = ConsumeMessageDirectlyRequestHeader {
            consumer_group: "eaters".to_owned(),
            client_id: Some("c".to_owned()),
            msg_id: None,
            broker_name: Some(cluster.brokers[0].name.clone()),
        };
        let request = RemotingCommand::request(RequestCode::CONSUME_MESSAGE_DIRECTLY, &header);
        let record = cluster.brokers[0].state().log[&0][0].clone();
        let response = request_consumer(&cluster, request.clone().with_body(record)).await;
        let result = ConsumeMessageDirectlyResult::decode(&response.body).expect("a result");
        assert_eq!(result.consume_result, ConsumeMessageDirectlyResult::CR_SUCCESS);
        assert_eq!(listener.bodies(), ["0", "1", "0"]);
        let response = request_consumer(&cluster, request.with_body(vec![1, 2, 3])).await;
        assert_eq!(response.response_code(), ResponseCode::SYSTEM_ERROR);
        consumer.shutdown().await;
        assert_eq!(cluster.brokers[0].state().offsets[&("eaters".to_owned(), 0)], 2);
    });
}
