//! Queries the leaders for the reasons why consumer groups do not advance.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::body::{Diagnosis, GroupDiagnosis, GroupFinding};
use protocol::{RemotingCommand, RequestCode};

use super::finding::{Finding, Kind};
use super::known::{KnownBroker, Missed, Outcome};
use super::survey::{Replica, Survey};
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::route::MASTER_ID;
use crate::transport::invalid_response;

/// The time that the diagnosis of one group waits for a follower.
const FOLLOWER_WAIT: Duration = Duration::from_millis(300);

impl Admin {
    /// Returns each leader's diagnosis of a group. RocketMQ and older versions have none.
    ///
    /// # Errors
    /// Returns an error if no name server responds.
    pub async fn diagnose_group(
        &self,
        group: &str,
    ) -> Result<Outcome<Option<GroupDiagnosis>>, ClientError> {
        let known = &self.known_brokers().await?;
        let diagnosed = known.on_masters(|master| async move {
            let request = group_request(group);
            let mut diagnosis = self.diagnoses_at(&master.address, request).await?.pop();
            if let Some(diagnosis) = &mut diagnosis
                && !diagnosis.findings.iter().any(is_denial)
            {
                let denial = self.follower_denial(&known.brokers[&master.name], group).await;
                diagnosis.findings.extend(denial);
            }
            Ok(diagnosis)
        });
        Ok(diagnosed.await)
    }

    /// Returns a denial of the group on any follower that responds. A gRPC consumer can use any
    /// replica, and its denied requests never reach the leader.
    async fn follower_denial(&self, broker: &KnownBroker, group: &str) -> Option<GroupFinding> {
        let mut queries = Vec::new();
        for (id, address) in &broker.addresses {
            if *id != MASTER_ID {
                let mut request = group_request(group);
                request.ext_fields.insert(Diagnosis::FOLLOWER_FIELD, "true");
                let query = self.diagnoses_at(address, request);
                queries.push(self.0.0.clock.timeout(FOLLOWER_WAIT, query));
            }
        }
        let responses = join_all(queries).await.into_iter().filter_map(|result| result.ok()?.ok());
        responses.flatten().flat_map(|diagnosis| diagnosis.findings).find(is_denial)
    }

    /// Returns the findings of all groups, and the leaders that have findings but did not list them.
    pub async fn group_findings(&self, survey: &Survey) -> (Vec<Finding>, Vec<Missed>) {
        let has_findings = |replica: &&Replica| {
            replica.stat(Diagnosis::STATISTIC).is_some_and(|count| count != "0")
        };
        let leaders = Vec::from_iter(survey.replicas.iter().filter(has_findings));
        let request =
            RemotingCommand::request_without_header(RequestCode::GET_BROKER_CONSUME_STATS);
        let results = join_all(
            leaders.iter().map(|leader| self.diagnoses_at(&leader.address, request.clone())),
        )
        .await;
        let mut findings: Vec<Finding> = Vec::new();
        let mut missed = Vec::new();
        for (leader, result) in leaders.into_iter().zip(results) {
            match result {
                Ok(groups) => findings
                    .extend(groups.iter().flat_map(|group| to_findings(&leader.broker, group))),
                Err(error) => missed.push(leader.missed(error)),
            }
        }
        // Several replicas can deny the same consumer.
        findings.sort();
        findings.dedup();
        (findings, missed)
    }

    async fn diagnoses_at(
        &self,
        address: &str,
        mut request: RemotingCommand,
    ) -> Result<Vec<GroupDiagnosis>, ClientError> {
        request.ext_fields.insert(Diagnosis::FIELD, "true");
        let response = self.0.0.transport.request(address, request).await?;
        if response.ext_fields.get(Diagnosis::FIELD).is_none() {
            return Ok(Vec::new());
        }
        let diagnosis = Diagnosis::decode(&response.body);
        Ok(diagnosis.map_err(|error| invalid_response(address, error))?.groups)
    }
}

fn group_request(group: &str) -> RemotingCommand {
    let mut request = RemotingCommand::request_without_header(RequestCode::GET_CONSUME_STATS);
    request.ext_fields.insert("consumerGroup", group);
    request
}

fn is_denial(finding: &GroupFinding) -> bool {
    finding.kind == Kind::GroupDenied.name()
}

fn to_findings(broker: &str, diagnosis: &GroupDiagnosis) -> impl Iterator<Item = Finding> {
    diagnosis.findings.iter().filter_map(move |found| {
        let finding =
            Finding::new(Kind::from_name(&found.kind)?, broker, &diagnosis.group, &found.detail);
        Some(Finding { fix: found.fix.clone(), ..finding })
    })
}
