//! `cargo sim capsule`: saves a run as a reproducer file.

use sim_capsule::{Capsule, Expected, Plan};

use crate::cli::CapsuleOptions;
use crate::entry;
use crate::error::RunnerError;
use crate::host::{this_program, write};
use crate::outcome::SeedOutcome;
use crate::process;

/// The commit that was built, if `HOTFIRE_COMMIT` was set at build time.
const COMMIT: Option<&str> = option_env!("HOTFIRE_COMMIT");

/// Runs the job and writes its plan and outcome to a reproducer file.
///
/// # Errors
/// Returns an error if the scenario or input file is invalid, or the output cannot be written.
pub(crate) fn save(options: &CapsuleOptions) -> Result<bool, RunnerError> {
    let job = options.which.job();
    let plan = entry::plan_of(&job)?;
    let outcome = process::run(&this_program()?, &job, None, &[]);
    let capsule = of(plan, &outcome);
    write(&options.output, &capsule.text())?;
    let (path, events) = (options.output.display(), outcome.events);
    println!("{path}: {job}, {events} events, hash {}", outcome.hash);
    Ok(true)
}

/// Builds a reproducer from a plan and its outcome, which supplies the targets of the faults.
pub(crate) fn of(mut plan: Plan, outcome: &SeedOutcome) -> Capsule {
    for (index, target) in &outcome.targets {
        if let Some(strike) = plan.strikes.get_mut(*index) {
            strike.target = Some(target.clone());
        }
    }
    let (hash, events) = (outcome.hash.clone(), outcome.events);
    let expected = Expected { hash, events, fingerprint: outcome.fingerprint() };
    Capsule::new(COMMIT.unwrap_or_default(), expected, plan)
}
