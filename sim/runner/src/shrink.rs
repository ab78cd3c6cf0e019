//! `cargo sim shrink`: finds the smallest reproducer that still fails in the same way.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use serde::{Deserialize, Serialize};
use sim_capsule::shrink::{self, Oracle, Trial};
use sim_capsule::{Capsule, Plan};

use crate::capsule;
use crate::cli::{ShrinkLimits, ShrinkOptions};
use crate::entry;
use crate::error::RunnerError;
use crate::host::{command, this_program, write};
use crate::job::Job;
use crate::outcome::SeedOutcome;
use crate::pool;
use crate::process;
use crate::table;

/// The verification gets at most a quarter of the time limit.
const RESERVE_DIVISOR: u32 = 4;
/// The result of a verification step for which no time remained.
pub(crate) const UNCHECKED: &str = "not checked within the time limit";

/// The smallest failing run that was found, and the results of verifying it.
pub(crate) struct Minimized {
    /// The minimized reproducer.
    pub(crate) capsule: Capsule,
    /// Whether the run has the original fingerprint, has the same hash in two processes, and needs
    /// all of its faults.
    pub(crate) holds: bool,
    /// The size of the run before and after shrinking.
    pub(crate) figures: Figures,
    /// The full report, one line per element.
    pub(crate) lines: Vec<String>,
}

/// The size of a run before and after shrinking.
#[derive(Serialize, Deserialize)]
pub(crate) struct Figures {
    /// The name of each measure, with its values before and after.
    pub(crate) counts: Vec<(String, u64, u64)>,
    /// The time spent shrinking, in seconds.
    pub(crate) seconds: f64,
}

impl Figures {
    /// Returns the values of the measure `what` before and after shrinking.
    pub(crate) fn of(&self, what: &str) -> (u64, u64) {
        let found = self.counts.iter().find(|(known, ..)| known == what);
        found.map_or((0, 0), |(_, before, after)| (*before, *after))
    }

    /// Returns the percentage of the measure `what` that remains.
    pub(crate) fn percent(&self, what: &str) -> f64 {
        let (before, after) = self.of(what);
        after as f64 * 100.0 / before.max(1) as f64
    }
}

impl std::fmt::Display for Figures {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for what in ["events", "nodes", "faults", "operations"] {
            let (before, after) = self.of(what);
            write!(to, "{after} of {before} {what}, ")?;
        }
        write!(to, "{:.1} % of the events, {:.1} s", self.percent("events"), self.seconds)
    }
}

/// Shrinks the selected run, writes the reproducer, and prints its size and whether each remaining
/// fault is needed. Returns false if the run does not fail or the result fails verification.
///
/// # Errors
/// Returns an error if the scenario or input file is invalid, or a file cannot be written.
pub(crate) fn shrink(options: &ShrinkOptions) -> Result<bool, RunnerError> {
    let job = options.which.job();
    let program = this_program()?;
    let started = Instant::now();
    let before = process::run(&program, &job, None, &[]);
    if before.passed() {
        println!("{job} passes: there is nothing to shrink");
        return Ok(false);
    }
    let minimized = minimize(&program, &job, &before, &options.limits, started)?;
    let output = options.output.clone().unwrap_or_else(|| {
        format!("target/sim-failures/{}-shrunk.toml", before.fingerprint()).into()
    });
    if let Some(parent) = output.parent() {
        std::fs::create_dir_all(parent)
            .map_err(|source| RunnerError::File { path: parent.to_owned(), source })?;
    }
    write(&output, &minimized.capsule.text())?;
    minimized.lines.iter().for_each(|line| println!("{line}"));
    println!("  {} replay {}", command(&program), output.display());
    Ok(minimized.holds)
}

