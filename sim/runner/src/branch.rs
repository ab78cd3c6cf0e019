//! `cargo sim branch`: replays seeds up to rarely reached probes, and continues from there with new
//! random streams and a new fault.
//!
//! A branch is its seed's plan with one more `at_probe` fault, so it is an ordinary reproducer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use sim_capsule::{Flush, Plan, Strike};
use workloads::scenario::NemesisKind;

use crate::cli::{BranchOptions, ShrinkLimits};
use crate::error::RunnerError;
use crate::failure::{self, ReportOptions};
use crate::host::{progress, this_program, write};
use crate::job::Job;
use crate::outcome::SeedOutcome;
use crate::{capsule, entry, pool, process, schedule};

/// The values of [`Strike::place`] that select the effect of an `at_probe` fault.
const KILL: u64 = 0;
const POWER_FAIL: u64 = 1;
const PAUSE: u64 = 2;

/// Runs the seeds and their branches, and returns true if all passed.
///
/// # Errors
/// Returns an error if a scenario is unknown or a file cannot be written.
pub(crate) fn run(options: &BranchOptions) -> Result<bool, RunnerError> {
    let (program, width) = (this_program()?, pool::width(options.jobs));
    let (scenarios, first) = (schedule::scenarios(&options.scenario)?, options.range.first());
    let jobs: Vec<Job> = (first..first.saturating_add(options.seeds))
        .map(|seed| Job::seed(&schedule::pick(&scenarios, seed), seed))
        .collect();
    let (parents, mut failures): (Vec<_>, Vec<_>) =
        run_all(&program, &jobs, width).into_iter().partition(SeedOutcome::passed);
    let mut passed = parents.len();
    println!("seeds  branches  failed  probe");
    for (probe, parents) in rarest_first(&parents).into_iter().take(options.probes) {
        let jobs = write_branches(probe, &parents, options)?;
        let failed_before = failures.len();
        for outcome in run_all(&program, &jobs, width) {
            if !outcome.passed() {
                failures.push(outcome);
            } else if parents.iter().any(|parent| parent.hash == outcome.hash) {
                eprintln!("{}: the branch did not reach its probe", outcome.job());
            } else if let Some(path) = outcome.file {
                passed += 1;
                std::fs::remove_file(&path).map_err(|source| RunnerError::File { path, source })?;
            }
        }
        let failed = failures.len() - failed_before;
        println!("{:>5}  {:>8}  {failed:>6}  {probe}", parents.len(), jobs.len());
    }
    let failed = failures.len();
    // Branches of one seed that fail in the same way would overwrite each other's report.
    let mut dirs = BTreeSet::new();
    failures.retain(|outcome| dirs.insert(failure::dir(&options.reports, outcome)));
    let (seconds, jobs) = (options.shrink_seconds, options.jobs);
    let limits = ShrinkLimits { seconds, jobs, ..ShrinkLimits::default() };
    let reporting = ReportOptions { reports: &options.reports, program: &program, limits };
    failure::report_all(&failures, &reporting)?;
    println!("{passed} passed, {failed} failed");
    Ok(failed == 0)
}

/// Runs `jobs` and returns their outcomes, sorted by seed and file.
fn run_all(program: &Path, jobs: &[Job], width: usize) -> Vec<SeedOutcome> {
    let (bar, mut outcomes) = (progress(jobs.len() as u64), Vec::new());
    let work = |job: &Job| process::run(program, job, None, &[]);
    pool::work_all(jobs, width, work, |outcome| {
        bar.inc(1);
        outcomes.push(outcome);
        true
    });
    bar.finish_and_clear();
    outcomes.sort_by(|a, b| (a.seed, &a.file).cmp(&(b.seed, &b.file)));
    outcomes
}

/// Returns each probe with the seeds that can branch there, sorted by the number of seeds.
fn rarest_first(outcomes: &[SeedOutcome]) -> Vec<(&str, Vec<&SeedOutcome>)> {
    let mut by_probe: BTreeMap<&str, Vec<&SeedOutcome>> = BTreeMap::new();
    for outcome in outcomes {
        for probe in outcome.branch_points.keys() {
            by_probe.entry(probe).or_default().push(outcome);
        }
    }
    let mut probes = Vec::from_iter(by_probe);
    probes.sort_by_key(|(_, seeds)| seeds.len());
    probes
}

