//! A slave uses hotfire's replication protocol only with a master that proves to be hotfire.

use std::sync::Arc;

use protocol::body::RegisterBrokerBody;
use protocol::header::RegisterBrokerRequestHeader;
use protocol::{Cause, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Server, Service};
use runtime::Boxed;

use crate::deployment::run;
use crate::scene::SECOND;

/// A master that denies every request with this remark and cause.
struct Denying(&'static str, Option<Cause>);

impl Service for Denying {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let mut response = RemotingCommand::response_to(&request, ResponseCode::NO_PERMISSION);
        self.1.iter().for_each(|cause| cause.add_to(&mut response));
        Box::pin(std::future::ready(Some(response.with_remark(self.0).into())))
    }
}

#[test]
fn only_a_denial_by_hotfire_lets_the_slave_use_the_replication_port() {
    for (master, is_hotfire) in [
        (Denying("username cannot be null.", None), false),
        (Denying("[ACL] the request is not signed", None), true),
        (Denying("denied", Some(Cause::AccessDenied)), true),
    ] {
        run(7_400, async |cluster| {
            cluster.start_namesrv("namesrv", Default::default()).await;
            let (slave, node) = (cluster.replica(1), cluster.node(0));
            let header = RegisterBrokerRequestHeader {
                broker_name: slave.name.clone(),
                cluster_name: slave.cluster.clone(),
                broker_addr: cluster.address(0, 10911),
                ha_server_addr: cluster.address(0, 10912),
                ..Default::default()
            };
            let request = RemotingCommand::request(RequestCode::REGISTER_BROKER, &header);
            let request = request.with_body(RegisterBrokerBody::default().encode());
            assert_eq!(cluster.request("namesrv:9876", request).await.code, 0);
            cluster.start(1, slave);
            let runtime = cluster.control.runtime(&node);
            let is_contacted = cluster.control.on(&node, async move {
                let (address, master) = (&header.broker_addr, Arc::new(master));
                let _server = Server::start((&runtime).into(), address, master, Default::default())
                    .await
                    .unwrap();
                let accepting = async {
                    runtime.net.listen(&header.ha_server_addr).await.unwrap().accept().await
                };
                runtime.clock.timeout(30 * SECOND, accepting).await.is_ok()
            });
            assert_eq!(is_contacted.await, Some(is_hotfire));
        });
    }
}
