//! Runs variants of a plan: the same cluster, operations and faults with a following seed.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::RunnerError;
use crate::host::write;
use crate::job::Job;
use crate::outcome::SeedOutcome;
use crate::{capsule, entry};

/// Calls `run` with a temporary reproducer of `job` whose seed is increased by `step`.
///
/// # Errors
/// Returns an error if the job is invalid or the reproducer cannot be written.
pub(crate) fn with<T>(job: &Job, step: u64, run: impl FnOnce(&Job) -> T) -> Result<T, RunnerError> {
    static NEXT_FILE: AtomicU64 = AtomicU64::new(0);
    let mut plan = entry::plan_of(job)?;
    plan.seed = plan.seed.wrapping_add(step);
    let (process, file) = (std::process::id(), NEXT_FILE.fetch_add(1, Ordering::Relaxed));
    let path = std::env::temp_dir().join(format!("hotfire-variant-{process}-{file}.toml"));
    write(&path, &capsule::of(plan, &SeedOutcome::default()).text())?;
    let result = run(&Job::Capsule(path.clone()));
    // A failed removal only leaves a file in the temporary directory.
    let _ = std::fs::remove_file(path);
    Ok(result)
}
