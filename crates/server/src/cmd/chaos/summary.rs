//! Decides the exit status of a run, and formats its summary.

use std::collections::BTreeMap;
use std::fmt;

use broker::chaos::{FaultKind, Plan, Report};
use serde_json::{Value, json};

/// The number of faults, of findings and of shortened delays that a summary lists.
const LISTED_MAX: usize = 20;

/// The reason why a run ended.
#[derive(Clone, Copy)]
pub(super) enum Ending {
    /// The command exited with this status.
    Exited(u8),
    /// A signal interrupted the command. The status is never 0.
    Interrupted(u8),
    /// A signal stopped a broker that had no command.
    Stopped,
}

/// The number of injected faults of each enabled kind.
#[derive(Default)]
pub(super) struct FaultCounts(BTreeMap<FaultKind, usize>);

impl FaultCounts {
    /// Adds the faults of a run.
    pub(super) fn add(&mut self, run: &Summary) {
        for kind in FaultKind::ALL.iter().filter(|kind| run.plan.faults().contains(**kind)) {
            let injected = run.report.faults.iter().filter(|fault| fault.fault == *kind);
            *self.0.entry(*kind).or_default() += injected.count();
        }
    }
}

impl fmt::Display for FaultCounts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return out.write_str("none");
        }
        let entries = self.0.iter().map(|(kind, count)| format!("{kind} {count}"));
        out.write_str(&Vec::from_iter(entries).join(", "))
    }
}

/// The result of one run.
pub(super) struct Summary {
    pub(super) plan: Plan,
    pub(super) report: Report,
    pub(super) ending: Ending,
    pub(super) is_strict: bool,
}

impl Summary {
    /// Returns the exit status and its reason.
    pub(super) fn verdict(&self) -> (u8, &'static str) {
        match self.ending {
            Ending::Interrupted(status) => (status, "the command was interrupted"),
            Ending::Exited(status @ 1..) => (status, "the command failed"),
            Ending::Exited(_) if !self.report.has_clients => (1, "the run failed"),
            _ if self.is_strict && !self.report.findings.is_empty() => {
                (1, "the broker found mistakes")
            }
            _ if self.is_strict && !self.report.is_complete => (1, "the final checks failed"),
            Ending::Exited(_) => (0, "the command passed"),
            Ending::Stopped => (0, "the broker stopped"),
        }
    }

    fn counts(&self) -> FaultCounts {
        let mut counts = FaultCounts::default();
        counts.add(self);
        counts
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Report { faults, findings, shortened_delays, .. } = &self.report;
        let (status, reason) = self.verdict();
        let noun = if faults.len() == 1 { "fault" } else { "faults" };
        let options = plan_options(&self.plan);
        let strict = if self.is_strict { " --strict" } else { "" };
        let mut lines =
            vec![format!("{reason} after {} {noun}; repeat with {options}{strict}", faults.len())];
        let counts = self.counts();
        if !counts.0.is_empty() {
            lines.push(format!("  injected: {counts}"));
        }
        if status != 0 || matches!(self.ending, Ending::Stopped) {
            let injected = faults.iter().map(|fault| format!("  {}  {fault}", fault.fault));
            lines.extend(list(injected, "--report FILE"));
        }
        let mistakes = findings.iter().map(|found| format!("  finding {}: {found}", found.finding));
        lines.extend(list(mistakes, "--report FILE"));
        let delays = shortened_delays.iter().map(|delay| format!("  --speed shortened {delay}"));
        lines.extend(list(delays, "--json"));
        let notices = [
            (
                !self.report.has_clients,
                "no client connected; the application must use $NAMESRV_ADDR or $HOTFIRE_GRPC_ADDR",
            ),
            (self.report.reached_limit, "injection stopped after a million messages"),
            (
                !self.report.is_complete,
                "the broker was unavailable for the final checks, so findings may be missing",
            ),
        ];
        for (applies, notice) in notices {
            lines.extend(applies.then(|| format!("  {notice}")));
        }
        lines
    }

    pub(super) fn json(&self) -> Value {
        let (status, reason) = self.verdict();
        json!({
            "version": env!("CARGO_PKG_VERSION"),
            "seed": self.plan.seed(),
            "faults": self.plan.faults().to_string(),
            "speed": self.plan.speed(),
            "status": status,
            "reason": reason,
            "injected": self.report.faults.len(),
            "injectedByKind": self.counts().0,
            "shortenedDelays": self.report.shortened_delays,
            "findings": self.report.findings,
            "hasClients": self.report.has_clients,
            "reachedLimit": self.report.reached_limit,
            "isComplete": self.report.is_complete,
        })
    }
}

/// Returns the options that repeat the plan.
pub(super) fn plan_options(plan: &Plan) -> String {
    let options = format!("--seed {} --faults {}", plan.seed(), plan.faults());
    match plan.speed() {
        1 => options,
        speed => format!("{options} --speed {speed}"),
    }
}

/// Truncates a list, and names the `option` that gives the complete list.
fn list(lines: impl ExactSizeIterator<Item = String>, option: &str) -> Vec<String> {
    let omitted = lines.len().saturating_sub(LISTED_MAX);
    let hint = (omitted > 0).then(|| format!("  and {omitted} more, which {option} lists"));
    lines.take(LISTED_MAX).chain(hint).collect()
}
