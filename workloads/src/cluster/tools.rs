//! Visits every broker name of a route, as RocketMQ's admin tools do, and counts what it sees.

use std::collections::BTreeMap;
use std::time::Duration;

use invariants::history::ClusterOp;
use protocol::body::{QueryConsumeTimeSpanBody, TopicRouteData};
use protocol::replication::Status;
use protocol::route::MASTER_ID;
use protocol::{RemotingCommand, RequestCode, ResponseCode, version};
use serde_json::json;

use super::Operator;
use crate::admin::session::request;

/// The interval between two visits, in ms.
const VISIT_INTERVAL_MS: u64 = 4_000;
const TIMEOUT: Duration = Duration::from_secs(3);

impl Operator {
    pub(super) async fn imitate_tools(&self) {
        let connect =
            || remoting::Client::new((&self.stage.runtime).into(), None, Default::default());
        let (mqadmin, dashboard) = (connect(), connect());
        loop {
            self.sleep(VISIT_INTERVAL_MS).await;
            let index = self.rng.below(self.stage.namesrv.len() as u64) as usize;
            let namesrv = &self.stage.namesrv[index];
            self.visit_as_dashboard(&dashboard, namesrv).await;
            let started_ms = self.now_ms();
            let Some(route) = self.route(&mqadmin, namesrv).await else { continue };
            let readable = route.queue_datas.iter().filter(|it| it.read_queue_nums > 0);
            self.record_names(started_ms, "readable queue", readable.map(|it| &it.broker_name));
            self.visit_as_mqadmin(&mqadmin, &route, started_ms).await;
        }
    }

    /// Lists the brokers, and then requests a route on the same connection.
    async fn visit_as_dashboard(&self, client: &remoting::Client, namesrv: &str) -> Option<()> {
        let started_ms = self.now_ms();
        let connection = client.connection(namesrv).await.ok()?.id();
        self.call(client, namesrv, request(RequestCode::GET_BROKER_CLUSTER_INFO, json!({})))
            .await?;
        let route = self.route(client, namesrv).await?;
        if client.connection(namesrv).await.ok()?.id() == connection {
            self.record_names(
                started_ms,
                "name",
                route.broker_datas.iter().map(|it| &it.broker_name),
            );
        }
        Some(())
    }

    /// Sends one query to each name of `route`, and counts the results for the first queue.
    async fn visit_as_mqadmin(
        &self,
        client: &remoting::Client,
        route: &TopicRouteData,
        started_ms: u64,
    ) -> Option<()> {
        // The time distinguishes this query from a delayed query of an earlier visit.
        let fields = json!({ "topic": self.plan.topics[0], "group": "Tools", "visit": started_ms });
        let query = request(RequestCode::QUERY_CONSUME_TIME_SPAN, fields);
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let was_current = self.is_current(client, route).await;
        for broker in &route.broker_datas {
            let address = broker.broker_addrs.get(&MASTER_ID)?;
            let response = self.call(client, address, query.clone()).await?;
            let spans =
                QueryConsumeTimeSpanBody::decode(&response.body).ok()?.consume_time_span_set;
            let first = spans.iter().filter(|span| span.message_queue.queue_id == 0);
            *counts.entry(real_name(&broker.broker_name)).or_default() += first.count();
        }
        let is_current = was_current && self.is_current(client, route).await;
        for (broker, times) in counts {
            let broker = broker.to_owned();
            self.record(
                started_ms,
                ClusterOp::Counted { broker, item: "result", times, is_current },
            );
        }
        Some(())
    }

    /// Returns true if each real name of `route` points to a leader, and each write name to a follower
    /// that is connected to its leader.
    async fn is_current(&self, client: &remoting::Client, route: &TopicRouteData) -> bool {
        for broker in &route.broker_datas {
            let Some(address) = broker.broker_addrs.get(&MASTER_ID) else { return false };
            let query = request(RequestCode::GET_BROKER_HA_STATUS, json!({}));
            let Some(response) = self.call(client, address, query).await else { return false };
            let Ok(status) = Status::read(&response.body) else { return false };
            let follows =
                !status.leads && status.master.is_some_and(|(_, is_connected)| is_connected);
            let is_write_name = broker.broker_name.contains('#');
            if !(if is_write_name { follows } else { status.leads }) {
                return false;
            }
        }
        true
    }

    fn record_names<'a>(
        &self,
        started_ms: u64,
        item: &'static str,
        names: impl Iterator<Item = &'a String>,
    ) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for name in names {
            *counts.entry(real_name(name)).or_default() += 1;
        }
        for (broker, times) in counts {
            let broker = broker.to_owned();
            self.record(started_ms, ClusterOp::Counted { broker, item, times, is_current: true });
        }
    }

    async fn route(&self, client: &remoting::Client, namesrv: &str) -> Option<TopicRouteData> {
        let fields = json!({ "topic": self.plan.topics[0] });
        let query = request(RequestCode::GET_ROUTEINFO_BY_TOPIC, fields);
        TopicRouteData::decode(&self.call(client, namesrv, query).await?.body).ok()
    }

    /// Sends a request as RocketMQ 5's client does, and returns the response if it is a success.
    async fn call(
        &self,
        client: &remoting::Client,
        address: &str,
        mut request: RemotingCommand,
    ) -> Option<RemotingCommand> {
        request.version = version::V5_3_3;
        if let Some(credentials) = &self.stage.credentials {
            credentials.sign(&mut request);
        }
        let response = client.request(address, request, TIMEOUT).await.ok()?;
        (response.response_code() == ResponseCode::SUCCESS).then_some(response)
    }
}

fn real_name(name: &str) -> &str {
    name.split('#').next().unwrap_or_default()
}
