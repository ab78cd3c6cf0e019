//! Formats the result of a health check as Prometheus metrics, for the console and the command line.

use super::finding::{Finding, Kind};

const COMPLETE: &str = "hotfire_cluster_check_complete";
const FINDINGS: &str = "hotfire_cluster_findings";

/// The name, the labels and the help string of each gauge that [`format_metrics`] writes.
pub const METRICS: &[(&str, &[&str], &str)] = &[
    (COMPLETE, &[], "1 if the cluster check has read every running replica, otherwise 0."),
    (FINDINGS, &["kind", "severity"], "Findings of the cluster check."),
];

/// Returns the number of findings of each kind in Prometheus' text format. An incomplete check omits
/// the kinds that it has not found, because their number is unknown.
pub fn format_metrics(findings: &[Finding], is_complete: bool) -> String {
    let heading = |index: usize| {
        let (name, _, help) = METRICS[index];
        format!("# HELP {name} {help}\n# TYPE {name} gauge\n")
    };
    let mut page = format!("{}{COMPLETE} {}\n{}", heading(0), u8::from(is_complete), heading(1));
    for kind in Kind::ALL {
        let count = findings.iter().filter(|finding| finding.kind == *kind).count();
        if is_complete || count > 0 {
            let labels = format!("kind={:?},severity={:?}", kind.name(), kind.severity());
            page += &format!("{FINDINGS}{{{labels}}} {count}\n");
        }
    }
    page
}
