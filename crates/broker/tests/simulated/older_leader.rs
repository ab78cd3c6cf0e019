//! Forwarding to a leader that rejects the forwarding handshake, as older versions do.

use broker::BrokerConfig;
use futures_util::future::join_all;
use grpc::proto::{Code, ReceiveMessageRequest};
use message::record::View;
use namesrv::NamesrvConfig;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::{Net, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};

use crate::deployment::run;
use crate::scene::{Pulled, SECOND, TOPIC, pull_header};
use crate::sdk::{Sdk, message, receive_request};

/// The field by which a leader recognises the handshake.
const MARKER: &[u8] = b"forwarding";

/// Relays a connection to the leader, and renames the marker in its first frame.
async fn relay(net: Net, mut follower: Stream) -> std::io::Result<(u64, u64)> {
    let len = follower.read_u32().await?;
    let mut frame = vec![0_u8; len as usize];
    follower.read_exact(&mut frame).await?;
    if let Some(start) = frame.windows(MARKER.len()).position(|window| window == MARKER) {
        frame[start] = b'x';
    }
    let mut leader = net.connect("one:10911", SECOND).await?;
    leader.write_u32(len).await?;
    leader.write_all(&frame).await?;
    copy_bidirectional(&mut follower, &mut leader).await
}

#[test]
fn follower_and_grpc_endpoint_send_separate_requests_to_an_older_leader() {
    run(1, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        let proxy = cluster.node(3);
        let runtime = cluster.control.runtime(&proxy);
        cluster.control.spawn_on(&proxy, async move {
            let listener = runtime.net.listen("four:10911").await.unwrap();
            while let Ok(stream) = listener.accept().await {
                let net = runtime.net.clone();
                runtime.tasks.detach("connection", async move {
                    let _ = relay(net, stream).await;
                });
            }
        });
        for at in 0..3 {
            let advertise = (at == 0).then(|| cluster.address(3, 10911));
            let grpc_listen = Some(cluster.address(at, 8081));
            cluster.start(at, BrokerConfig { advertise, grpc_listen, ..cluster.member(at, 3) });
        }
        cluster.sleep(20).await;
        assert_eq!(cluster.send(2).await, ResponseCode::SUCCESS);
        assert_eq!(join_all((0..5).map(|_| cluster.send(2))).await, [ResponseCode::SUCCESS; 5]);
        cluster.sleep(1).await;
        let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
        let pulled = cluster.request(&cluster.address(0, 10911), pull).await;
        assert_eq!(View::parse(&pulled.body).unwrap().born_host.ip(), proxy.ip());
        assert_eq!(Pulled::of(pulled).header.max_offset, 6);
        let sdk = Sdk::connect(&cluster.control, &cluster.address(2, 8081), None).await;
        assert_eq!(sdk.try_send(message("x", |_| ())).await, Code::OK);
        // An older leader rejects a pop of more than 32 messages.
        join_all((0..40).map(|_| cluster.send(0))).await;
        let receive = ReceiveMessageRequest { batch_size: 128, ..receive_request(TOPIC, 1) };
        assert_eq!(sdk.try_receive(receive).await.1.len(), 32);
    });
}
