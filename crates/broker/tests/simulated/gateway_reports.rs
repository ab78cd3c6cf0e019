//! The findings of the cluster check about gateways.

use broker::{Broker, BrokerConfig};
use gateway::{Gateway, GatewayConfig};
use hotfire_client::health::Kind;
use hotfire_client::{Admin, Client, ClientConfig};
use namesrv::NamesrvConfig;
use remoting::proxy_protocol::accepting;
use runtime::sync::Stop;
use sim::fault::partition;
use store::FlushMode;

use crate::deployment::{Deployment, run};
use crate::scene::config;

/// The index of the gateway's node.
const GATEWAY: usize = 4;

fn name_servers() -> Vec<String> {
    vec!["namesrv:9876".to_owned(), "namesrv2:9876".to_owned()]
}

fn start_member(cluster: &Deployment, index: usize, trusts_gateway: bool) {
    let node = cluster.node(index);
    cluster.control.restart(&node);
    let trusted = trusts_gateway.then_some(cluster.node(GATEWAY).ip());
    let runtime = accepting(cluster.control.runtime(&node), move |peer| Some(peer) == trusted);
    let settings = BrokerConfig { namesrv: name_servers(), ..cluster.member(index, 3) };
    cluster.control.spawn_on(&node, async move {
        Broker::run(&runtime, &settings, &()).await.unwrap();
    });
}

/// Starts a healthy cluster. Returns its admin client, and the signal that shuts its gateway down.
async fn start(cluster: &Deployment) -> (Admin, Stop) {
    for name in ["namesrv", "namesrv2"] {
        cluster.start_namesrv(name, NamesrvConfig::default()).await;
    }
    (0..3).for_each(|index| start_member(cluster, index, true));
    let control = &cluster.control;
    let runtime = control.runtime(&cluster.node(GATEWAY));
    let settings = GatewayConfig::new(cluster.address(GATEWAY, 9880), name_servers());
    let stop = Stop::new();
    let signal = stop.clone();
    control.spawn_on(&cluster.node(GATEWAY), async move {
        let gateway = Gateway::start(&runtime, settings).await.unwrap();
        signal.stopped().await;
        gateway.shutdown().await;
    });
    let runtime = control.runtime(&control.node("client"));
    let admin = Client::start(&runtime, ClientConfig::new(name_servers())).admin();
    assert_findings(cluster, &admin, &[]).await;
    assert_eq!(admin.check_cluster().await.unwrap().gateways[0].state(), "ready");
    (admin, stop)
}

/// Waits for the reports, and compares the findings about the gateway.
async fn assert_findings(cluster: &Deployment, admin: &Admin, expected: &[Kind]) {
    cluster.sleep(35).await;
    let mut findings = admin.check_cluster().await.unwrap().findings;
    findings.retain(|finding| finding.name == cluster.address(GATEWAY, 9880));
    assert!(findings.iter().map(|finding| &finding.kind).eq(expected), "{findings:?}");
}

#[test]
fn a_gateway_is_reported_only_for_running_followers() {
    run(1, async |cluster| {
        let (admin, _) = start(&cluster).await;
        start_member(&cluster, 2, false);
        assert_findings(&cluster, &admin, &[Kind::GatewayRejected]).await;
        start_member(&cluster, 2, true);
        assert_findings(&cluster, &admin, &[]).await;
        partition::both_ways(&cluster.control, &cluster.node(GATEWAY), &cluster.node(2));
        assert_findings(&cluster, &admin, &[Kind::GatewayPartitioned]).await;
        // The follower stays registered, because its connections are not closed.
        cluster.control.power_fail(&cluster.node(2));
        assert_findings(&cluster, &admin, &[]).await;
    });
}

#[test]
fn a_gateway_lacks_a_broker_name_only_in_its_own_cluster() {
    run(2, async |cluster| {
        let (admin, _) = start(&cluster).await;
        let mut added =
            BrokerConfig { listen: cluster.address(3, 10911), ..config(FlushMode::Async) };
        added.name = "orders".to_owned();
        cluster.start(3, added.clone());
        assert_findings(&cluster, &admin, &[Kind::GatewayLacksBroker]).await;
        added.cluster = "other".to_owned();
        cluster.start(3, added);
        assert_findings(&cluster, &admin, &[]).await;
    });
}

