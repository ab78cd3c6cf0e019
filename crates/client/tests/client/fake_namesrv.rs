//! A name server that serves the routes of the fake brokers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use protocol::body::{BrokerData, QueueData, TopicRouteData};
use protocol::header::GetRouteInfoRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Service};
use runtime::Boxed;

use crate::cluster::TOPIC;
use crate::fake_broker::FakeBroker;

pub(crate) struct FakeNamesrv {
    brokers: Vec<Arc<FakeBroker>>,
    /// If true, the test topic has a route. Otherwise, only the auto-create template topic has a
    /// route.
    pub(crate) knows_topic: AtomicBool,
    /// The number of route requests received.
    pub(crate) route_requests: AtomicU32,
}

impl FakeNamesrv {
    pub(crate) fn new(brokers: Vec<Arc<FakeBroker>>) -> Self {
        Self { brokers, knows_topic: AtomicBool::new(true), route_requests: AtomicU32::new(0) }
    }

    fn route(&self, topic: &str) -> Option<TopicRouteData> {
        let knows_topic = self.knows_topic.load(Ordering::Relaxed);
        let wanted = if knows_topic { TOPIC } else { message::topic::AUTO_CREATE };
        (topic == wanted).then(|| TopicRouteData {
            queue_datas: self.brokers.iter().map(|broker| queues(broker)).collect(),
            broker_datas: self.brokers.iter().map(|broker| addresses(broker)).collect(),
            ..TopicRouteData::default()
        })
    }
}

fn queues(broker: &FakeBroker) -> QueueData {
    QueueData {
        broker_name: broker.name.clone(),
        read_queue_nums: broker.queues,
        write_queue_nums: broker.queues,
        perm: 6,
        ..QueueData::default()
    }
}

fn addresses(broker: &FakeBroker) -> BrokerData {
    BrokerData {
        broker_name: broker.name.clone(),
        broker_addrs: [(0, broker.address.clone())].into(),
        ..BrokerData::default()
    }
}

impl Service for FakeNamesrv {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        if request.request_code() != RequestCode::GET_ROUTEINFO_BY_TOPIC {
            let code = ResponseCode::REQUEST_CODE_NOT_SUPPORTED;
            let response = RemotingCommand::response_to(&request, code);
            return Box::pin(async move { Some(response.into()) });
        }
        self.route_requests.fetch_add(1, Ordering::Relaxed);
        let header: GetRouteInfoRequestHeader = request.header().expect("a route request");
        let response = match self.route(&header.topic) {
            Some(route) => RemotingCommand::response_to(&request, ResponseCode::SUCCESS)
                .with_body(route.encode()),
            None => RemotingCommand::response_to(&request, ResponseCode::TOPIC_NOT_EXIST),
        };
        Box::pin(async move { Some(response.into()) })
    }
}
