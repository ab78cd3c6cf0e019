//! Authentication of replication, elections and registration with `clusterSecret`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use broker::AuthMode::{Enforcing, Permissive};
use broker::{AuthMode, BrokerConfig, ClusterSecret};
use namesrv::NamesrvConfig;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::deployment::{Deployment, run};

type Secret = Option<ClusterSecret>;

fn right(mode: AuthMode) -> Secret {
    ClusterSecret::new("the-secret-of-this-cluster", mode).ok()
}

fn wrong(mode: AuthMode) -> Secret {
    ClusterSecret::new("the-secret-of-another-cluster", mode).ok()
}

fn with(cluster_secret: Secret, config: BrokerConfig) -> BrokerConfig {
    BrokerConfig { cluster_secret, ..config }
}

async fn start_namesrv(cluster: &Deployment, cluster_secret: Secret) {
    cluster.start_namesrv("namesrv", NamesrvConfig { cluster_secret, ..Default::default() }).await;
}

#[test]
fn a_slave_needs_the_secret_to_replicate_and_to_register() {
    run(1, async |cluster| {
        start_namesrv(&cluster, right(Enforcing)).await;
        let slave = |at, secret| BrokerConfig {
            ha_master: Some(cluster.address(0, 10912)),
            ..with(secret, cluster.replica(at))
        };
        cluster.start(0, with(right(Enforcing), cluster.replica(0)));
        cluster.start(1, slave(1, right(Enforcing)));
        cluster.start(2, slave(2, None));
        cluster.start(3, slave(3, wrong(Enforcing)));
        cluster.start(4, slave(4, wrong(Permissive)));
        cluster.sleep(5).await;
        assert_eq!(cluster.send(0).await, ResponseCode::SUCCESS);
        cluster.sleep(2).await;
        let master = cluster.status(0).await;
        assert_eq!((master.replicas.len(), cluster.status(1).await.end), (1, master.end));
        for at in 2..5 {
            assert_eq!(cluster.status(at).await.end, 0);
            cluster.assert_not_ready(at, "clusterSecret").await;
        }
        assert_eq!(
            cluster.registered("namesrv").await,
            [0, 1].map(|at| cluster.address(at, 10911))
        );
    });
}

#[test]
fn a_slave_does_not_follow_a_master_without_the_secret() {
    run(2, async |cluster| {
        // Brokers with a secret also register with a name server that has none.
        start_namesrv(&cluster, None).await;
        cluster.start(0, cluster.replica(0));
        cluster.start(1, with(right(Enforcing), cluster.replica(1)));
        cluster.sleep(3).await;
        assert_eq!(cluster.send(0).await, ResponseCode::SLAVE_NOT_AVAILABLE);
        cluster.assert_not_ready(1, "clusterSecret").await;
        assert_eq!(cluster.registered("namesrv").await.len(), 2);
    });
}

/// A name server that reports `settings`, and never responds to the handshake, like RocketMQ 4.
struct SilentNamesrv {
    settings: &'static str,
    registrations: AtomicUsize,
}

impl Service for SilentNamesrv {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let success = RemotingCommand::response_to(&request, ResponseCode::SUCCESS);
        let response = match request.request_code() {
            RequestCode::CLUSTER_AUTH_CHALLENGE => None,
            RequestCode::GET_NAMESRV_CONFIG => Some(success.with_body(self.settings)),
            RequestCode::REGISTER_BROKER => {
                self.registrations.fetch_add(1, Ordering::Relaxed);
                Some(success)
            }
            _ => Some(success),
        };
        Box::pin(std::future::ready(response.map(Reply::from)))
    }
}

