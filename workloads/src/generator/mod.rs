//! Generates a scenario from a seed (swarm testing).
//!
//! Each seed draws its features independently, with the probabilities in `tables.rs`. A preset forces
//! some features. `exclusions.rs` lists the combinations that never occur, each with its reason.

mod clients;
mod draw;
mod exclusions;
mod faults;
mod files;
mod named;
mod pairs;
mod presets;
mod selection;
mod servers;
mod tables;

use runtime::Rng;

pub use self::named::{Named, named};
pub use self::pairs::{PAIR_SEEDS, permitted_pairs, position};
pub use self::presets::{PRESETS, Preset};
pub use self::selection::conflict;
pub use self::tables::{ACTIONS, features, unpaired_features};
pub use crate::feature::Feature;
use crate::scenario::{self, Scenario};

/// Returns the scenario of `seed` for the name of a preset, a named scenario or a scenario file, or
/// `None` for any other name. `rng` is the seed's random stream for scenarios.
pub fn generate(name: &str, seed: u64, rng: &Rng) -> Option<Scenario> {
    if let Some(preset) = PRESETS.iter().find(|preset| preset.name == name) {
        return Some(draw::scenario(preset, seed, rng));
    }
    match named().find(|row| row.name == name) {
        Some(row) => Some(row.scenario(rng)),
        None => Some(files::with_features(scenario::named(name)?, rng)),
    }
}