/// Finds the smallest run that fails in the same way as `before`, the outcome of `job`. The time
/// limit counts from `started`, and includes the verification.
///
/// # Errors
/// Returns an error if the scenario or input file is invalid, or a file cannot be written.
pub(crate) fn minimize(
    program: &Path,
    job: &Job,
    before: &SeedOutcome,
    limits: &ShrinkLimits,
    started: Instant,
) -> Result<Minimized, RunnerError> {
    let plan = entry::plan_of(job)?;
    let mut trials = Trials::new(program, &plan, before, limits, started)?;
    let smallest = shrink::shrink(trial(plan.clone(), before), &mut trials);
    trials.bar.finish_and_clear();
    let after = trials.best.clone();
    let same = trials
        .run(0, &smallest.plan, Duration::ZERO)
        .map(|again| again.hash == after.hash && again.fingerprint() == trials.fingerprint);
    let verdict = match same {
        Some(true) => "the same hash",
        Some(false) => "NOT DETERMINISTIC: a different history",
        None => UNCHECKED,
    };
    let mut checks = vec![format!("  replayed in another process: {verdict}")];
    let mut report = |line| checks.push(line);
    let still_stalls = stalls(&plan, &smallest.plan, &trials, &mut report);
    let needed = are_all_faults_needed(&smallest.plan, &trials, &mut report);
    let seconds = started.elapsed().as_secs_f64();
    let mut lines =
        vec![format!("{job}: {}, {} tries, {seconds:.1} s", trials.fingerprint, trials.tried)];
    let counts = counts(&plan, before, &smallest.plan, &after);
    let figures = Figures { counts, seconds };
    lines.extend(rows(&figures).into_iter().map(|line| format!("  {line}")));
    lines.extend(checks);
    // A failed removal only leaves files in the temporary directory.
    let _ = std::fs::remove_dir_all(&trials.dir);
    Ok(Minimized {
        capsule: capsule::of(smallest.plan, &after),
        holds: same == Some(true) && still_stalls && needed,
        figures,
        lines,
    })
}

/// Runs the plan once without each fault and reports the results. Returns true if every fault is
/// needed.
fn are_all_faults_needed(plan: &Plan, trials: &Trials<'_>, say: &mut impl FnMut(String)) -> bool {
    let mut needed = true;
    for (strike, neighbour) in plan.strikes.iter().zip(shrink::neighbours(plan)) {
        let print = trials.fingerprint_of(&neighbour);
        let verdict = match print.as_deref() {
            None => UNCHECKED.to_owned(),
            Some("") => "passes".to_owned(),
            Some(print) if print == trials.fingerprint => {
                "STILL FAILS: the fault is not needed".to_owned()
            }
            Some(print) => format!("fails differently ({print})"),
        };
        needed &= print.is_some_and(|print| print != trials.fingerprint);
        let at = strike.at.as_secs_f64();
        let node = strike.target.as_ref().map_or(&strike.node, |target| &target.node);
        let file = strike.recorded_file().map(|path| format!(" ({path})")).unwrap_or_default();
        say(format!("  without {:?} on {node}{file} at {at:.3} s: {verdict}", strike.kind));
    }
    needed
}

/// Returns true if a run that stalls with the shortened settle limit also stalls with the original
/// limit.
fn stalls(before: &Plan, small: &Plan, trials: &Trials<'_>, say: &mut impl FnMut(String)) -> bool {
    let settle_ms = before.phases.settle_ms;
    if small.phases.settle_ms == settle_ms {
        return true;
    }
    let mut patient = small.clone();
    patient.phases.settle_ms = settle_ms;
    let same = trials.fingerprint_of(&patient).map(|print| print == trials.fingerprint);
    let verdict = match same {
        Some(true) => "still fails",
        Some(false) => "PASSES: the run was only slow",
        None => UNCHECKED,
    };
    say(format!("  with the full {} s to settle: {verdict}", settle_ms / 1_000));
    same == Some(true)
}

