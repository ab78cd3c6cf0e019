//! Generates a scenario from a seed (swarm testing).
//!
//! Each seed draws a topology, a subset of the cluster options, workloads and faults, and random
//! broker settings. The tables in `tables.rs` list the choices. The table in `exclusions.rs` lists
//! the combinations for which the manual gives no guarantee.

mod dense;
mod draw;
mod exclusions;
mod feature;
mod mistakes;
mod operations;
mod storage;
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
/// The name of the generated scenario like [`DENSE`] in which topics have their own retention.
pub const EXPIRY: &str = "expiry";
/// The name of the generated scenario like [`EXPIRY`] in which the brokers have a bucket.
pub const TIER: &str = "tier";
/// The name of the generated scenario in which an operator makes and corrects mistakes.
pub const MISTAKES: &str = "mistakes";

/// Returns the scenario that `rng` draws for one of the names above, or `None` for any other name.
/// [`GENERATED`] and [`GENERATED_ALL`] differ only if the seed draws an excluded combination.
pub fn generate(name: &str, rng: &Rng) -> Option<Scenario> {
    Some(match name {
        DENSE => generate_dense(name, (dense::TOPOLOGIES, dense::OPTIONS), dense::WORKLOADS, rng),
        OPERATIONS => operations::generate(name, rng),
        EXPIRY | TIER => storage::generate(name, name == TIER, rng),
        MISTAKES => mistakes::generate(name, rng),
        GENERATED => generate_swarm(name, EXCLUSIONS, rng),
        GENERATED_ALL => generate_swarm(name, &[], rng),
        _ => return None,
    })
}
