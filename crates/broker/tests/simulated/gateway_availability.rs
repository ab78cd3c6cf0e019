//! A gateway keeps serving despite partitions, stalled clients and new broker names.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use broker::BrokerConfig;
use bytes::BytesMut;
use gateway::{Gateway, GatewayConfig};
use namesrv::NamesrvConfig;
use protocol::body::{
    GetConsumerListByGroupResponseBody, QueryAssignmentResponseBody, TopicRouteData,
};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use remoting::proxy_protocol::accepting;
use sim::fault::partition;
use store::FlushMode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::deployment::{Deployment, run};
use crate::scene::{SECOND, TOPIC, config, pull_header, send_header, send_request};

const GATEWAY: usize = 4;
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const BODY_LEN: usize = 2_000_000;

/// Starts a broker, and returns a flag that makes it close the gateway's new connections.
fn start_broker(on: &Deployment, at: usize, settings: BrokerConfig) -> Arc<AtomicBool> {
    let is_rejecting = Arc::new(AtomicBool::new(false));
    let flag = is_rejecting.clone();
    let gateway_ip = on.node(GATEWAY).ip();
    let runtime = accepting(on.control.runtime(&on.node(at)), move |peer| {
        peer == gateway_ip && !flag.load(Relaxed)
    });
    on.control.spawn_on(&on.node(at), async move {
        broker::Broker::run(&runtime, &settings, &()).await.unwrap();
    });
    is_rejecting
}

fn single(on: &Deployment, at: usize, name: &str) -> BrokerConfig {
    let mut settings = config(FlushMode::Async);
    settings.name = name.into();
    settings.listen = on.address(at, 10911);
    settings.store.segment_size = 8 << 20;
    settings
}

/// Starts or restarts the gateway, and returns its address.
async fn start_gateway(on: &Deployment) -> String {
    start_gateway_for(on, Some("broker-a"), true).await
}

async fn start_gateway_for(on: &Deployment, broker: Option<&str>, adds_brokers: bool) -> String {
    let node = on.node(GATEWAY);
    on.control.restart(&node);
    let runtime = on.control.runtime(&node);
    let address = on.address(GATEWAY, 9880);
    let metrics = on.address(GATEWAY, 5557);
    let mut settings = GatewayConfig::new(address.clone(), vec!["namesrv:9876".to_owned()]);
    settings.response_bytes_max = RESPONSE_BYTES_MAX;
    settings.brokers.extend(broker.map(str::to_owned));
    settings.auto_add_brokers = adds_brokers;
    on.control.spawn_on(&node, async move {
        let gateway = Gateway::start(&runtime, settings).await.unwrap();
        gateway.serve_metrics(&runtime, &metrics).await.unwrap();
        std::future::pending::<()>().await;
    });
    on.sleep(20).await;
    address
}

/// Returns the gateway's address, and the leader's flag from [`start_broker`].
async fn start_group(on: &Deployment) -> (String, Arc<AtomicBool>) {
    on.start_namesrv("namesrv", NamesrvConfig::default()).await;
    let [is_rejecting, ..] = [0, 1, 2].map(|at| start_broker(on, at, on.member(at, 3)));
    // Members serve some requests differently during their first minute.
    on.sleep(70).await;
    assert!(on.status(0).await.leads);
    (start_gateway_for(on, None, false).await, is_rejecting)
}

async fn metric(on: &Deployment, name: &str) -> usize {
    let (_, page) = on.get(GATEWAY, "/metrics").await;
    let sample = page.lines().find(|line| line.starts_with(name)).unwrap();
    sample.rsplit_once(' ').unwrap().1.parse().unwrap()
}

fn pull() -> RemotingCommand {
    RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0))
}

/// Returns the queues that `server` assigns to the consumer whose ID is that address.
async fn assigned_queues(on: &Deployment, server: &str) -> Vec<i32> {
    let body = format!(
        r#"{{"clientId":"{server}","consumerGroup":"CG","topic":"{TOPIC}","strategyName":"AVG"}}"#
    );
    let query = RemotingCommand::request_without_header(RequestCode::QUERY_ASSIGNMENT);
    let response = on.request(server, query.with_body(body)).await;
    let body = QueryAssignmentResponseBody::decode(&response.body).unwrap();
    let assignments = body.message_queue_assignments.unwrap();
    assignments.iter().map(|assignment| assignment.message_queue.queue_id).collect()
}

