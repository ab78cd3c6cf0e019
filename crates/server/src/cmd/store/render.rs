//! Formats the results of `store check` as text or JSON.

use std::time::Duration;

use serde_json::{Value, json};
use store::inspect::{FINDINGS_PER_KIND_MAX, Findings, Kind, Report, Severity, Summary};
use text::{grouped, utc};

use crate::term::colour::Colours;

/// Returns the title and the suggested fix for a group of findings.
///
/// The store of a running broker looks like a store after a crash: the abort file exists, and the
/// checkpoint, queues and index trail the CommitLog. Those findings need no repair.
fn describe(severity: Severity, kind: Kind, is_running: bool) -> (&'static str, String) {
    let expected = || "no action needed; this is normal while a broker is running".to_owned();
    match (is_running, severity, kind) {
        // Recovery rebuilds the entries that the checkpoint does not cover.
        (
            false,
            Severity::Note,
            Kind::QueueMissing
            | Kind::QueueEntry
            | Kind::QueueTags
            | Kind::QueueDangling
            | Kind::QueueFile
            | Kind::IndexFile
            | Kind::IndexHeader
            | Kind::IndexChain
            | Kind::IndexEntry
            | Kind::IndexMissing,
        ) => (kind.title(), "no action needed: the next startup rebuilds these entries".to_owned()),
        (false, ..) | (_, _, Kind::IndexLayout | Kind::Unchecked | Kind::Foreign) => {
            (kind.title(), kind.remedy().to_owned())
        }
        (true, _, Kind::Unclean) => ("a running broker has the store open", expected()),
        (true, Severity::Note, _) => (kind.title(), expected()),
        (true, ..) => (
            kind.title(),
            format!("stop the broker and check again. If the finding remains: {}", kind.remedy()),
        ),
    }
}

/// Formats the findings with the most severe last, so that they appear closest to the verdict.
pub(super) fn findings(findings: &Findings, colours: &Colours, is_running: bool) -> String {
    let mut text = String::new();
    let groups: Vec<_> = findings.groups().collect();
    for (severity, kind, group) in groups.into_iter().rev() {
        let (colour, dim, green, off) =
            (colours.of(severity), colours.dim, colours.green, colours.off);
        let (name, count) = (severity.name(), grouped(group.count));
        let (title, remedy) = describe(severity, kind, is_running);
        text += &format!("{colour}{name:7}{off}  {title} [{}] × {count}\n", kind.name());
        for finding in &group.kept {
            let byte = finding.at.map_or_else(String::new, |at| format!(" byte {at}"));
            text += &format!("         {}{byte}: {}\n", finding.file, finding.what);
        }
        let hidden = group.count - group.kept.len() as u64;
        if hidden > 0 {
            let max = FINDINGS_PER_KIND_MAX;
            let hidden = grouped(hidden);
            text += &format!("         {dim}… and {hidden} more; at most {max} are shown{off}\n");
        }
        text += &format!("{green}try:{off}     {remedy}\n\n");
    }
    text
}

/// Formats the store's statistics as a table.
pub(super) fn summary(summary: &Summary) -> String {
    let mut rows: Vec<(&str, String)> = vec![
        ("CommitLog segments", grouped(summary.log_files)),
        ("start offset", grouped(summary.log_start)),
        ("end offset", grouped(summary.log_end)),
        ("records", grouped(summary.records)),
        ("record bytes", grouped(summary.record_bytes)),
        ("ConsumeQueues", grouped(summary.queues)),
        ("ConsumeQueue files", grouped(summary.queue_files)),
        ("ConsumeQueue entries", grouped(summary.queue_entries)),
        ("  for deleted messages", grouped(summary.queue_entries_gone)),
        ("IndexFiles", grouped(summary.index_files)),
        ("index entries", grouped(summary.index_entries)),
        ("  for deleted messages", grouped(summary.index_entries_gone)),
    ];
    if let Some(durable_to) = summary.durable_to {
        rows.push(("checkpoint offset", grouped(durable_to)));
    }
    if let Some([oldest, newest]) = summary.times {
        rows.push(("oldest message", utc(oldest)));
        rows.push(("newest message", utc(newest)));
    }
    let name_len = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    let value_len = rows.iter().map(|(_, value)| value.chars().count()).max().unwrap_or(0);
    let rows = rows.iter().map(|(name, value)| format!("{name:name_len$}  {value:>value_len$}\n"));
    rows.collect()
}

