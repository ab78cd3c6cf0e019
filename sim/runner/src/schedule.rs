//! Assigns a scenario to each seed, as a pure function of the options.

use crate::cli::{RunOptions, RunSelector};
use crate::entry;
use crate::error::RunnerError;
use crate::job::Job;
use crate::mutant_builder::workspace_root;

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
/// Returns an error if a scenario is unknown or an entry in `seeds/` is malformed.
pub(crate) fn jobs(options: &RunOptions) -> Result<Vec<Job>, RunnerError> {
    let chosen = scenarios(&options.scenario)?;
    let (k, n) = options.shard.unwrap_or((1, 1));
    let from = options.range.first();
    let seeds = from..from.saturating_add(options.seeds);
    let in_shard = seeds.filter(|seed| seed % n == k - 1);
    let mut jobs = Vec::new();
    if options.scenario.is_empty() {
        let entries = entry::all(&workspace_root().join("seeds"))?;
        // The entries are sharded as well, because a merged report would otherwise count them n
        // times.
        let mine = (0..).zip(entries).filter(|(at, _)| at % n == k - 1);
        jobs.extend(mine.map(|(_, (path, _))| Job::Capsule(path)));
    }
    jobs.extend(in_shard.map(|seed| Job::seed(&pick(&chosen, seed), seed)));
    Ok(jobs)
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
    let all: Vec<(String, u64)> = crate::job::scenarios()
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
    // A golden-ratio sequence spreads consecutive seeds evenly, so even a short run matches the
    // weights.
    let mut place =
        ((u128::from(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)) * u128::from(total)) >> 64) as u64;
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
    fn half_of_the_default_mix_is_generated_and_half_is_replicated() {
        let (mut generated, mut replicated) = (0, 0);
        for job in mix(1, 2_000).expect("the default mix exists") {
            let plan = entry::plan_of(&job).expect("the scenario exists");
            generated +=
                u32::from(["generated", "dense", "operations"].contains(&plan.scenario.as_str()));
            replicated += u32::from(plan.brokers.iter().any(|at| !at.replication.is_alone()));
        }
        assert!(generated >= 1_000, "{generated} of 2000 are generated");
        assert!(replicated >= 1_000, "{replicated} of 2000 are replicated");
    }
}
