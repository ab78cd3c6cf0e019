//! Finds a seed that kills each mutant, by group testing.
//!
//! Each seed runs once with all surviving mutants active, and only a failure is bisected. A kill is
//! always a run that fails with that mutant alone and passes with none. The results do not depend
//! on the number of workers. Mutants are identified by their index.

use std::collections::{BTreeMap, BTreeSet};

use runtime::sync::Mutex;

use crate::search;

/// The number of seeds that each mutant runs alone, so that no group contains a mutant that fails
/// almost every seed.
const ALONE_SEEDS: u64 = 3;
/// The number of plan variants that each mutant of a failing combination runs alone.
const VARIANTS: u64 = 6;

/// A mutant to kill.
pub(crate) struct Target<'a> {
    /// A run that is likely to kill the mutant, and precedes the search.
    pub(crate) first: Option<Run<'a>>,
    /// The scenario to search first.
    pub(crate) hint: Option<&'a str>,
    /// The number of seeds of that scenario to search.
    pub(crate) hint_seeds: u64,
    /// The last seed to try.
    pub(crate) budget: u64,
    /// Whether the mutant also runs alone if it survives in a group.
    pub(crate) is_required: bool,
    /// The mutated functions, or `None` if the mutant must always run alone.
    pub(crate) functions: Option<&'a [String]>,
}

/// A run that the search requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Run<'a> {
    /// A seed of a hinted scenario.
    Hint(&'a str, u64),
    /// A seed of the default mix.
    Mix(u64),
    /// The plan of a seed of the default mix, with its seed increased by `step`.
    Variant { seed: u64, step: u64 },
}

/// A result of the search.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Finding<'a> {
    /// The run violates the invariant with this mutant alone, and passes without it.
    Killed { mutant: usize, run: Run<'a>, invariant: String },
    /// No seed within its budget killed the mutant.
    Survived(usize),
    /// The seed fails with all of these mutants, but with none of them alone.
    Combination { mutants: Vec<usize>, seed: u64 },
}

/// Executes a run with the given mutants active, and returns the first violated invariant.
type Execute<'a> = &'a (dyn Fn(&[usize], Run<'a>) -> Option<String> + Sync);
type Results<'a> = BTreeMap<(Vec<usize>, Run<'a>), Option<String>>;

/// Executes runs and caches their results.
struct Executor<'a> {
    execute: Execute<'a>,
    results: Mutex<Results<'a>>,
}

impl<'a> Executor<'a> {
    fn violation(&self, active: &[usize], run: Run<'a>) -> Option<String> {
        let results = || self.results.lock();
        let key = (active.to_vec(), run);
        if let Some(known) = results().get(&key) {
            return known.clone();
        }
        let violation = (self.execute)(active, run);
        results().insert(key, violation.clone());
        violation
    }

    /// Returns the violation of a run with `active`, if the run passes without mutants.
    fn detect(&self, active: &[usize], run: Run<'a>) -> Option<String> {
        self.violation(active, run).filter(|_| self.violation(&[], run).is_none())
    }
}

struct Search<'a, 'r> {
    targets: &'a [Target<'a>],
    executor: Executor<'a>,
    width: usize,
    report: &'r mut dyn FnMut(Finding<'a>),
    alive: BTreeSet<usize>,
    /// The mutants that are excluded from groups and run their whole budget alone.
    isolated: BTreeSet<usize>,
    /// The sets of mutants that no group may contain completely.
    conflicts: Vec<Vec<usize>>,
}

/// Searches with `width` workers, and reports every target as killed or survived.
pub(crate) fn search<'a>(
    targets: &'a [Target<'a>],
    width: usize,
    execute: Execute<'a>,
    report: &mut dyn FnMut(Finding<'a>),
) {
    let mut search = Search {
        targets,
        executor: Executor { execute, results: Mutex::default() },
        width,
        report,
        alive: (0..targets.len()).collect(),
        isolated: (0..targets.len()).filter(|at| targets[*at].functions.is_none()).collect(),
        conflicts: pairs_in_one_function(targets),
    };
    search.run_alone(&Vec::from_iter(0..targets.len()), |target| {
        let seeds = |count: u64| 1..=count.min(target.budget);
        let hinted =
            seeds(target.hint_seeds).filter_map(|seed| Some(Run::Hint(target.hint?, seed)));
        target.first.into_iter().chain(hinted).chain(seeds(ALONE_SEEDS).map(Run::Mix)).collect()
    });
    search.run_groups();
    let mut remaining = Vec::from_iter(search.alive.iter().copied());
    remaining.retain(|at| targets[*at].is_required || search.isolated.contains(at));
    search.run_alone(&remaining, |target| (1..=target.budget).map(Run::Mix).collect());
    search.alive.into_iter().map(Finding::Survived).for_each(search.report);
}