/// Formats the final line: the verdict, the finding counts and the read speed.
pub(super) fn verdict(report: &Report, elapsed: Duration, colours: &Colours) -> String {
    let off = colours.off;
    let word = match report.is_sound() {
        true => format!("{}valid{off}", colours.green),
        false => format!("{}corrupt{off}", colours.red),
    };
    let counted = |severity: Severity, many: &str| {
        let count = report.findings.count(severity);
        format!("{} {}", grouped(count), if count == 1 { severity.name() } else { many })
    };
    let counts = [
        counted(Severity::Error, "errors"),
        counted(Severity::Warning, "warnings"),
        counted(Severity::Note, "notes"),
    ];
    let bytes = read_bytes(&report.summary);
    let (seconds, rate) = (elapsed.as_secs_f64(), megabytes_per_second(bytes, elapsed));
    let megabytes = bytes as f64 / 1e6;
    format!(
        "{word}: {} · {megabytes:.1} MB of log in {seconds:.2} s, {rate:.0} MB/s\n",
        counts.join(", ")
    )
}

/// Converts the whole report to a JSON object.
pub(super) fn object(report: &Report, elapsed: Duration, is_running: bool) -> Value {
    let Summary { times, .. } = report.summary;
    let groups = report.findings.groups().map(|(severity, kind, group)| {
        let (title, remedy) = describe(severity, kind, is_running);
        let shown = group.kept.iter().map(
            |finding| json!({ "file": finding.file, "byte": finding.at, "what": finding.what }),
        );
        json!({
            "severity": severity.name(),
            "kind": kind.name(),
            "title": title,
            "try": remedy,
            "count": group.count,
            "shown": shown.collect::<Vec<_>>(),
        })
    });
    json!({
        "sound": report.is_sound(),
        "valid": report.is_sound(),
        "errors": report.findings.count(Severity::Error),
        "warnings": report.findings.count(Severity::Warning),
        "notes": report.findings.count(Severity::Note),
        "seconds": elapsed.as_secs_f64(),
        "megabytesPerSecond": megabytes_per_second(read_bytes(&report.summary), elapsed),
        "shownPerKindMax": FINDINGS_PER_KIND_MAX,
        "findings": groups.collect::<Vec<_>>(),
        "logFiles": report.summary.log_files,
        "logStart": report.summary.log_start,
        "logEnd": report.summary.log_end,
        "records": report.summary.records,
        "recordBytes": report.summary.record_bytes,
        "queues": report.summary.queues,
        "queueFiles": report.summary.queue_files,
        "queueEntries": report.summary.queue_entries,
        "queueEntriesGone": report.summary.queue_entries_gone,
        "indexFiles": report.summary.index_files,
        "indexEntries": report.summary.index_entries,
        "indexEntriesGone": report.summary.index_entries_gone,
        "durableTo": report.summary.durable_to,
        "oldestMs": times.map(|[oldest, _]| oldest),
        "newestMs": times.map(|[_, newest]| newest),
    })
}

fn read_bytes(summary: &Summary) -> u64 {
    summary.log_end - summary.log_start
}

fn megabytes_per_second(bytes: u64, elapsed: Duration) -> f64 {
    bytes as f64 / 1e6 / elapsed.as_secs_f64().max(1e-9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repair_is_not_recommended_for_entries_that_recovery_rebuilds() {
        for kind in [Kind::QueueMissing, Kind::QueueDangling, Kind::IndexMissing, Kind::IndexChain]
        {
            assert!(describe(Severity::Note, kind, false).1.starts_with("no action needed"));
            assert!(describe(Severity::Error, kind, false).1.contains("store repair"));
        }
    }
}