fn counts(
    plan: &Plan,
    before: &SeedOutcome,
    small: &Plan,
    after: &SeedOutcome,
) -> Vec<(String, u64, u64)> {
    let count = |of: fn(&Plan) -> usize| (of(plan) as u64, of(small) as u64);
    let (nodes, faults) = (count(|plan| plan.nodes().len()), count(|plan| plan.strikes.len()));
    let operations = count(Plan::operations);
    let all = [
        ("events", before.events, after.events),
        ("nodes", nodes.0, nodes.1),
        ("faults", faults.0, faults.1),
        ("operations", operations.0, operations.1),
        ("simulated ms", before.simulated_ms, after.simulated_ms),
    ];
    all.into_iter().map(|(what, one, other)| (what.to_owned(), one, other)).collect()
}

fn rows(figures: &Figures) -> Vec<String> {
    let row = |(what, one, other): &(String, u64, u64)| {
        let share = format!("{:.1} %", figures.percent(what));
        vec![what.clone(), one.to_string(), other.to_string(), share]
    };
    let head = ["", "before", "after", "remaining"].map(str::to_owned).to_vec();
    table::align(&std::iter::once(head).chain(figures.counts.iter().map(row)).collect::<Vec<_>>())
}

fn trial(plan: Plan, outcome: &SeedOutcome) -> Trial {
    let SeedOutcome { events, failed_at_ms, simulated_ms: ended_ms, .. } = *outcome;
    Trial { plan: capsule::of(plan, outcome).plan, events, failed_at_ms, ended_ms }
}

/// Runs candidate plans in parallel, each in its own process.
struct Trials<'a> {
    program: &'a Path,
    fingerprint: String,
    dir: PathBuf,
    width: usize,
    tries_max: u64,
    tried: u64,
    /// The hashes of plans that are known not to reproduce the failure, with their fingerprints.
    refuted: BTreeMap<String, String>,
    /// The outcome of the smallest failing run.
    best: SeedOutcome,
    /// The part of the time limit that is kept for verifying that run.
    reserve: Duration,
    /// The settle time limit of the original plan.
    settle_ms: u64,
    started: Instant,
    limit: Duration,
    bar: ProgressBar,
}

impl<'a> Trials<'a> {
    fn new(
        program: &'a Path,
        plan: &Plan,
        failed: &SeedOutcome,
        limits: &ShrinkLimits,
        started: Instant,
    ) -> Result<Self, RunnerError> {
        let (id, print) = (std::process::id(), failed.fingerprint());
        let dir = std::env::temp_dir().join(format!("hotfire-shrink-{id}-{print}"));
        std::fs::create_dir_all(&dir)
            .map_err(|source| RunnerError::File { path: dir.clone(), source })?;
        let template = "{bar:40} {pos}/{len} tries  {elapsed}  {msg}";
        let style = ProgressStyle::with_template(template).expect("the template is well formed");
        Ok(Self {
            program,
            fingerprint: print,
            dir,
            width: pool::width(limits.jobs),
            tries_max: limits.tries,
            tried: 0,
            refuted: BTreeMap::new(),
            best: failed.clone(),
            reserve: Duration::from_secs(limits.seconds) / RESERVE_DIVISOR,
            settle_ms: plan.phases.settle_ms,
            started,
            limit: Duration::from_secs(limits.seconds),
            bar: ProgressBar::new(limits.tries).with_style(style),
        })
    }

    /// Keeps twice the estimated time for the verification of `plan`, whose run took `run_time`.
    fn reserve_for(&mut self, plan: &Plan, run_time: Duration) {
        let full_settle = self.settle_ms / plan.phases.settle_ms.max(1);
        let runs = 1 + plan.strikes.len() as u32 + full_settle as u32;
        self.reserve = (run_time * runs * 2).min(self.limit / RESERVE_DIVISOR);
    }

    /// Returns the fingerprint of a plan, or `None` if it is unknown when the time limit expires.
    fn fingerprint_of(&self, plan: &Plan) -> Option<String> {
        let known = self.refuted.get(&key(plan)).cloned();
        known.or_else(|| Some(self.run(0, plan, Duration::ZERO)?.fingerprint()))
    }

