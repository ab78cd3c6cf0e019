//! Queries the leaders for the reasons why consumer groups do not advance.

use futures_util::future::join_all;
use protocol::body::{Diagnosis, GroupDiagnosis};
use protocol::{RemotingCommand, RequestCode};

use super::finding::{Finding, Kind};
use super::known::{Missed, Outcome};
use super::survey::{Replica, Survey};
use crate::admin::Admin;
use crate::error::ClientError;
use crate::transport::invalid_response;

impl Admin {
    /// Returns each leader's diagnosis of a group. RocketMQ and older versions have none.
    ///
    /// # Errors
    /// Returns an error if no name server responds.
    pub async fn diagnose_group(
        &self,
        group: &str,
    ) -> Result<Outcome<Option<GroupDiagnosis>>, ClientError> {
        let known = self.known_brokers().await?;
        let diagnosed = known.on_masters(|master| async move {
            let mut request =
                RemotingCommand::request_without_header(RequestCode::GET_CONSUME_STATS);
            request.ext_fields.insert("consumerGroup", group);
            Ok(self.diagnoses_at(&master.address, request).await?.pop())
        });
        Ok(diagnosed.await)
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
        let mut findings = Vec::new();
        let mut missed = Vec::new();
        for (leader, result) in leaders.into_iter().zip(results) {
            match result {
                Ok(groups) => findings
                    .extend(groups.iter().flat_map(|group| to_findings(&leader.broker, group))),
                Err(error) => missed.push(leader.missed(error)),
            }
        }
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

fn to_findings(broker: &str, diagnosis: &GroupDiagnosis) -> impl Iterator<Item = Finding> {
    diagnosis.findings.iter().filter_map(move |found| {
        let finding =
            Finding::new(Kind::from_name(&found.kind)?, broker, &diagnosis.group, &found.detail);
        Some(Finding { fix: found.fix.clone(), ..finding })
    })
}
