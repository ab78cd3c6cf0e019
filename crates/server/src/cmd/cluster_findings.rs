//! Formats the findings of `cluster check`, each cause before its symptoms.

use hotfire_client::health::{Finding, Incident};
use serde_json::json;

use crate::term::block::block;
use crate::term::table::table;

/// Formats one block per incident, for a terminal. A block has the fix of its cause, and those of
/// the other brokers that have the same problem.
pub(super) fn blocks(incidents: &[Incident]) -> String {
    let describe = |Incident { cause, symptoms, .. }: &Incident| {
        let mut values = vec![("cause", cause.detail.clone())];
        for symptom in symptoms {
            values.push(("symptom", format!("{}: {}", title(symptom), symptom.detail)));
        }
        let has_own_fix = |symptom: &&Finding| symptom.has_fix_beside(cause);
        for finding in std::iter::once(cause).chain(symptoms.iter().filter(has_own_fix)) {
            let fix = ("fix", finding.fix.clone());
            if !values.contains(&fix) {
                values.push(fix);
            }
        }
        block(&format!("{}: {}", cause.kind.severity(), title(cause)), values)
    };
    Vec::from_iter(incidents.iter().map(describe)).join("\n")
}

fn title(Finding { kind, broker, name, .. }: &Finding) -> String {
    match broker.as_str() {
        "" => format!("{} ({name})", kind.name()),
        _ if broker == name => format!("{} on {broker}", kind.name()),
        _ => format!("{} on {broker} ({name})", kind.name()),
    }
}

/// Formats one row per finding, for a pipe or a file.
pub(super) fn rows(incidents: &[Incident]) -> String {
    let row = |finding: &Finding, cause: &Finding| {
        let Finding { kind, broker, name, detail, mut fix, .. } = finding.clone();
        if fix != cause.fix && !finding.has_fix_beside(cause) {
            fix = format!("first resolve {}", title(cause));
        }
        let broker = if broker.is_empty() { "-".to_owned() } else { broker };
        vec![kind.severity().into(), kind.name().into(), broker, name, detail, fix]
    };
    let rows = incidents
        .iter()
        .flat_map(|incident| incident.findings().map(|finding| row(finding, &incident.cause)));
    table(&["SEVERITY", "KIND", "BROKER", "NAME", "DETAIL", "FIX"], rows)
}

/// Formats one JSON object per finding. A symptom names its cause.
pub(super) fn json_lines(incidents: &[Incident]) -> String {
    let identify = |Finding { kind, broker, name, .. }: &Finding| json!({ "kind": kind.name(), "broker": broker, "name": name });
    let mut text = String::new();
    for incident in incidents {
        for (index, finding) in incident.findings().enumerate() {
            let object = json!({
                "severity": finding.kind.severity(),
                "kind": finding.kind.name(),
                "broker": finding.broker,
                "name": finding.name,
                "detail": finding.detail,
                "fix": finding.fix,
                "symptomOf": (index > 0).then(|| identify(&incident.cause)),
            });
            text += &format!("{object}\n");
        }
    }
    text
}
