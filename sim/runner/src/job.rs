//! Identifies a run to execute, and lists the available scenarios.

use std::path::PathBuf;

use sim_capsule::{Plan, draw};
use workloads::generator::{self, Feature, PRESETS};
use workloads::scenario;

use crate::error::RunnerError;

/// A run to execute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Job {
    /// A run generated from a scenario and a seed.
    Seed {
        /// The scenario's name.
        scenario: String,
        /// The seed.
        seed: u64,
    },
    /// A run read from a reproducer file or a regression entry.
    Capsule(PathBuf),
}

impl Job {
    /// Creates a job from a scenario and a seed.
    pub(crate) fn seed(scenario: &str, seed: u64) -> Self {
        Job::Seed { scenario: scenario.to_owned(), seed }
    }

    /// Returns the arguments that select this run in `cargo sim replay`.
    pub(crate) fn arguments(&self) -> Vec<String> {
        match self {
            Job::Seed { scenario, seed } => {
                ["--scenario", scenario, "--seed", &seed.to_string()].map(str::to_owned).to_vec()
            }
            Job::Capsule(path) => vec![path.display().to_string()],
        }
    }
}

impl std::fmt::Display for Job {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Job::Seed { scenario, seed } => write!(to, "seed {seed} of `{scenario}`"),
            Job::Capsule(path) => write!(to, "{}", path.display()),
        }
    }
}

/// A scenario name that the runner accepts.
pub(crate) struct ScenarioEntry {
    /// The value for `--scenario`.
    pub(crate) name: String,
    /// A one-line description.
    pub(crate) title: String,
    /// The scenario's share of the default mix.
    pub(crate) weight: u32,
}

/// Returns the named scenarios, the scenario files and the presets of the generator. The presets keep
/// their shares of the default mix, however many scenarios are added.
pub(crate) fn scenarios() -> Vec<ScenarioEntry> {
    let rows = generator::named().map(|row| ScenarioEntry {
        name: row.name.to_owned(),
        title: row.title.to_owned(),
        weight: row.weight,
    });
    let files = scenario::all().into_iter().map(|file| ScenarioEntry {
        name: file.name,
        title: file.title,
        weight: file.weight,
    });
    let named = Vec::from_iter(rows.chain(files));
    let named_weight: u32 = named.iter().map(|scenario| scenario.weight).sum();
    let named_percent = 100 - PRESETS.iter().map(|preset| preset.percent).sum::<u32>();
    let presets = PRESETS.iter().map(|preset| ScenarioEntry {
        name: preset.name.to_owned(),
        title: preset.title.to_owned(),
        weight: (preset.percent * named_weight).div_ceil(named_percent),
    });
    named.into_iter().chain(presets).collect()
}

/// Returns the features of a seed without drawing its plan. An unknown scenario has none.
pub(crate) fn features(name: &str, seed: u64) -> Vec<Feature> {
    let rng = sim::root(seed).stream("plan").stream("scenario");
    generator::generate(name, seed, &rng).map(|scenario| scenario.features).unwrap_or_default()
}

/// Generates the plan for a scenario name and a seed.
///
/// # Errors
/// Returns an error if the scenario is unknown.
pub(crate) fn draw(name: &str, seed: u64) -> Result<Plan, RunnerError> {
    let rng = sim::root(seed).stream("plan");
    match generator::generate(name, seed, &rng.stream("scenario")) {
        Some(scenario) => Ok(draw::plan(&scenario, seed, &rng)),
        None => {
            let all = scenarios();
            let known: Vec<&str> = all.iter().map(|scenario| scenario.name.as_str()).collect();
            let known = known.join(", ");
            Err(RunnerError::UnknownScenario { name: name.to_owned(), known })
        }
    }
}
