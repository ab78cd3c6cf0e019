//! Brokers that advertise host names, and whose certificates contain no IP address.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use broker::BrokerConfig;
use futures_util::future::join_all;
use namesrv::NamesrvConfig;
use protocol::ResponseCode;
use runtime::{Boxed, Listener, Net, NetBackend, Runtime, Stream};

use crate::deployment::{Deployment, run};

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
        let mut config = BrokerConfig {
            advertise_host: Some(cluster.node(at).name().to_owned()),
            ..cluster.member(at, 3)
        };
        // The election must end before a waiting send expires.
        config.peers.iter_mut().for_each(|peers| peers.tick_ms = 50);
        cluster.start(at, config);
    }
    cluster.sleep(20).await;
}

#[test]
fn new_leader_with_a_host_name_stores_the_sends_that_awaited_its_election() {
    run(1, async |cluster| {
        start_group(&cluster).await;
        assert_eq!(cluster.send(0).await, ResponseCode::SUCCESS);
        assert!(cluster.status(0).await.leads);
        cluster.control.kill(&cluster.node(0));
        cluster.control.sleep(Duration::from_millis(20)).await;

        let codes = join_all([cluster.send(1), cluster.send(2)]).await;
        assert_eq!(codes, [ResponseCode::SUCCESS; 2]);
    });
}