/// Writes the reproducers of the branches at `probe`, using each of `parents` in turn.
fn write_branches(
    probe: &str,
    parents: &[&SeedOutcome],
    options: &BranchOptions,
) -> Result<Vec<Job>, RunnerError> {
    let dir = options.reports.join("branches");
    std::fs::create_dir_all(&dir)
        .map_err(|source| RunnerError::File { path: dir.clone(), source })?;
    let mut jobs = Vec::new();
    for (number, parent) in (0..options.branches).zip(parents.iter().cycle()) {
        let plan = entry::plan_of(&parent.job())?;
        let plan = branch_plan(plan, probe, parent.branch_points[probe], number);
        let path =
            dir.join(format!("{}-{}-{}.toml", plan.scenario, plan.seed, plan.strikes[0].branch));
        write(&path, &capsule::of(plan, &SeedOutcome::default()).text())?;
        jobs.push(Job::Capsule(path));
    }
    Ok(jobs)
}

/// Returns branch `number` of `plan`, whose brokers reach `probe` `hits` times in the fault phase.
fn branch_plan(mut plan: Plan, probe: &str, hits: u64, number: u64) -> Plan {
    let rng = sim::root(plan.seed).stream(&format!("branch/{probe}/{number}"));
    // Some workloads have no guarantee if a broker with asynchronous flush loses power.
    let tolerates_power_loss = plan.brokers.iter().all(|broker| broker.flush == Flush::Sync)
        || plan
            .strikes
            .iter()
            .any(|it| matches!(it.kind, NemesisKind::PowerFail | NemesisKind::AtProbe));
    let effects: &[u64] =
        if tolerates_power_loss { &[POWER_FAIL, KILL, PAUSE] } else { &[KILL, PAUSE] };
    let (node, lasts) =
        (plan.brokers[0].node.clone(), Duration::from_millis(500 + rng.below(15_000)));
    let mut fault = Strike::new(Duration::ZERO, NemesisKind::AtProbe, node, lasts);
    fault.probe = probe.to_owned();
    fault.count = 1 + rng.below(hits);
    fault.place = effects[number as usize % effects.len()];
    fault.branch = 1 + rng.below(1 << 32);
    fault.heals = rng.chance(0.5);
    plan.strikes.insert(0, fault);
    plan
}

#[cfg(test)]
mod tests {
    use sim_capsule::Capsule;

    use super::*;
    use crate::seed::run_traced;

    #[test]
    fn probes_are_ranked_by_seeds_and_not_by_hits() {
        let outcome = |points: &[(&str, u64)]| SeedOutcome {
            branch_points: points.iter().map(|(name, hits)| ((*name).to_owned(), *hits)).collect(),
            ..SeedOutcome::default()
        };
        let outcomes = [outcome(&[("common", 1), ("rare", 90)]), outcome(&[("common", 1)])];
        let probes: Vec<&str> = rarest_first(&outcomes).iter().map(|(name, _)| *name).collect();
        assert_eq!(probes, ["rare", "common"]);
    }

    #[test]
    fn a_branch_has_the_history_of_its_seed_only_before_the_probe() {
        let plan = crate::job::draw("kill", 3).unwrap();
        let (parent, parent_trace) = run_traced(plan.clone());
        let (probe, hits) = parent.branch_points.first_key_value().expect("a probe is reached");
        let plan = branch_plan(plan, probe, *hits, 0);
        let (branch, trace) = run_traced(plan.clone());
        let point = trace.iter().position(|line| line.contains(" branch ")).expect("it branches");
        assert!(point > 100 && trace[..point] == parent_trace[..point]);
        assert_ne!(branch.hash, parent.hash);

        let mut saved = Capsule::parse(&capsule::of(plan, &branch).text()).unwrap().plan;
        assert_eq!(run_traced(saved.clone()).0.hash, branch.hash);

        // The same fault with other random streams gives a third history.
        saved.strikes[0].branch += 1;
        let (sibling, sibling_trace) = run_traced(saved);
        assert!(sibling_trace[..point] == trace[..point]);
        assert_ne!(sibling.hash, branch.hash);
    }
}
