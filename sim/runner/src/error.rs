//! Errors of `cargo sim` itself. A failing seed is an outcome, not an error.

use std::path::PathBuf;

/// An error of the runner itself.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunnerError {
    /// A file could not be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// Standard output could not be written.
    #[error("failed to write to standard output: {0}")]
    Output(std::io::Error),
    /// The requested scenario does not exist.
    #[error("unknown scenario `{name}`; available scenarios: {known}")]
    UnknownScenario {
        /// The requested name.
        name: String,
        /// The names of all scenarios.
        known: String,
    },
    /// No seed has the requested features.
    #[error("failed to find seeds with these features: {0}")]
    NoSeeds(&'static str),
    /// A file such as a mutant or a regression entry is malformed.
    #[error("{}: {problem}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        problem: String,
    },
    /// An external program is missing or failed.
    #[error("failed to run {program}: {problem}")]
    Tool {
        /// The program.
        program: String,
        /// A description of the problem.
        problem: String,
    },
    /// A canary failure was not reported, so a passing run cannot be trusted.
    #[error("FAILURE DETECTION IS BROKEN: {0}; the results cannot be trusted")]
    CanaryMissed(String),
    /// A mutant does not build, so it cannot be tested.
    #[error("failed to build {mutant}:\n{output}")]
    Build {
        /// The mutant's id.
        mutant: String,
        /// Cargo's output.
        output: String,
    },
}