/// Restarts the gateway with automatic ports, and returns the unserved names of its first report.
async fn first_unserved(cluster: &Deployment, admin: &Admin, occupied_port: u16) -> Vec<String> {
    let node = cluster.node(GATEWAY);
    cluster.control.restart(&node);
    let runtime = cluster.control.runtime(&node);
    let occupied = cluster.address(GATEWAY, occupied_port);
    let mut settings = GatewayConfig::new(cluster.address(GATEWAY, 9880), name_servers());
    settings.brokers = vec!["broker-a".to_owned()];
    settings.auto_add_brokers = true;
    cluster.control.spawn_on(&node, async move {
        let _listener = runtime.net.listen(&occupied).await.unwrap();
        let _gateway = Gateway::start(&runtime, settings).await.unwrap();
        std::future::pending::<()>().await;
    });
    cluster.sleep(1).await;
    unserved(admin).await
}

async fn unserved(admin: &Admin) -> Vec<String> {
    let known = admin.known_brokers().await.unwrap();
    admin.gateways(&known).await.list.remove(0).report.unserved
}

#[test]
fn a_gateway_reports_an_automatic_port_only_if_it_fails_to_open() {
    run(6, async |cluster| {
        let (admin, _stop) = start(&cluster).await;
        let mut added =
            BrokerConfig { listen: cluster.address(3, 10911), ..config(FlushMode::Async) };
        added.name = "broker-b".to_owned();
        added.namesrv = name_servers();
        cluster.start(3, added);
        cluster.sleep(10).await;
        // The first report and the opening of the port run in a random order.
        for _ in 0..16 {
            let names = first_unserved(&cluster, &admin, 9882).await;
            assert!(names.is_empty(), "{names:?}");
        }
        first_unserved(&cluster, &admin, 9881).await;
        cluster.sleep(10).await;
        assert_eq!(unserved(&admin).await, ["broker-b"]);
    });
}

#[test]
fn a_crashed_gateway_is_silent_until_it_is_forgotten() {
    run(3, async |cluster| {
        let (admin, _stop) = start(&cluster).await;
        cluster.control.kill(&cluster.node(GATEWAY));
        assert_findings(&cluster, &admin, &[Kind::GatewaySilent]).await;
        admin.forget_gateway(cluster.address(GATEWAY, 9880).parse().unwrap()).await.unwrap();
        assert_findings(&cluster, &admin, &[]).await;
    });
}

#[test]
fn one_name_server_suffices_for_the_reports_and_the_shutdown() {
    run(4, async |cluster| {
        let (admin, stop) = start(&cluster).await;
        let control = &cluster.control;
        partition::both_ways(control, &cluster.node(GATEWAY), &control.node("namesrv"));
        assert_findings(&cluster, &admin, &[]).await;
        stop.stop();
        assert_findings(&cluster, &admin, &[]).await;
        assert!(admin.check_cluster().await.unwrap().gateways.is_empty());
    });
}

#[test]
fn a_gateway_that_finds_no_broker_is_not_ready() {
    run(5, async |cluster| {
        let (admin, _stop) = start(&cluster).await;
        let control = &cluster.control;
        let gateway = cluster.node(GATEWAY);
        (0..3).for_each(|index| partition::both_ways(control, &gateway, &cluster.node(index)));
        assert_findings(&cluster, &admin, &[Kind::GatewayPartitioned]).await;
        // The gateway's only name server loses the brokers, so no replica is probed.
        partition::both_ways(control, &gateway, &control.node("namesrv2"));
        let isolated = control.node("namesrv");
        (0..3).for_each(|index| partition::both_ways(control, &isolated, &cluster.node(index)));
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        assert_findings(&cluster, &admin, &[Kind::GatewayNotReady]).await;
        (0..3).for_each(|index| control.kill(&cluster.node(index)));
        assert_findings(&cluster, &admin, &[]).await;
    });
}
