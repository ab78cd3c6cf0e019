//! Requests that must pass through a gateway, although messages name the broker as their store host.

use std::sync::Arc;

use broker::{Broker, BrokerConfig};
use gateway::{Gateway, GatewayConfig};
use hotfire_client::{
    Client, ClientConfig, ProducerConfig, TransactionListener, TransactionProducer,
    TransactionState,
};
use message::{Message, MessageExt};
use namesrv::NamesrvConfig;
use protocol::header::{ConsumerSendMsgBackRequestHeader, PullMessageRequestHeader};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use remoting::proxy_protocol::accepting;
use runtime::Boxed;
use sim::fault::partition;
use store::FlushMode;

use crate::deployment::{Deployment, run};
use crate::scene::{TOPIC, config, pull_header, send_header, send_request};

/// Starts a name server, a broker and a gateway, and returns the gateway's address.
async fn start(cluster: &Deployment) -> String {
    cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
    let control = &cluster.control;
    let gateway_ip = cluster.node(1).ip();
    let runtime = accepting(control.runtime(&cluster.node(0)), move |peer| peer == gateway_ip);
    let settings = BrokerConfig { listen: cluster.address(0, 10911), ..config(FlushMode::Sync) };
    control.spawn_on(&cluster.node(0), async move {
        Broker::run(&runtime, &settings, &()).await.unwrap();
    });
    let address = format!("{gateway_ip}:9880");
    let runtime = control.runtime(&cluster.node(1));
    let settings = GatewayConfig::new(address.clone(), vec!["namesrv:9876".to_owned()]);
    control.spawn_on(&cluster.node(1), async move {
        let _gateway = Gateway::start(&runtime, settings).await.unwrap();
        std::future::pending::<()>().await;
    });
    cluster.sleep(15).await;
    address
}

/// Sends a request as a C++ client before 1.2.5, and expects success.
async fn call(cluster: &Deployment, address: &str, request: RemotingCommand) -> RemotingCommand {
    let request = RemotingCommand { language: Language::CPP, version: 63, ..request };
    let response = cluster.request(address, request).await;
    assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{response:?}");
    response
}

async fn pull_first(cluster: &Deployment, address: &str, topic: &str) -> MessageExt {
    let header = PullMessageRequestHeader { topic: topic.into(), ..pull_header(0) };
    let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
    let response = call(cluster, address, request).await;
    message::record::decode_all(response.body).unwrap().remove(0)
}

struct RollBack;

impl TransactionListener for RollBack {
    fn execute<'a>(&'a self, _: &'a Message) -> Boxed<'a, TransactionState> {
        Box::pin(std::future::ready(TransactionState::RollBack))
    }

    fn check<'a>(&'a self, _: &'a MessageExt) -> Boxed<'a, TransactionState> {
        Box::pin(std::future::ready(TransactionState::Unknown))
    }
}

#[test]
fn a_transaction_ends_through_the_gateway() {
    run(2, async |cluster| {
        let address = start(&cluster).await;
        let node = cluster.control.node("client");
        partition::both_ways(&cluster.control, &node, &cluster.node(0));
        let client =
            Client::start(&cluster.control.runtime(&node), ClientConfig::new(vec![address]));
        let producer = TransactionProducer::start(
            &client,
            "PG",
            ProducerConfig::default(),
            Arc::new(RollBack),
        );
        let result = producer.unwrap().send(Message::new(TOPIC, "order")).await.unwrap();
        assert!(result.is_confirmed, "{result:?}");
    });
}

#[test]
fn an_old_cpp_consumer_retries_through_the_gateway() {
    run(1, async |cluster| {
        let address = start(&cluster).await;
        call(&cluster, &address, send_request(&send_header("UNIQ_KEY\u{1}A1"), "order")).await;
        cluster.sleep(1).await;
        let failed = pull_first(&cluster, &address, TOPIC).await;
        assert_eq!(failed.store_host.to_string(), address);

        let header = ConsumerSendMsgBackRequestHeader {
            offset: failed.physical_offset.0.cast_signed(),
            group: "CG".into(),
            ..ConsumerSendMsgBackRequestHeader::default()
        };
        let send_back = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &header);
        call(&cluster, &address, send_back).await;
        cluster.sleep(15).await;
        let retry = pull_first(&cluster, &address, "%RETRY%CG").await;
        assert_eq!(retry.message.body, "order");
        assert_eq!(retry.reconsume_times, 1);
        assert_eq!(retry.store_host.to_string(), address);
    });
}