    /// Runs a plan, or returns `None` as soon as only `reserve` remains of the time limit. `slot`
    /// gives the plan a file name that concurrent runs do not use.
    fn run(&self, slot: usize, plan: &Plan, reserve: Duration) -> Option<SeedOutcome> {
        let remaining = self.limit.checked_sub(self.started.elapsed() + reserve)?;
        let path = self.dir.join(format!("{slot}.toml"));
        let text = capsule::of(plan.clone(), &SeedOutcome::default()).text();
        if let Err(error) = write(&path, &text) {
            return Some(SeedOutcome::crashed(&plan.scenario, plan.seed, error.to_string()));
        }
        let limit = remaining.min(process::HUNG_AFTER);
        let outcome = process::run_within(limit, self.program, &Job::Capsule(path), &[], &[]);
        let was_interrupted = outcome.is_hung() && limit < process::HUNG_AFTER;
        (!was_interrupted).then_some(outcome)
    }

    /// Runs plans concurrently and returns their outcomes in the same order.
    fn run_all(&self, plans: &[(usize, Plan)]) -> Vec<Option<SeedOutcome>> {
        std::thread::scope(|scope| {
            let runs: Vec<_> = plans
                .iter()
                .enumerate()
                .map(|(slot, (_, plan))| scope.spawn(move || self.run(slot, plan, self.reserve)))
                .collect();
            runs.into_iter().map(|run| run.join().expect("a run only waits for a child")).collect()
        })
    }
}

impl Oracle for Trials<'_> {
    /// Returns the first failing candidate in order, so the result does not depend on the degree of
    /// parallelism.
    fn first(
        &mut self,
        candidates: &mut dyn Iterator<Item = (usize, Plan)>,
    ) -> Option<(usize, Trial)> {
        while !self.is_spent() {
            let refuted = &self.refuted;
            let fresh = |(_, plan): &(usize, Plan)| !refuted.contains_key(&key(plan));
            let wave: Vec<_> = candidates.filter(fresh).take(self.width).collect();
            if wave.is_empty() {
                return None;
            }
            self.tried += wave.len() as u64;
            self.bar.inc(wave.len() as u64);
            let wave_started = Instant::now();
            for ((at, plan), outcome) in wave.iter().zip(self.run_all(&wave)) {
                let Some(outcome) = outcome else { continue };
                if outcome.fingerprint() == self.fingerprint {
                    self.reserve_for(plan, wave_started.elapsed());
                    self.best = outcome.clone();
                    let nodes = plan.nodes().len();
                    let (faults, sends) = (plan.strikes.len(), plan.operations());
                    self.bar.set_message(format!(
                        "{} events, {nodes} nodes, {faults} faults, {sends} operations",
                        outcome.events
                    ));
                    return Some((*at, trial(plan.clone(), &outcome)));
                }
                self.refuted.insert(key(plan), outcome.fingerprint());
            }
        }
        None
    }

    fn is_spent(&self) -> bool {
        self.tried >= self.tries_max || self.started.elapsed() + self.reserve >= self.limit
    }
}

/// Returns a 128-bit hash that identifies a plan.
fn key(plan: &Plan) -> String {
    let text = capsule::of(plan.clone(), &SeedOutcome::default()).text();
    let lanes = [0xcbf2_9ce4_8422_2325u64, 0x9e37_79b9_7f4a_7c15];
    let mix = |lane: u64| {
        text.bytes().fold(lane, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3))
    };
    lanes.map(mix).map(|lane| format!("{lane:016x}")).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_runs_after_the_time_limit_and_no_fault_is_called_necessary() {
        let failed = SeedOutcome::crashed("kill", 3, "a panic".to_owned());
        let limits = ShrinkLimits { seconds: 0, ..ShrinkLimits::default() };
        let program = Path::new("/nonexistent");
        let minimized = minimize(program, &failed.job(), &failed, &limits, Instant::now()).unwrap();
        let unchecked = minimized.lines.iter().filter(|line| line.ends_with(UNCHECKED));
        assert_eq!(unchecked.count(), 1 + minimized.capsule.plan.strikes.len());
        assert!(!minimized.holds);
    }
}
