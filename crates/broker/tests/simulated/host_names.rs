//! Brokers that advertise host names, and whose certificates contain no IP address.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use broker::BrokerConfig;
use futures_util::future::join_all;
use hotfire_client::{
    Client, ClientConfig, Producer, ProducerConfig, PushConfig, PushConsumer, Subscription,
};
use message::Message;
use namesrv::NamesrvConfig;
use protocol::ResponseCode;
use runtime::{Boxed, Listener, Net, NetBackend, Runtime, Stream};
use store::FlushMode;

use crate::clients::Shouts;
use crate::deployment::{Deployment, run};
use crate::scene::{SECOND, config};

/// Refuses a connection to the IP address of a client port, as the verification of such a
/// certificate would.
struct NamesOnly(Net);

impl NetBackend for NamesOnly {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(self.0.listen(address))
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(async move {
            if address.parse().is_ok_and(|literal: SocketAddr| literal.port() == 10911) {
                return Err(io::Error::other("the certificate is not valid for this address"));
            }
            self.0.connect(address, timeout).await
        })
    }

    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(self.0.resolve(address))
    }
}

async fn start_group(cluster: &Deployment) {
    cluster.control.wrap_runtimes(|_control, _node, runtime| {
        let net = Net::new(NamesOnly(runtime.net.clone()));
        Runtime { net, ..runtime }
    });
    cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
    for at in 0..3 {
        let config = BrokerConfig {
            advertise_host: Some(cluster.node(at).name().to_owned()),
            ..cluster.member(at, 3)
        };
        cluster.start(at, config);
    }
    cluster.sleep(20).await;
}

#[test]
fn new_leader_with_a_host_name_stores_the_sends_that_awaited_its_election() {
    run(1, async |cluster| {
        start_group(&cluster).await;
        assert_eq!(cluster.send(0).await, ResponseCode::SUCCESS);
        let statuses = join_all((0..3).map(|at| cluster.status(at))).await;
        assert_eq!(
            Vec::from_iter(statuses.iter().map(|status| status.leads)),
            [true, false, false]
        );

        // The election takes only a few milliseconds, so the sends use the open connections at once.
        cluster.control.kill(&cluster.node(0));
        let codes = join_all([cluster.send(1), cluster.send(2)]).await;
        assert_eq!(codes, [ResponseCode::SUCCESS; 2]);
        assert!(cluster.status(1).await.leads || cluster.status(2).await.leads);
    });
}

#[test]
fn reply_reaches_the_requester_if_routes_have_host_names() {
    run(2, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        for at in 0..5 {
            let config = BrokerConfig {
                name: format!("broker-{at}"),
                listen: cluster.address(at, 10911),
                advertise_host: Some(cluster.node(at).name().to_owned()),
                ..config(FlushMode::Async)
            };
            cluster.start(at, config);
        }
        cluster.sleep(5).await;
        let runtime = cluster.control.runtime(&cluster.control.node("client"));
        let [operator, asking, serving] =
            [(); 3].map(|()| Client::start(&runtime, ClientConfig::from("namesrv:9876")));
        operator.create_topic_at("broker-3", "Questions", 1).await.expect("a topic");
        cluster.sleep(5).await;
        let start = |client| Producer::start(client, "PG", ProducerConfig::default());
        let asker = start(&asking).expect("a group");
        let listener = Arc::new(Shouts(start(&serving).expect("a group")));
        let wanted = vec![Subscription::all("Questions")];
        let _server = PushConsumer::start(&serving, PushConfig::new("CG"), wanted, listener);
        cluster.sleep(25).await;

        for _ in 0..20 {
            let reply = asker.request(Message::new("Questions", "why"), 3 * SECOND).await;
            assert_eq!(reply.expect("a reply").message.body, "WHY");
        }
    });
}
