//! Checks determinism by repeating a run in another process, with a different environment and with
//! tracing enabled.

use std::path::Path;

use crate::job::Job;
use crate::outcome::{BrokenInvariant, SeedOutcome};
use crate::process;
use crate::sink::DISCARD_PATH;

/// The environment of the second run: variables that the code might read by mistake.
pub(crate) const ALTERNATE_ENV: [(&str, &str); 5] = [
    ("TZ", "Pacific/Kiritimati"),
    ("LANG", "tr_TR.UTF-8"),
    ("RUST_LOG", "trace"),
    ("HOME", "/nonexistent"),
    ("HOTFIRE_SIM_PADDING", "moves the stack and the heap a little, as another machine would"),
];

/// `cargo sim run` repeats one seed in this many.
const ONE_IN: u64 = 100;

/// Runs a job with the alternate environment and a discarded trace.
pub(crate) fn run_in_alternate_env(program: &Path, job: &Job) -> SeedOutcome {
    process::run(program, job, Some(Path::new(DISCARD_PATH)), &ALTERNATE_ENV)
}

/// Returns true if two outcomes of a job have the same history.
pub(crate) fn is_same_history(first: &SeedOutcome, second: &SeedOutcome) -> bool {
    first.hash == second.hash && first.broken == second.broken && !first.hash.is_empty()
}

/// Runs a job, and repeats one seed in a hundred. A differing history is reported as a violation.
pub(crate) fn run(program: &Path, job: &Job) -> SeedOutcome {
    let is_due = matches!(job, Job::Seed { seed, .. } if seed.is_multiple_of(ONE_IN));
    if is_due { pair(program, job) } else { process::run(program, job, None, &[]) }
}

/// Runs a job twice. A differing history is reported as a violation.
pub(crate) fn pair(program: &Path, job: &Job) -> SeedOutcome {
    pair_with(program, job, &[])
}

/// Like [`pair`], with `environment` added to the environment variables of both runs.
pub(crate) fn pair_with(program: &Path, job: &Job, environment: &[(&str, &str)]) -> SeedOutcome {
    let mut outcome = process::run(program, job, None, environment);
    if !outcome.hash.is_empty() {
        let alternate = [environment, ALTERNATE_ENV.as_slice()].concat();
        let second = process::run(program, job, Some(Path::new(DISCARD_PATH)), &alternate);
        if is_same_history(&outcome, &second) {
            outcome.again += 1;
        } else {
            outcome.broken.push(nondeterminism(&outcome, &second));
        }
    }
    outcome
}

/// Creates the X1 (determinism) violation for two differing runs.
fn nondeterminism(first: &SeedOutcome, second: &SeedOutcome) -> BrokenInvariant {
    let (one, two) = (&first.hash, &second.hash);
    BrokenInvariant {
        id: "X1".to_owned(),
        sentence: "The same seed gives the same history in any process and environment.".to_owned(),
        details: format!(
            "{one} and {two} diverge after event {}; run `cargo sim check-determinism` for details",
            common_event_count(first, second)
        ),
        events: Vec::new(),
    }
}

/// Returns the number of events in which two runs certainly agree, based on their hash checkpoints.
pub(crate) fn common_event_count(first: &SeedOutcome, second: &SeedOutcome) -> u64 {
    let agree = first.marks.iter().zip(&second.marks).take_while(|(one, two)| one == two).count();
    agree as u64 * sim::EVENTS_PER_MARK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_diverge_after_their_last_common_checkpoint() {
        let with = |marks: &[u64]| SeedOutcome { marks: marks.to_vec(), ..SeedOutcome::default() };
        assert_eq!(
            common_event_count(&with(&[1, 2, 3]), &with(&[1, 2, 4])),
            2 * sim::EVENTS_PER_MARK
        );
        assert_eq!(common_event_count(&with(&[1]), &with(&[1, 2])), sim::EVENTS_PER_MARK);
        assert_eq!(common_event_count(&with(&[]), &with(&[])), 0);
    }
}
