//! The gRPC endpoint of one node serves the whole cluster.

use std::collections::BTreeSet;

use broker::BrokerConfig;
use grpc::proto::Code;
use namesrv::NamesrvConfig;
use runtime::sync::{Either, race};
use store::FlushMode;

use crate::access_scene::{ACCOUNTS, FILE, credentials};
use crate::deployment::{Deployment, run};
use crate::grpc::push_request;
use crate::scene::{TOPIC, config};
use crate::sdk::{Sdk, attempts, message, receive_request};

fn with_grpc(cluster: &Deployment, at: usize, config: BrokerConfig) -> BrokerConfig {
    BrokerConfig { grpc_listen: Some(cluster.address(at, 8081)), ..config }
}

/// Starts two single brokers, `broker-0` and `broker-1`, each with the ACL file that `acl` returns.
pub(crate) async fn start_two(cluster: &Deployment, acl: impl Fn(usize) -> Option<String>) {
    cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
    for at in 0..2 {
        let acl_file = acl(at).map(|text| {
            cluster.control.lay_file(&cluster.node(at), FILE, text.as_bytes()).unwrap();
            FILE.to_owned()
        });
        let (name, listen) = (format!("broker-{at}"), cluster.address(at, 10911));
        let config = BrokerConfig { name, listen, acl_file, ..config(FlushMode::Async) };
        cluster.start(at, with_grpc(cluster, at, config));
    }
    cluster.sleep(2).await;
}

#[test]
fn follower_holds_a_send_during_an_election_and_handles_survive_it() {
    run(1, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..3).for_each(|at| cluster.start(at, with_grpc(&cluster, at, cluster.member(at, 3))));
        cluster.sleep(20).await;
        assert!(cluster.status(0).await.leads);
        let sdk = Sdk::connect(&cluster.control, &cluster.address(2, 8081), None).await;
        sdk.send(message("before", |_| ())).await;
        let received = sdk.receive(1).await.remove(0);
        cluster.control.kill(&cluster.node(0));
        cluster.control.sleep(std::time::Duration::from_millis(20)).await;
        sdk.send(message("during", |_| ())).await;
        assert_eq!(sdk.ack(&received).await, Code::OK);
        cluster.sleep(15).await;
        assert_eq!(attempts(&sdk.receive(1).await), [("during", 1)]);
    });
}

#[test]
fn sends_use_every_broker_and_a_receive_waits_at_all_of_them() {
    run(2, async |cluster| {
        start_two(&cluster, |_| None).await;
        let sdk = Sdk::connect(&cluster.control, &cluster.address(0, 8081), None).await;
        assert_eq!(sdk.route(TOPIC).await.queues.len(), 8);
        let mut brokers = BTreeSet::new();
        for _ in 0..8 {
            let send = async {
                cluster.sleep(1).await;
                sdk.send(message("a", |_| ())).await;
                cluster.sleep(1).await;
            };
            // The receive ends within a second of the send, whichever broker stores the message.
            let Either::Left(received) = race(sdk.receive(20), send).await else { panic!("late") };
            assert_eq!(sdk.ack(&received[0]).await, Code::OK);
            let handle = crate::sdk::system(&received[0]).receipt_handle();
            brokers.insert(grpc::ReceiptHandle::parse(handle).unwrap().broker_name);
        }
        assert_eq!(brokers.len(), 2);
        cluster.control.kill(&cluster.node(1));
        cluster.sleep(1).await;
        for _ in 0..8 {
            assert_eq!(sdk.send(message("b", |_| ())).await.broker_name, "broker-0");
        }
        assert_eq!(sdk.receive(1).await.len(), 8);
    });
}

