//! The outcome of one seed, which a child process passes to the runner as one line of JSON.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sim_capsule::Target;

use crate::fingerprint;
use crate::fold;
use crate::job::Job;

/// An invariant violation, formatted for display.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) struct BrokenInvariant {
    /// The invariant's id, such as `D1`.
    pub(crate) id: String,
    /// The statement of the invariant.
    pub(crate) sentence: String,
    /// What happened instead, with the actual values.
    pub(crate) details: String,
    /// The events that demonstrate the violation, one per line.
    pub(crate) events: Vec<String>,
}

/// Supporting information for diagnosing a failure.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Diagnosis {
    /// The derivation of the durability guarantee from the configuration and the injected faults.
    pub(crate) derivation: Vec<String>,
    /// The last events that involve the affected message, oldest first.
    pub(crate) life: Vec<String>,
    /// The fault log: every fault and every server lifecycle event.
    pub(crate) ledger: Vec<String>,
    /// All disk faults that occurred, whether or not the product noticed them.
    #[serde(default)]
    pub(crate) disks: Vec<String>,
    /// The last log lines of each node, at level WARN or above.
    #[serde(default)]
    pub(crate) log: Vec<String>,
    /// Each client's last response that was not a plain success, oldest first.
    #[serde(default)]
    pub(crate) answers: Vec<String>,
}

/// The outcome of one seed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct SeedOutcome {
    /// The scenario's name.
    pub(crate) scenario: String,
    /// The seed.
    pub(crate) seed: u64,
    /// The features of the plan.
    #[serde(default)]
    pub(crate) features: Vec<sim_capsule::Feature>,
    /// The file from which the plan was read, if any.
    #[serde(default)]
    pub(crate) file: Option<PathBuf>,
    /// The number of events in the run.
    #[serde(default)]
    pub(crate) events: u64,
    /// When the first violation was seen, in ms of simulated time.
    #[serde(default)]
    pub(crate) failed_at_ms: Option<u64>,
    /// The rolling hash over every event of the run.
    pub(crate) hash: String,
    /// Simulated time, in ms.
    pub(crate) simulated_ms: u64,
    /// The number of acknowledged sends.
    pub(crate) acknowledged: u64,
    /// Acknowledged messages that an observed, legal truncation removed in an exact run.
    #[serde(default)]
    pub(crate) excused: u64,
    /// The number of messages that consumers finished processing.
    pub(crate) processed: u64,
    /// Whether any message was acknowledged between the first fault and the heal.
    #[serde(default)]
    pub(crate) productive: bool,
    /// The hash checkpoints, one per `EVENTS_PER_MARK` events.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) marks: Vec<u64>,
    /// The number of reruns in a different environment that produced the same history.
    #[serde(default)]
    pub(crate) again: u64,
    /// The CPU time in ns, if known.
    #[serde(default)]
    pub(crate) cpu_ns: Option<u64>,
    /// The peak memory in KiB, if known.
    #[serde(default)]
    pub(crate) peak_kib: Option<u64>,
    /// The number of checks that each invariant performed.
    pub(crate) checks: BTreeMap<String, u64>,
    /// The number of injected faults of each class.
    pub(crate) faults: BTreeMap<String, u64>,
    /// The amount of each kind of degradation that violates no invariant, such as duplicate
    /// deliveries.
    #[serde(default)]
    pub(crate) harm: BTreeMap<String, u64>,
    /// How often each `sometimes!` probe was reached with a true condition.
    pub(crate) goals: BTreeMap<String, u64>,
    /// How often brokers reached each probe during the fault phase, in which a run can branch.
    #[serde(default)]
    pub(crate) branch_points: BTreeMap<String, u64>,
    /// How often each `buggify!` site fired. Sites that never fired are omitted.
    #[serde(default)]
    pub(crate) buggify: BTreeMap<String, u64>,
    /// The counters listed in `density.rs`.
    #[serde(default)]
    pub(crate) density: BTreeMap<String, u64>,
    /// Whether any broker has a replica.
    #[serde(default)]
    pub(crate) is_replicated: bool,
    /// The reason why the run exceeded the fault budget, or `None` for an exact run.
    #[serde(default)]
    pub(crate) beyond_budget: Option<String>,
    /// The violations. Empty if the seed passed.
    pub(crate) broken: Vec<BrokenInvariant>,
    /// A short description of the run: its scenario, its nodes, and its faults with their times.
    pub(crate) world: Vec<String>,
    /// The position in the plan and the target of each injected fault.
    #[serde(default)]
    pub(crate) targets: Vec<(usize, Target)>,
    /// Diagnostic details, present if the seed failed.
    #[serde(default)]
    pub(crate) culprit: Option<Diagnosis>,
}

impl SeedOutcome {
    /// Returns the job that produced this outcome.
    pub(crate) fn job(&self) -> Job {
        match &self.file {
            Some(path) => Job::Capsule(path.clone()),
            None => Job::seed(&self.scenario, self.seed),
        }
    }

    /// Returns true if no invariant was violated.
    pub(crate) fn passed(&self) -> bool {
        self.broken.is_empty()
    }

    /// Returns true if the run was stopped because it exceeded its wall-clock limit.
    pub(crate) fn is_hung(&self) -> bool {
        self.broken.first().is_some_and(|first| first.details.starts_with("hung"))
    }

    /// Returns the id of the first violated invariant, or `HUNG` for a hung run.
    pub(crate) fn failure_id(&self) -> Option<String> {
        let first = self.broken.first()?;
        Some(if self.is_hung() { "HUNG".to_owned() } else { first.id.clone() })
    }

    /// Adds the branch points and the `buggify!` firings of the finished run in `world`.
    pub(crate) fn with_probes_of(self, world: &sim::World) -> Self {
        let fired = world.probes().sites().into_iter().filter(|(_, count)| count.held > 0);
        let buggify = fired.map(|(site, count)| (site.to_owned(), count.held)).collect();
        Self { branch_points: world.branches().points(), buggify, ..self }
    }

    /// Formats each `buggify!` site that fired, with its count.
    pub(crate) fn buggify_lines(&self) -> Vec<String> {
        self.buggify.iter().map(|(site, count)| format!("{count} × {site}")).collect()
    }

    /// Returns the complete text of every violation, below the sentence of its invariant.
    pub(crate) fn violation_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for same in self.broken.chunk_by(|one, next| one.id == next.id) {
            lines.push(format!("{}: {}", same[0].id, same[0].sentence));
            let details = Vec::from_iter(same.iter().map(|violation| violation.details.clone()));
            for text in fold::repeated(&details) {
                lines.extend(text.lines().map(|line| format!("  {line}")));
            }
        }
        lines
    }

    /// Returns the fingerprint of the first violation, or an empty string if the seed passed.
    pub(crate) fn fingerprint(&self) -> String {
        let first = self.broken.first();
        first.map_or_else(String::new, |broken| fingerprint::of(&broken.id, &broken.details))
    }

    /// Creates the outcome of a run that panicked or hung.
    pub(crate) fn crashed(scenario: &str, seed: u64, details: String) -> Self {
        let broken = BrokenInvariant {
            id: "RUN".to_owned(),
            sentence: "Every run terminates without a panic.".to_owned(),
            details,
            events: Vec::new(),
        };
        Self { scenario: scenario.to_owned(), seed, broken: vec![broken], ..Self::default() }
    }
}
