//! Clients and gateways whose name servers list different masters.

use broker::{Broker, BrokerConfig};
use gateway::{Gateway, GatewayConfig};
use hotfire_client::health::Kind;
use hotfire_client::{Client, ClientConfig};
use namesrv::NamesrvConfig;
use protocol::leader::{self, Listing, STALE_FIELD};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::proxy_protocol::accepting;
use sim::fault::partition;
use state::topics::plain;
use store::FlushMode;

use crate::deployment::{Deployment, run};
use crate::scene::{SECOND, TOPIC, config};
use crate::sdk::{Sdk, message};

const NAME: &str = "broker-a";
/// The index of the gateway's node.
const GATEWAY: usize = 4;

fn namesrvs() -> Vec<String> {
    vec!["namesrv:9876".to_owned(), "namesrv2:9876".to_owned()]
}

/// Starts both name servers and the brokers, and creates the topic.
async fn start(on: &Deployment, brokers: impl Iterator<Item = BrokerConfig>) {
    on.start_namesrv("namesrv", NamesrvConfig::default()).await;
    on.start_namesrv("namesrv2", NamesrvConfig::default()).await;
    let gateway_ip = on.node(GATEWAY).ip();
    for (at, config) in brokers.enumerate() {
        let config = BrokerConfig { namesrv: namesrvs(), register_interval_ms: 30_000, ..config };
        let runtime = accepting(on.control.runtime(&on.node(at)), move |peer| peer == gateway_ip);
        on.control.spawn_on(&on.node(at), async move {
            Broker::run(&runtime, &config, &()).await.unwrap();
        });
    }
    on.sleep(40).await;
    assert_eq!(on.send(0).await, ResponseCode::SUCCESS);
    on.sleep(2).await;
}

/// Returns a client whose current name server is the first.
async fn client(on: &Deployment) -> Client {
    let node = on.control.node("client");
    let second = on.control.node("namesrv2");
    let client = Client::start(&on.control.runtime(&node), ClientConfig::new(namesrvs()));
    partition::both_ways(&on.control, &node, &second);
    client.brokers().await.unwrap();
    partition::heal(&on.control, &node, &second);
    client
}

/// Partitions the first broker and the first name server from the other servers.
fn isolate_first_host(on: &Deployment) {
    for isolated in [on.node(0), on.control.node("namesrv")] {
        for other in [on.node(1), on.node(2), on.control.node("namesrv2")] {
            partition::both_ways(&on.control, &isolated, &other);
        }
    }
}

#[test]
fn tools_follow_the_leader_of_the_majority() {
    run(8701, async |on| {
        start(&on, (0..3).map(|at| on.member(at, 3))).await;
        let admin = client(&on).await.admin();
        let producer = client(&on).await;
        let consumer = client(&on).await;
        isolate_first_host(&on);
        on.sleep(15).await;
        let leader = on.address(if on.status(1).await.leads { 1 } else { 2 }, 10911);

        let mut listings = Vec::new();
        for namesrv in namesrvs() {
            listings
                .push(Listing::decode(&on.request(&namesrv, Listing::request()).await).unwrap());
        }
        assert_eq!(listings[0].master(NAME), Some(on.address(0, 10911).as_str()));
        let selected = leader::select(&[&listings[0], &listings[1]], NAME);
        assert_eq!(selected.len(), 1, "the epochs must suffice, because ACL hides the statuses");

        assert_eq!(admin.masters().await.unwrap()[0].address, leader);
        assert_eq!(admin.known_brokers().await.unwrap().masters()[0].address, leader);
        let route = producer.route_to_send(TOPIC, 4).await.unwrap();
        assert_eq!(route.master(NAME), Some(leader.as_str()));
        admin.put_topic_at(&leader, &plain("Later", 1, 6)).await.unwrap();
        let route = consumer.route_to_read("Later").await.unwrap();
        assert_eq!(route.master(NAME), Some(leader.as_str()));

        let mut findings = admin.check_cluster().await.unwrap().findings;
        let kinds = [Kind::BrokerMissing, Kind::ReplicaOutOfSync, Kind::SeveralMasters];
        findings.retain(|finding| kinds.contains(&finding.kind));
        assert_eq!(findings.len(), 1, "{findings:?}");
        assert_eq!(findings[0].name, "n0");
        assert!(findings[0].detail.contains("partitioned"), "{findings:?}");
    });
}