#[test]
fn running_group_skips_nothing_on_a_broker_or_queue_that_it_reaches_late() {
    run(5, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        for at in 0..2 {
            let (name, listen) = (format!("broker-{at}"), cluster.address(at, 10911));
            let config =
                BrokerConfig { name, listen, young_queue_bytes_max: 0, ..config(FlushMode::Async) };
            cluster.start(at, with_grpc(&cluster, at, config));
        }
        cluster.sleep(2).await;
        let connect =
            async |at| Sdk::connect(&cluster.control, &cluster.address(at, 8081), None).await;
        let sdks = [connect(0).await, connect(1).await];
        // Sends three messages to each of the eight queues.
        let fill = async |body: &str| {
            for _ in 0..24 {
                sdks[0].send(message(body, |_| ())).await;
            }
            cluster.sleep(5).await;
        };
        let receive = async |at: usize, id| {
            let mut request = push_request(1);
            let queue = request.queue.as_mut().unwrap();
            queue.id = id;
            queue.broker.get_or_insert_default().name = format!("broker-{at}");
            sdks[at].try_receive(request).await.1
        };
        fill("old").await;
        assert_eq!(attempts(&receive(0, 0).await), [("old", 1)]);
        fill("new").await;
        assert_eq!(attempts(&receive(0, 1).await), [("new", 1); 3]);
        assert_eq!(attempts(&receive(1, 0).await), [("new", 1); 3]);
        assert_eq!(attempts(&receive(1, 1).await), [("new", 1); 3]);
    });
}

#[test]
fn running_group_skips_nothing_in_a_queue_that_was_recent_at_its_start() {
    run(6, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        let listen = cluster.address(0, 10911);
        let config =
            BrokerConfig { listen, young_queue_bytes_max: 8_000, ..config(FlushMode::Async) };
        cluster.start(0, with_grpc(&cluster, 0, config));
        cluster.sleep(2).await;
        let sdk = Sdk::connect(&cluster.control, &cluster.address(0, 8081), None).await;
        // Each round sends this many messages to each of the four queues, and then reads one queue.
        for (id, count, body) in [(0, 1, "old".to_owned()), (1, 12, "x".repeat(120))] {
            for _ in 0..4 * count {
                sdk.send(message(&body, |_| ())).await;
            }
            cluster.sleep(5).await;
            let mut request = push_request(1);
            request.queue.as_mut().unwrap().id = id;
            assert_eq!(sdk.try_receive(request).await.1.len(), count);
        }
    });
}

#[test]
fn entry_node_enforces_the_acl_for_a_broker_that_trusts_its_address() {
    run(3, async |cluster| {
        let trust = format!("globalWhiteRemoteAddresses: [{}]\n", cluster.node(0).ip());
        start_two(&cluster, |at| Some(format!("{}{ACCOUNTS}", if at == 1 { &trust } else { "" })))
            .await;
        let connect = async |at, name| {
            Sdk::connect(&cluster.control, &cluster.address(at, 8081), Some(credentials(name)))
                .await
        };
        // This node is not trusted, so the other broker verifies the account's signature.
        let (shop, guest) = (connect(1, "the-shop").await, connect(0, "the-guest").await);
        for _ in 0..8 {
            shop.send(message("a", |_| ())).await;
        }
        for _ in 0..2 {
            assert_eq!(
                guest.try_receive(receive_request(TOPIC, 1)).await,
                (Code::FORBIDDEN, vec![])
            );
            for received in shop.receive(1).await {
                assert_eq!(guest.ack(&received).await, Code::FORBIDDEN);
            }
        }
    });
}

#[test]
fn message_group_does_not_move_while_its_broker_has_no_master() {
    run(4, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        let (name, listen) = ("broker-b".into(), cluster.address(2, 10911));
        let other = BrokerConfig { name, listen, ..config(FlushMode::Async) };
        cluster.start(2, with_grpc(&cluster, 2, other));
        cluster.sleep(20).await;
        let sdk = Sdk::connect(&cluster.control, &cluster.address(2, 8081), None).await;
        assert_eq!(sdk.route(TOPIC).await.queues.len(), 8);
        let of_group = |group: u8| message("a", |it| it.message_group = Some(group.to_string()));
        let mut group = 0;
        while sdk.send(of_group(group)).await.broker_name != "broker-a" {
            group += 1;
        }
        cluster.sleep(20).await;
        cluster.control.kill(&cluster.node(0));
        cluster.sleep(60).await;
        assert_ne!(sdk.try_send(of_group(group)).await, Code::OK);
    });
}
