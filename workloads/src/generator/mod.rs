//! Generates a scenario from a seed (swarm testing).
//!
//! Each seed draws a topology, a subset of the cluster options, workloads and faults, and random
//! broker settings. The tables in `tables.rs` list the choices. The table in `exclusions.rs` lists
//! the combinations for which the manual gives no guarantee.

mod dense;
mod draw;
mod exclusions;
mod feature;
mod operations;
mod tables;

use runtime::Rng;

use self::draw::{generate_dense, generate_swarm};
use self::exclusions::EXCLUSIONS;
use crate::scenario::Scenario;

/// The name of the generated scenario in the default mix. It avoids the excluded combinations.
pub const GENERATED: &str = "generated";
/// The name of the generated scenario that also draws the excluded combinations.
pub const GENERATED_ALL: &str = "generated_all";

/// The name of the generated scenario with a dozen leader faults within the fault budget.
pub const DENSE: &str = "dense";
/// The name of the generated scenario in which an operator works on several broker names.
pub const OPERATIONS: &str = "operations";

/// Returns the scenario that `rng` draws for [`GENERATED`], [`GENERATED_ALL`], [`DENSE`] or
/// [`OPERATIONS`], or `None` for any other name. The first two differ only if the seed draws an
/// excluded combination.
pub fn generate(name: &str, rng: &Rng) -> Option<Scenario> {
    Some(match name {
        DENSE => generate_dense(name, (dense::TOPOLOGIES, dense::OPTIONS), dense::WORKLOADS, rng),
        OPERATIONS => operations::generate(name, rng),
        GENERATED => generate_swarm(name, EXCLUSIONS, rng),
        GENERATED_ALL => generate_swarm(name, &[], rng),
        _ => return None,
    })
}