#[test]
fn tools_follow_a_promoted_slave_and_report_its_running_master() {
    run(8702, async |on| {
        start(&on, (0..2).map(|at| on.replica(at))).await;
        let client = client(&on).await;
        isolate_first_host(&on);
        on.sleep(30).await;
        let promoted = on.address(1, 10911);
        client.promote(&promoted).await.unwrap();
        on.sleep(20).await;
        assert_eq!(client.admin().masters().await.unwrap()[0].address, promoted);
        // The second name server forgets the connection of the replaced master.
        on.control.kill(&on.control.node("namesrv2"));
        on.start_namesrv("namesrv2", NamesrvConfig::default()).await;
        on.sleep(10).await;
        let findings = client.admin().check_cluster().await.unwrap().findings;
        assert!(
            findings.iter().any(|finding| finding.kind == Kind::SeveralMasters),
            "{findings:?}"
        );
    });
}

#[test]
fn a_client_leaves_a_restarted_name_server_that_lists_nothing() {
    run(8703, async |on| {
        start(&on, (0..2).map(|at| on.replica(at))).await;
        let client = client(&on).await;
        let first = on.control.node("namesrv");
        (0..2).for_each(|at| partition::both_ways(&on.control, &on.node(at), &first));
        on.control.kill(&first);
        on.start_namesrv("namesrv", NamesrvConfig::default()).await;
        on.sleep(5).await;
        assert!(client.admin().topic_names().await.unwrap().iter().any(|name| name == TOPIC));
    });
}

#[test]
fn a_healthy_cluster_needs_one_name_server_and_adds_no_field_for_other_clients() {
    for is_group in [true, false] {
        run(8704, async |on| {
            let replica = |at| if is_group { on.member(at, 3) } else { on.replica(at) };
            start(&on, (0..3).map(replica)).await;
            let client = client(&on).await;
            let silent = on.control.node("namesrv2");
            partition::both_ways(&on.control, &on.control.node("client"), &silent);
            for _ in 0..35 {
                on.sleep(1).await;
                let started = on.control.elapsed();
                client.brokers().await.unwrap();
                assert!(on.control.elapsed() - started < SECOND / 2);
            }

            (0..3).for_each(|at| on.control.kill(&on.node(at)));
            on.sleep(2).await;
            let mut request =
                RemotingCommand::request_without_header(RequestCode::GET_BROKER_CLUSTER_INFO);
            assert!(on.request("namesrv:9876", request.clone()).await.ext_fields.is_empty());
            request.ext_fields.insert(STALE_FIELD, "true");
            assert!(
                on.request("namesrv:9876", request).await.ext_fields.get(STALE_FIELD).is_some()
            );
        });
    }
}

#[test]
fn a_gateway_never_returns_to_a_deposed_leader() {
    run(8705, async |on| {
        start(&on, (0..3).map(|at| on.member(at, 3))).await;
        let address = on.address(GATEWAY, 9880);
        let runtime = on.control.runtime(&on.node(GATEWAY));
        let settings = GatewayConfig::new(address.clone(), namesrvs());
        on.control.spawn_on(&on.node(GATEWAY), async move {
            let _gateway = Gateway::start(&runtime, settings).await.unwrap();
            std::future::pending::<()>().await;
        });
        on.sleep(2).await;
        isolate_first_host(&on);
        on.sleep(15).await;
        assert_eq!(on.send_to(&address).await, ResponseCode::SUCCESS);
        // Only the name server of the deposed leader remains.
        on.control.kill(&on.control.node("namesrv2"));
        on.sleep(5).await;
        assert_eq!(on.send_to(&address).await, ResponseCode::SUCCESS);
    });
}

#[test]
fn a_grpc_endpoint_follows_the_leader_of_another_group() {
    run(8706, async |on| {
        start(&on, (0..3).map(|at| on.member(at, 3))).await;
        let endpoint = on.address(3, 8081);
        let other = BrokerConfig {
            name: "broker-b".to_owned(),
            listen: on.address(3, 10911),
            grpc_listen: Some(endpoint.clone()),
            namesrv: namesrvs(),
            ..config(FlushMode::Async)
        };
        on.start(3, other);
        on.sleep(2).await;
        let sdk = Sdk::connect(&on.control, &endpoint, None).await;
        assert_eq!(sdk.send(message("before", |_| ())).await.broker_name, NAME);
        isolate_first_host(&on);
        on.sleep(15).await;
        sdk.route(TOPIC).await;
        on.sleep(1).await;
        assert_eq!(sdk.send(message("after", |_| ())).await.broker_name, NAME);
    });
}
