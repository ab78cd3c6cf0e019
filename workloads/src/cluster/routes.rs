//! Records each change of a topic's writable queues on each name server.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use invariants::history::ClusterOp;
use protocol::body::TopicRouteData;
use protocol::{RequestCode, ResponseCode};
use runtime::sometimes;
use serde_json::json;

use super::Operator;
use crate::admin::session::request;

/// The interval between two queries, in ms. It is shorter than an election.
const POLL_MS: u64 = 900;
const TIMEOUT: Duration = Duration::from_secs(3);

impl Operator {
    pub(super) async fn watch_routes(&self) {
        let watchers = Vec::from_iter(self.stage.namesrv.iter().map(|it| self.watch_route(it)));
        join(join_all(watchers), self.imitate_tools()).await;
    }

    async fn watch_route(&self, namesrv: &str) {
        let client = remoting::Client::new((&self.stage.runtime).into(), None, Default::default());
        let query =
            request(RequestCode::GET_ROUTEINFO_BY_TOPIC, json!({ "topic": self.plan.topics[0] }));
        let (mut previous, mut previous_ms) = (None, 0);
        loop {
            self.sleep(POLL_MS).await;
            let started_ms = self.now_ms();
            let Ok(response) = client.request(namesrv, query.clone(), TIMEOUT).await else {
                continue;
            };
            if ![ResponseCode::SUCCESS, ResponseCode::TOPIC_NOT_EXIST]
                .contains(&response.response_code())
            {
                continue;
            }
            if previous.as_ref() != Some(&response.body) {
                let writable =
                    writable_queues(&TopicRouteData::decode(&response.body).unwrap_or_default());
                self.record(
                    previous_ms,
                    ClusterOp::Routed { namesrv: namesrv.to_owned(), writable },
                );
            }
            (previous, previous_ms) = (Some(response.body), started_ms);
        }
    }
}

/// Counts the queues that RocketMQ's producers use: those with write permission and a broker id 0.
fn writable_queues(route: &TopicRouteData) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for queues in &route.queue_datas {
        let name = queues.broker_name.split('#').next().unwrap_or_default();
        let count = counts.entry(name.to_owned()).or_default();
        let broker = route.broker_datas.iter().find(|it| it.broker_name == queues.broker_name);
        if let Some(broker) = broker
            && let Some(writer) = broker.broker_addrs.get(&0)
            && queues.perm & 2 != 0
        {
            let ids = broker.broker_addrs.values().filter(|address| *address == writer).count();
            sometimes!("cluster: a route gave id 0 to a follower", ids > 1);
            *count += queues.write_queue_nums as usize;
        }
    }
    counts
}