/// Returns the pairs of mutants that change the same function. A process can run only one mutated
/// body of each function.
fn pairs_in_one_function(targets: &[Target<'_>]) -> Vec<Vec<usize>> {
    let functions = |at: usize| targets[at].functions.unwrap_or_default();
    let pairs = (0..targets.len()).flat_map(|second| (0..second).map(move |first| [first, second]));
    pairs
        .filter(|[first, second]| {
            functions(*first).iter().any(|it| functions(*second).contains(it))
        })
        .map(Vec::from)
        .collect()
}

impl<'a> Search<'a, '_> {
    /// Runs each of `mutants` alone until one of its `runs` kills it.
    fn run_alone(&mut self, mutants: &[usize], runs: impl Fn(&Target<'a>) -> Vec<Run<'a>>) {
        let runs: Vec<_> = mutants.iter().map(|at| runs(&self.targets[*at])).collect();
        let work =
            |at: usize, run: &Run<'a>| Some((*run, self.executor.detect(&[mutants[at]], *run)?));
        search::search_all(&runs, self.width, work, |at, found| {
            if let Some(((run, invariant), _)) = found {
                self.alive.remove(&mutants[at]);
                (self.report)(Finding::Killed { mutant: mutants[at], run, invariant });
            }
        });
    }

    /// Runs the default mix in groups. It regroups after a failure and at the end of a budget.
    fn run_groups(&mut self) {
        let mut next = ALONE_SEEDS + 1;
        loop {
            let groups = self.groups(next);
            let budgets = groups.iter().flatten().map(|at| self.targets[*at].budget);
            let Some(last) = budgets.min() else { return };
            let runs = (next..=last).flat_map(|seed| groups.iter().map(move |group| (seed, group)));
            let failed = search::first(runs.collect(), self.width, |(seed, group)| {
                self.executor.detect(group, Run::Mix(*seed)).map(|_| *seed)
            });
            if let Some(seed) = failed {
                groups.into_iter().for_each(|group| self.attribute(group, seed));
            }
            next = failed.unwrap_or(last) + 1;
        }
    }

    /// Partitions the mutants that must run `seed` into few groups without a conflict.
    fn groups(&self, seed: u64) -> Vec<Vec<usize>> {
        let mut groups: Vec<Vec<usize>> = Vec::new();
        let candidates = self.alive.difference(&self.isolated);
        for mutant in candidates.filter(|at| seed <= self.targets[**at].budget) {
            let fits = |group: &&mut Vec<usize>| {
                let is_active = |at: &usize| at == mutant || group.contains(at);
                !self.conflicts.iter().any(|conflict| conflict.iter().all(is_active))
            };
            match groups.iter_mut().find(fits) {
                Some(group) => group.push(*mutant),
                None => groups.push(vec![*mutant]),
            }
        }
        groups
    }

    /// Removes the mutants that make `seed` fail from `group`, until the rest passes.
    fn attribute(&mut self, mut group: Vec<usize>, seed: u64) {
        let run = Run::Mix(seed);
        while !group.is_empty() && self.executor.detect(&group, run).is_some() {
            let suspects = self.minimize(group.clone(), run);
            self.run_alone(&suspects, |_| vec![run]);
            group.retain(|at| !suspects.contains(at));
            if suspects.iter().all(|at| self.alive.contains(at)) {
                self.separate(suspects, seed);
            }
        }
    }

    /// Returns a minimal subset of `failing` with which `run` fails. This is delta debugging, which
    /// is a bisection if a single mutant causes the failure.
    fn minimize(&self, mut failing: Vec<usize>, run: Run<'a>) -> Vec<usize> {
        let (executor, mut chunk_len) = (&self.executor, failing.len());
        while failing.len() > 1 {
            chunk_len = chunk_len.min(failing.len().div_ceil(2));
            let without = |chunk: &[usize]| -> Vec<usize> {
                failing.iter().copied().filter(|at| !chunk.contains(at)).collect()
            };
            let subsets = failing.chunks(chunk_len).map(without).collect();
            let fails = |subset: &Vec<usize>| executor.detect(subset, run).map(|_| subset.clone());
            match search::first(subsets, self.width, fails) {
                Some(smaller) => failing = smaller,
                None if chunk_len == 1 => break,
                None => chunk_len = chunk_len.div_ceil(2),
            }
        }
        failing
    }

    /// Prevents a failing combination from running together again.
    ///
    /// Often one mutant causes the failure, and the others only change the timing. That mutant is
    /// likely to fail alone in a variant of the plan. It is then isolated, because the changed
    /// timing can also hide the seeds that kill it.
    fn separate(&mut self, mutants: Vec<usize>, seed: u64) {
        let runs = (1..=VARIANTS).flat_map(|step| mutants.iter().map(move |at| (*at, step)));
        let cause = search::first(runs.collect(), self.width, |&(mutant, step)| {
            self.executor.detect(&[mutant], Run::Variant { seed, step }).map(|_| mutant)
        });
        self.isolated.extend(cause);
        self.conflicts.push(mutants.clone());
        (self.report)(Finding::Combination { mutants, seed });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    fn targets<'a>(count: usize) -> Vec<Target<'a>> {
        let target = |_| Target {
            first: None,
            hint: None,
            hint_seeds: 150,
            budget: 500,
            is_required: false,
            functions: Some(&[]),
        };
        (0..count).map(target).collect()
    }

    /// Returns the kills, and the number of runs that one worker needs.
    fn kills(targets: &[Target<'_>], fails: fn(&[usize], Run<'_>) -> bool) -> (String, u64) {
        let [serial, parallel] = [1, 4].map(|width| {
            let (runs, mut kills, mut survivors) = (AtomicU64::new(0), Vec::new(), 0);
            let execute = |active: &[usize], run: Run<'_>| {
                runs.fetch_add(1, Ordering::Relaxed);
                fails(active, run).then(String::new)
            };
            search(targets, width, &execute, &mut |finding| match finding {
                Finding::Killed { mutant, run, .. } => {
                    assert!(fails(&[mutant], run) && !fails(&[], run));
                    kills.push(format!("{mutant}:{run:?}"));
                }
                Finding::Survived(_) => survivors += 1,
                Finding::Combination { .. } => {}
            });
            assert_eq!(kills.len() + survivors, targets.len());
            kills.sort();
            (kills.join(" "), runs.into_inner())
        });
        assert_eq!(serial.0, parallel.0);
        serial
    }

    #[test]
    fn survivors_share_one_pass_and_a_failing_baseline_kills_nothing() {
        let (kills, runs) = kills(&targets(20), |active, run| match run {
            Run::Mix(2 | 50) => true,
            Run::Mix(90) => active.contains(&3) || active.contains(&9),
            Run::Mix(500) => active.contains(&5),
            _ => active.contains(&0),
        });
        assert_eq!(kills, "0:Mix(1) 3:Mix(90) 5:Mix(500) 9:Mix(90)");
        assert!(runs < 600, "{runs} runs");
    }

    #[test]
    fn mutants_of_one_function_never_run_together() {
        let function = ["f".to_owned()];
        let mut targets = targets(4);
        (targets[0].functions, targets[1].functions) = (Some(&function[..]), Some(&function[..]));
        targets[2].functions = None;
        let (kills, _) = kills(&targets, |active, run| {
            assert!(!active.starts_with(&[0, 1]) && (active == [2] || !active.contains(&2)));
            run == Run::Mix(40) && (active.contains(&1) || active == [2])
        });
        assert_eq!(kills, "1:Mix(40) 2:Mix(40)");
    }

    #[test]
    fn a_combination_is_bisected_once_and_kills_nothing() {
        let (kills, runs) =
            kills(&targets(20), |active, _| active.contains(&2) && active.contains(&17));
        assert_eq!(kills, "");
        assert!(runs < 1_120, "{runs} runs");
    }

    #[test]
    fn a_kill_that_changed_timing_hides_is_recovered() {
        let (kills, _) = kills(&targets(8), |active, run| {
            let seed = if active.contains(&6) { 300 } else { 70 };
            active.contains(&1)
                && [Run::Mix(seed), Run::Variant { seed: 300, step: 2 }].contains(&run)
        });
        assert_eq!(kills, "1:Mix(70)");
    }

    #[test]
    fn hints_budgets_and_required_mutants_are_respected() {
        let mut targets = targets(4);
        (targets[0].hint, targets[1].budget, targets[2].is_required) = (Some("pop"), 9, true);
        let (kills, _) = kills(&targets, |active, run| match run {
            Run::Hint(_, 5) => active == [0],
            Run::Mix(10) => active.contains(&1) || active == [2],
            _ => false,
        });
        assert_eq!(kills, "0:Hint(\"pop\", 5) 2:Mix(10)");
    }
}
