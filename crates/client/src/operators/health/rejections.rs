//! Reads the findings about clients that fail at a name server, and so never reach a broker.

use futures_util::future::join_all;
use protocol::access::DELEGATED;
use protocol::known_brokers::REJECTIONS;
use protocol::{RemotingCommand, RequestCode};

use super::availability::reported_in;
use super::finding::{Finding, Kind};
use super::known::{namespace_entries, namespace_request};
use super::survey::Survey;
use crate::operators::admin::Admin;

impl Admin {
    /// Returns the name servers' findings that concern this account. A name server that does not
    /// respond has its own finding.
    pub(super) async fn namesrv_rejections(&self, survey: &Survey) -> Vec<Finding> {
        let transport = &self.0.0.transport;
        let mut servers = transport.all_namesrvs().await;
        servers.retain(|server| !survey.known.unreachable_namesrvs.contains(server));
        let mut requests = Vec::new();
        for server in &servers {
            requests.push(transport.request(server, namespace_request(REJECTIONS)));
        }
        let mut findings = Vec::new();
        for (server, response) in servers.iter().zip(join_all(requests).await) {
            let entries = namespace_entries(response).unwrap_or_default();
            findings.extend(reported_in(&entries, "", server));
        }
        findings.sort();
        findings.dedup_by(|one, other| one.kind == other.kind && one.name == other.name);
        if findings.is_empty() || self.is_permitted(survey, cluster_query()).await {
            return findings;
        }
        let mut own = Vec::new();
        for finding in findings.into_iter().filter(|finding| finding.kind == Kind::TopicMissing) {
            if self.is_permitted(survey, topic_query(&finding.name)).await {
                own.push(finding);
            }
        }
        own
    }

    /// Returns true if a broker would permit `request`. A name server has no account for reads.
    async fn is_permitted(&self, survey: &Survey, mut request: RemotingCommand) -> bool {
        // A denial is expected, so the broker must not add it to the audit log.
        request.ext_fields.insert(DELEGATED, "true");
        let Some(replica) = survey.replicas.iter().find(|replica| replica.stats.is_ok()) else {
            return false;
        };
        let checked = self.check_permissions(&replica.address, &[request]).await;
        matches!(checked, Ok(true))
    }
}

/// Returns a request that needs Get on the cluster.
fn cluster_query() -> RemotingCommand {
    RemotingCommand::request_without_header(RequestCode::GET_BROKER_CONFIG)
}

/// Returns a request that needs Get on `topic`.
fn topic_query(topic: &str) -> RemotingCommand {
    let mut request = RemotingCommand::request_without_header(RequestCode::GET_TOPIC_STATS_INFO);
    request.ext_fields.insert("topic", topic);
    request
}