#[test]
fn only_the_name_server_of_rocketmq_may_ignore_the_handshake() {
    let rocketmq = "kvConfigPath=/home/rocketmq/namesrv/kvConfig.json\nlistenPort=9876\n";
    let hotfire = "kvConfigPath=\nclusterAuthMode=permissive\n";
    for (settings, is_expected) in [(rocketmq, true), (hotfire, false), ("", false)] {
        for mode in [Enforcing, Permissive] {
            run(6, async |cluster| {
                let namesrv = Arc::new(SilentNamesrv { settings, registrations: 0.into() });
                let node = cluster.control.node("namesrv");
                let handles = remoting::Handles::from(&cluster.control.runtime(&node));
                let service = namesrv.clone();
                cluster.control.spawn_on(&node, async move {
                    let config = remoting::ServerConfig::default();
                    let server = remoting::Server::start(handles, "namesrv:9876", service, config);
                    let _server = server.await.expect("the port is free");
                    std::future::pending::<()>().await;
                });
                cluster.start(0, with(right(mode), cluster.replica(0)));
                cluster.sleep(if is_expected { 3 } else { 60 }).await;
                let has_registered = namesrv.registrations.load(Ordering::Relaxed) > 0;
                assert_eq!(has_registered, is_expected, "{settings:?}, {mode:?}");
            });
        }
    }
}

#[test]
fn a_slave_rejects_a_server_that_reflects_its_proof() {
    run(3, async |cluster| {
        let (net, address) = (cluster.control.runtime(&cluster.node(0)).net, cluster.address(0, 1));
        let ha_master = Some(address.clone());
        let longest = Arc::new(AtomicUsize::new(0));
        let received = longest.clone();
        cluster.control.spawn_on(&cluster.node(0), async move {
            let listener = net.listen(&address).await.expect("the port is free");
            while let Ok(mut stream) = listener.accept().await {
                let mut total = 0;
                while let Ok(byte) = stream.read_u8().await {
                    total += 1;
                    received.fetch_max(total, Ordering::Relaxed);
                    let _ = stream.write_u8(byte).await;
                }
            }
        });
        let slave = BrokerConfig { ha_master, namesrv: Vec::new(), ..cluster.replica(1) };
        cluster.start(1, with(right(Enforcing), slave));
        cluster.sleep(2).await;
        cluster.assert_not_ready(1, "different values of clusterSecret").await;
        // The slave sends a nonce and a proof, each with a header of 5 bytes, and nothing else.
        assert_eq!(longest.load(Ordering::Relaxed), 2 * (5 + 32));
    });
}

#[test]
fn a_member_without_the_secret_neither_replicates_nor_votes() {
    for intruder in [None, wrong(Enforcing)] {
        run(4, async |cluster| {
            start_namesrv(&cluster, right(Enforcing)).await;
            let start = |at, secret| cluster.start(at, with(secret, cluster.member(at, 3)));
            (0..3).for_each(|at| start(at, right(Enforcing)));
            cluster.sleep(15).await;
            assert_eq!(cluster.send(0).await, ResponseCode::SUCCESS);
            cluster.sleep(1).await;
            let end = cluster.status(2).await.end;
            start(2, intruder);
            cluster.sleep(8).await;
            assert_eq!(cluster.send(0).await, ResponseCode::SUCCESS);
            cluster.assert_not_ready(2, "clusterSecret").await;
            assert!(!cluster.registered("namesrv").await.contains(&cluster.address(2, 10911)));

            cluster.control.kill(&cluster.node(0));
            cluster.sleep(10).await;
            assert!(!cluster.status(1).await.leads, "one authenticated voter is not a quorum");
            assert_eq!(cluster.status(2).await.end, end);

            start(2, right(Enforcing));
            cluster.sleep(15).await;
            assert!(cluster.status(1).await.leads);
            assert_eq!(cluster.send(1).await, ResponseCode::SUCCESS);
        });
    }
}

/// Introduces a secret and then replaces it. After each restart, all three members must replicate.
#[test]
fn rolling_restarts_introduce_and_replace_the_secret() {
    run(5, async |cluster| {
        start_namesrv(&cluster, None).await;
        (0..3).for_each(|at| cluster.start(at, cluster.member(at, 3)));
        cluster.sleep(15).await;
        for secret in [right(Permissive), wrong(Permissive), wrong(Enforcing)] {
            start_namesrv(&cluster, secret.clone()).await;
            for at in [2, 1, 0] {
                cluster.start(at, with(secret.clone(), cluster.member(at, 3)));
                cluster.sleep(8).await;
                for member in 0..3 {
                    assert_eq!(cluster.readiness(member).await, Ok(()), "{secret:?}, {at}");
                }
                assert_eq!(cluster.send(at).await, ResponseCode::SUCCESS, "{secret:?}, {at}");
            }
        }
    });
}
