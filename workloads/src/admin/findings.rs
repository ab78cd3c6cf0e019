//! The checks of the findings that a broker reports about itself and about a group.

use protocol::RequestCode as Code;
use protocol::body::Diagnosis;
use serde_json::json;

use super::session::{Session, Step};

impl Session {
    /// Checks whether the diagnosis of `group` has a finding of this kind.
    pub(super) async fn has_group_finding(&self, group: &str, kind: &str, expected: bool) -> Step {
        let fields = json!({ "consumerGroup": group, (Diagnosis::FIELD): true });
        let response = self.get(Code::GET_CONSUME_STATS, fields).await?;
        let groups = response.decode(Diagnosis::decode)?.groups;
        let mut findings = groups.iter().flat_map(|group| &group.findings);
        let is_reported = findings.any(|finding| finding.kind == kind);
        response.check(&format!("the presence of {kind}"), is_reported, expected)
    }

    /// Checks whether the broker reports a finding of this kind whose `field` contains `text`.
    pub(super) async fn has_broker_finding(
        &self,
        kind: &str,
        (field, text): (&str, &str),
        expected: bool,
    ) -> Step {
        let response = self.get(Code::GET_BROKER_RUNTIME_INFO, json!({})).await?;
        let table = response.at("/table")?;
        let read = |index: usize, name: &str| table[format!("finding.{index}.{name}")].as_str();
        let mut findings = (0..).map_while(|index| read(index, "kind").zip(read(index, field)));
        let is_reported = findings.any(|(found, value)| found == kind && value.contains(text));
        response.check(&format!("the presence of {kind}"), is_reported, expected)
    }
}
