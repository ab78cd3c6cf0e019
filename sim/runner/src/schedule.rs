//! Assigns a scenario to each seed, as a pure function of the options.

use workloads::generator::{self, Feature};

use crate::cli::{RunOptions, RunSelector};
use crate::entry;
use crate::error::RunnerError;
use crate::job::{self, Job};
use crate::mutant_builder::workspace_root;

/// The number of consecutive seeds without the requested features at which a search fails.
const SEARCH_SEEDS_MAX: u64 = 100_000;

impl RunOptions {
    /// Returns true if neither scenarios nor features restrict the seeds.
    pub(crate) fn is_default_mix(&self) -> bool {
        self.scenario.is_empty() && self.with.is_empty()
    }
}

impl RunSelector {
    /// Returns the selected run. A seed without a scenario has its scenario of the default mix.
    pub(crate) fn job(&self) -> Job {
        match (&self.file, &self.scenario, self.seed) {
            (Some(path), ..) => Job::Capsule(path.clone()),
            (None, Some(scenario), Some(seed)) => Job::seed(scenario, seed),
            (None, None, Some(seed)) => {
                let mix = scenarios(&[]).expect("the default mix has only known scenarios");
                Job::seed(&pick(&mix, seed), seed)
            }
            (None, _, None) => unreachable!("clap requires a seed without a file"),
        }
    }
}

/// Returns the jobs of a run. Each seed's scenario depends only on the seed and the scenario
/// weights, not on the range of seeds. A run of all scenarios starts with the regression entries.
///
/// # Errors
/// Returns an error if a scenario is unknown, no seed has the features, or an entry in `seeds/` is
/// malformed.
pub(crate) fn jobs(options: &RunOptions) -> Result<Vec<Job>, RunnerError> {
    let chosen = scenarios(&options.scenario)?;
    let (k, n) = options.shard.unwrap_or((1, 1));
    let from = options.range.first();
    let seeds = seeds_with(&options.with, &chosen, from, options.seeds)?;
    let in_shard = seeds.into_iter().filter(|seed| seed % n == k - 1);
    let mut jobs = Vec::new();
    if options.is_default_mix() {
        let entries = entry::all(&workspace_root().join("seeds"))?;
        // The entries are sharded as well, because a merged report would otherwise count them n
        // times.
        let mine = (0..).zip(entries).filter(|(at, _)| at % n == k - 1);
        jobs.extend(mine.map(|(_, (path, _))| Job::Capsule(path)));
    }
    jobs.extend(in_shard.map(|seed| Job::seed(&pick(&chosen, seed), seed)));
    Ok(jobs)
}

/// Returns the first `count` seeds from `from` on that have all of `features`.
fn seeds_with(
    features: &[Feature],
    scenarios: &[(String, u64)],
    from: u64,
    count: u64,
) -> Result<Vec<u64>, RunnerError> {
    if features.is_empty() {
        return Ok((from..from.saturating_add(count)).collect());
    }
    if let Some(reason) = generator::conflict(features) {
        return Err(RunnerError::NoSeeds(reason));
    }
    let has_all = |seed: &u64| {
        let drawn = job::features(&pick(scenarios, *seed), *seed);
        features.iter().all(|feature| drawn.contains(feature))
    };
    let mut seeds: Vec<u64> = Vec::new();
    for _ in 0..count {
        let next = seeds.last().map_or(from, |last| last + 1);
        let found = (next..next.saturating_add(SEARCH_SEEDS_MAX)).find(has_all);
        let reason = "the selected scenarios rarely or never draw them together; omit a feature";
        seeds.push(found.ok_or(RunnerError::NoSeeds(reason))?);
    }
    Ok(seeds)
}

/// Returns `count` jobs from the default scenario mix, which the CI gate uses.
///
/// # Errors
/// Returns the errors of [`scenarios`].
pub(crate) fn mix(from: u64, count: u64) -> Result<Vec<Job>, RunnerError> {
    let chosen = scenarios(&[])?;
    Ok((from..from.saturating_add(count))
        .map(|seed| Job::seed(&pick(&chosen, seed), seed))
        .collect())
}

