//! Queries and formats the reasons why a consumer group does not advance.

use std::collections::BTreeMap;
use std::time::Duration;

use hotfire_client::Admin;
use hotfire_client::health::{GroupDiagnosis, GroupFinding, Kind};
use serde_json::{Value, json};
use text::{format_duration, grouped};

use crate::term::block::block;
use crate::term::escape;
use crate::term::table::table;

/// The leaders' diagnoses of one group.
#[derive(Default)]
pub(super) struct Diagnoses {
    /// The diagnoses by broker name.
    pub(super) known: BTreeMap<String, GroupDiagnosis>,
    /// The reason for each missing diagnosis.
    unknown: Vec<String>,
}

impl Diagnoses {
    /// Queries all leaders. A failure only makes a diagnosis unknown, because the group's offsets
    /// and settings are still useful.
    pub(super) async fn fetch(admin: &Admin, group: &str) -> Self {
        let outcome = match admin.diagnose_group(group).await {
            Ok(outcome) => outcome,
            Err(error) => return Self { unknown: vec![error.to_string()], ..Self::default() },
        };
        let mut known = BTreeMap::new();
        let mut unknown = Vec::from_iter(outcome.missed.iter().map(ToString::to_string));
        for (master, diagnosis) in outcome.reached {
            if let Some(diagnosis) = diagnosis {
                known.insert(master.name, diagnosis);
            } else {
                unknown.push(format!("{}: the broker provides no diagnosis", master.name));
            }
        }
        Self { known, unknown }
    }

    /// Returns the findings and the filters of all brokers as a JSON object.
    pub(super) fn as_json(&self) -> Value {
        let mut findings = Vec::new();
        let mut filters = Vec::new();
        for (broker, diagnosis) in &self.known {
            for finding in &diagnosis.findings {
                let mut object = json!(finding);
                object["broker"] = json!(broker);
                object["severity"] = json!(severity(finding));
                findings.push(object);
            }
            for filter in &diagnosis.filters {
                let mut object = json!(filter);
                object["broker"] = json!(broker);
                filters.push(object);
            }
        }
        json!({ "findings": findings, "filters": filters, "unknown": self.unknown })
    }

    /// Formats the active filters after a blank line, or returns an empty string without filters.
    pub(super) fn filters_table(&self) -> String {
        let mut rows = Vec::new();
        for (broker, diagnosis) in &self.known {
            for filter in &diagnosis.filters {
                let consumers = filter.consumers.join(", ");
                rows.push(vec![
                    filter.topic.clone(),
                    broker.clone(),
                    filter.expression.clone(),
                    filter.waiting.map_or_else(|| "unknown".to_owned(), grouped),
                    if consumers.is_empty() { "-".to_owned() } else { consumers },
                ]);
            }
        }
        if rows.is_empty() {
            return String::new();
        }
        format!("\n{}", table(&["TOPIC", "BROKER", "FILTER", "WAITING", "CONSUMERS"], rows))
    }

    /// Formats each finding and each unknown diagnosis after a blank line.
    pub(super) fn findings_text(&self) -> String {
        let mut text = String::new();
        for (broker, diagnosis) in &self.known {
            text.extend(diagnosis.findings.iter().map(|finding| describe(broker, finding)));
        }
        for reason in &self.unknown {
            text += &format!("\ndiagnosis unknown: {}\n", escape::line(reason));
        }
        if text.is_empty() { "\nno problems found\n".to_owned() } else { text }
    }
}

fn severity(finding: &GroupFinding) -> &'static str {
    Kind::from_name(&finding.kind).map_or("warning", Kind::severity)
}

fn describe(broker: &str, finding: &GroupFinding) -> String {
    let heading = format!("{}: {} on {broker}", severity(finding), finding.kind);
    let values = [
        ("cause", Some(finding.detail.clone())),
        ("topic", finding.topic.clone()),
        ("queue", finding.queue_id.map(|id| format!("{broker}:{id}"))),
        ("owner", finding.owner.clone()),
        ("offset", finding.offset.map(|offset| offset.to_string())),
        ("message", finding.message_id.clone()),
        ("age", finding.age_ms.map(|ms| format_duration(Duration::from_secs(ms / 1_000)))),
        ("fix", Some(finding.fix.clone())),
    ];
    let known = values.into_iter().filter_map(|(label, value)| Some((label, value?)));
    format!("\n{}", block(&heading, known))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_diagnosis_is_not_reported_as_healthy() {
        let known = BTreeMap::from([("a".to_owned(), GroupDiagnosis::default())]);
        let diagnoses = Diagnoses { known, unknown: vec!["b: denied".to_owned()] };
        assert_eq!(diagnoses.findings_text(), "\ndiagnosis unknown: b: denied\n");
    }

    #[test]
    fn a_newer_kind_is_printed_with_control_characters_escaped() {
        let fields = json!({ "kind": "newer", "owner": "a\nb", "ageMs": 61_500 });
        let text = describe("b", &serde_json::from_value(fields).unwrap());
        assert!(text.starts_with("\nwarning: newer on b\n"), "{text}");
        assert!(text.contains("  owner    a\\nb\n  age      1m1s\n"), "{text}");
    }
}