#[test]
fn a_gateway_uses_a_follower_until_it_reaches_the_leader_again() {
    run(1, async |on| {
        let (address, _) = start_group(&on).await;
        partition::both_ways(&on.control, &on.node(GATEWAY), &on.node(0));
        on.sleep(15).await;
        assert_eq!(on.readiness(GATEWAY).await, Ok(()));
        assert_eq!(metric(&on, "hotfire_gateway_uses_follower").await, 1);
        assert_eq!(on.send_to(&address).await, ResponseCode::SUCCESS);
        on.sleep(2).await;
        assert_eq!(on.request(&address, pull()).await.response_code(), ResponseCode::SUCCESS);

        let servers = [address.clone(), on.address(0, 10911)];
        for server in &servers {
            let body =
                format!(r#"{{"clientID":"{server}","consumerDataSet":[{{"groupName":"CG"}}]}}"#);
            let heartbeat = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
            assert_eq!(on.request(server, heartbeat.with_body(body)).await.code, 0);
        }
        let relayed = assigned_queues(&on, &servers[0]).await;
        let direct = assigned_queues(&on, &servers[1]).await;
        assert!(!relayed.is_empty() && !direct.is_empty());
        assert!(relayed.iter().all(|queue| !direct.contains(queue)), "{relayed:?} {direct:?}");
        // Each kind of query must start the merge by itself.
        on.sleep(65).await;
        for server in &servers {
            let mut query =
                RemotingCommand::request_without_header(RequestCode::GET_CONSUMER_LIST_BY_GROUP);
            query.ext_fields.insert("consumerGroup", "CG");
            let body = on.request(server, query).await.body;
            let list = GetConsumerListByGroupResponseBody::decode(&body).unwrap();
            assert_eq!(list.consumer_id_list.len(), 2, "{server}");
        }

        partition::heal_all(&on.control);
        on.sleep(6).await;
        assert_eq!(metric(&on, "hotfire_gateway_uses_follower").await, 0);
        assert_eq!(on.send_to(&address).await, ResponseCode::SUCCESS);
    });
}

#[test]
fn a_gateway_delays_its_return_to_a_leader_that_has_rejected_it() {
    run(8, async |on| {
        let (address, is_rejecting) = start_group(&on).await;
        is_rejecting.store(true, Relaxed);
        on.sleep(6).await;
        is_rejecting.store(false, Relaxed);
        for uses_follower in [1, 0] {
            on.sleep(20).await;
            assert_eq!(metric(&on, "hotfire_gateway_uses_follower").await, uses_follower);
            assert_eq!(on.send_to(&address).await, ResponseCode::SUCCESS);
        }
    });
}

#[test]
fn a_gateway_is_ready_during_an_election_but_not_during_a_partition() {
    run(2, async |on| {
        start_group(&on).await;
        on.control.power_fail(&on.node(0));
        for _ in 0..15 {
            on.sleep(1).await;
            assert_eq!(on.readiness(GATEWAY).await, Ok(()));
        }
        for (peers, reason) in [
            (vec![on.node(1), on.node(2)], "no broker"),
            (vec![on.control.node("namesrv")], "no name server"),
        ] {
            for peer in &peers {
                partition::both_ways(&on.control, &on.node(GATEWAY), peer);
            }
            on.sleep(15).await;
            on.assert_not_ready(GATEWAY, reason).await;
            partition::heal_all(&on.control);
            on.sleep(10).await;
            assert_eq!(on.readiness(GATEWAY).await, Ok(()));
        }
    });
}

/// Starts `count` clients that pull a large message and read `rate` bytes per second. Checks that
/// another client receives the message, and returns the memory of the responses.
async fn stall_readers(on: &Deployment, count: usize, language: Language, rate: usize) -> usize {
    on.start_namesrv("namesrv", NamesrvConfig::default()).await;
    start_broker(on, 0, single(on, 0, "broker-a"));
    let address = start_gateway(on).await;
    let send = send_request(&send_header(""), "").with_body(vec![7_u8; BODY_LEN]);
    assert_eq!(on.request(&address, send).await.code, 0);
    on.sleep(1).await;
    for _ in 0..count {
        let runtime = on.control.runtime(&on.node(1));
        let address = address.clone();
        let mut bytes = BytesMut::new();
        RemotingCommand { language, version: 63, ..pull() }.encode(&mut bytes);
        on.control.spawn_on(&on.node(1), async move {
            let mut stream = runtime.net.connect(&address, SECOND).await.unwrap();
            stream.write_all(&bytes).await.unwrap();
            let mut buffer = vec![0; rate];
            while stream.read_exact(&mut buffer).await.is_ok() {
                runtime.clock.sleep(SECOND).await;
            }
        });
    }
    on.sleep(10).await;
    let direct = on.request(&on.address(0, 10911), pull()).await.body;
    assert!(direct.len() > BODY_LEN);
    assert!(on.request(&address, pull()).await.body == direct);
    metric(on, "hotfire_gateway_response_bytes").await
}

#[test]
fn stalled_readers_share_a_budget_and_block_no_other_client() {
    run(3, async |on| {
        let used = stall_readers(&on, 6, Language::JAVA, 0).await;
        assert!((1..2 * RESPONSE_BYTES_MAX).contains(&used), "{used}");
        assert_eq!(metric(&on, "hotfire_gateway_connections").await, 7);
        on.control.kill(&on.node(1));
        on.sleep(5).await;
        assert_eq!(metric(&on, "hotfire_gateway_response_bytes").await, 0);
    });
}

#[test]
fn stalled_readers_whose_responses_cannot_be_streamed_are_disconnected() {
    run(4, async |on| {
        let used = stall_readers(&on, 6, Language::CPP, 0).await;
        assert!((1..2 * RESPONSE_BYTES_MAX).contains(&used), "{used}");
    });
}

#[test]
fn slow_readers_are_disconnected_only_at_a_higher_limit() {
    run(7, async |on| {
        let used = stall_readers(&on, 10, Language::CPP, 32 << 10).await;
        assert!((3 * RESPONSE_BYTES_MAX..4 * RESPONSE_BYTES_MAX).contains(&used), "{used}");
    });
}

/// Returns `NAME:PORT` for each broker in the gateway's route of the template topic.
async fn routed_ports(on: &Deployment) -> Vec<String> {
    let mut query = RemotingCommand::request_without_header(RequestCode::GET_ROUTEINFO_BY_TOPIC);
    query.ext_fields.insert("topic", "TBW102");
    let response = on.request(&on.address(GATEWAY, 9880), query).await;
    let host = on.node(GATEWAY).ip().to_string();
    let brokers = TopicRouteData::decode(&response.body).unwrap().broker_datas;
    brokers
        .iter()
        .map(|broker| broker.broker_addrs[&0].replace(&host, &broker.broker_name))
        .collect()
}

#[test]
fn a_new_broker_name_gets_a_port_that_survives_restarts() {
    run(5, async |on| {
        on.start_namesrv("namesrv", NamesrvConfig::default()).await;
        start_broker(&on, 0, single(&on, 0, "broker-a"));
        start_gateway(&on).await;
        start_broker(&on, 1, single(&on, 1, "broker-c"));
        start_broker(&on, 2, single(&on, 2, "archive"));
        on.sleep(10).await;
        assert_eq!(on.send_to(&on.address(GATEWAY, 9882)).await, ResponseCode::SUCCESS);
        assert_eq!(routed_ports(&on).await, ["broker-a:9880", "broker-c:9882"]);
        start_gateway(&on).await;
        assert_eq!(routed_ports(&on).await, ["broker-a:9880", "broker-c:9882"]);
        assert_eq!(on.request(&on.address(1, 10911), pull()).await.code, 0);

        on.control.kill(&on.node(0));
        on.control.kill(&on.node(2));
        on.sleep(2).await;
        start_gateway(&on).await;
        assert_eq!(routed_ports(&on).await, ["broker-c:9882"]);
        assert_eq!(on.readiness(GATEWAY).await, Ok(()));
    });
}

#[test]
fn a_gateway_opens_no_unlisted_port_by_default() {
    run(6, async |on| {
        on.start_namesrv("namesrv", NamesrvConfig::default()).await;
        start_broker(&on, 0, single(&on, 0, "broker-a"));
        start_broker(&on, 1, single(&on, 1, "broker-b"));
        on.sleep(10).await;
        for listed in [None, Some("broker-a")] {
            start_gateway_for(&on, listed, false).await;
            assert_eq!(routed_ports(&on).await, ["broker-a:9880"]);
        }
        on.control.kill(&on.node(0));
        on.sleep(2).await;
        start_gateway_for(&on, None, false).await;
        on.assert_not_ready(GATEWAY, "--brokers").await;
    });
}