/// Returns the names and weights of the requested scenarios, or of the default mix if `names` is
/// empty.
///
/// # Errors
/// Returns an error if a scenario is unknown.
pub(crate) fn scenarios(names: &[String]) -> Result<Vec<(String, u64)>, RunnerError> {
    let all: Vec<(String, u64)> = job::scenarios()
        .iter()
        .map(|scenario| (scenario.name.clone(), u64::from(scenario.weight)))
        .collect();
    if names.is_empty() {
        // A scenario with weight 0 runs only when it is requested by name.
        return Ok(all.into_iter().filter(|(_, weight)| *weight > 0).collect());
    }
    let find = |name: &String| {
        all.iter().find(|(known, _)| known == name).cloned().ok_or_else(|| {
            let known: Vec<&str> = all.iter().map(|(name, _)| name.as_str()).collect();
            RunnerError::UnknownScenario { name: name.clone(), known: known.join(", ") }
        })
    };
    names.iter().map(find).collect()
}

/// Returns the scenario of `seed`, given the names and weights of the scenarios.
pub(crate) fn pick(scenarios: &[(String, u64)], seed: u64) -> String {
    let total: u64 = scenarios.iter().map(|(_, weight)| weight.max(&1)).sum();
    let mut place = generator::position(seed, total);
    for (name, weight) in scenarios {
        let weight = *weight.max(&1);
        if place < weight {
            return name.clone();
        }
        place -= weight;
    }
    unreachable!("the position is less than the sum of the weights")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_without_a_scenario_selects_its_run_of_the_default_mix() {
        for (seed, job) in (1..).zip(mix(1, 10).unwrap()) {
            assert_eq!(RunSelector { scenario: None, seed: Some(seed), file: None }.job(), job);
        }
    }

    #[test]
    fn scenarios_are_picked_in_proportion_to_their_weights() {
        let scenarios = [("calm".to_owned(), 1), ("kill".to_owned(), 3)];
        let calm = (0..4000).filter(|seed| pick(&scenarios, *seed) == "calm").count();
        assert!((900..1100).contains(&calm), "{calm} of 4000");
    }

    #[test]
    fn any_two_thousand_seeds_have_every_permitted_pair_and_the_intended_shares() {
        for from in [1, 987_654_321] {
            let mut pairs = crate::pairs::Pairs::default();
            let mut reference = 0;
            let mut replicated = 0;
            for job in mix(from, generator::PAIR_SEEDS).expect("the default mix exists") {
                let plan = entry::plan_of(&job).expect("the scenario exists");
                assert_eq!(plan.has(Feature::Gateway), !plan.gateways.is_empty(), "{job}");
                assert_eq!(plan.has(Feature::Bucket), plan.tier.is_some(), "{job}");
                pairs.add(&plan.features);
                reference += u32::from(plan.scenario == "reference");
                replicated += u32::from(plan.brokers.iter().any(|at| !at.replication.is_alone()));
            }
            assert_eq!(pairs.missing(), Vec::<String>::new(), "raise the share of `pairs`");
            assert!((190..=210).contains(&reference), "{reference} of 2000");
            assert!(replicated >= 1_000, "{replicated} of 2000 are replicated");
        }
    }

    #[test]
    fn seeds_are_selected_by_their_features() {
        let all = scenarios(&[]).expect("the default mix exists");
        let seeds =
            seeds_with(&[Feature::Bucket, Feature::Acl], &all, 100, 3).expect("seeds exist");
        let has_both = |seed: &u64| {
            let plan = job::draw(&pick(&all, *seed), *seed).expect("the scenario exists");
            plan.tier.is_some() && plan.brokers[0].accounts
        };
        assert_eq!(seeds, Vec::from_iter((100..1_000).filter(has_both).take(3)));
        let excluded = seeds_with(&[Feature::Pool, Feature::SyncFlush], &all, 1, 1);
        assert!(excluded.is_err_and(|error| error.to_string().contains("only to ASYNC_FLUSH")));
    }
}
