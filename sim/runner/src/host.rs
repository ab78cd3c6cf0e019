//! Access to the host machine: the runner's own binary, output files and the terminal.

use std::path::PathBuf;

use indicatif::{ProgressBar, ProgressStyle};

use crate::error::RunnerError;

/// Returns the path of the running binary, for starting child processes.
///
/// # Errors
/// Returns an error if the operating system cannot provide the path.
pub(crate) fn this_program() -> Result<PathBuf, RunnerError> {
    std::env::current_exe()
        .map_err(|source| RunnerError::File { path: PathBuf::from("the running binary"), source })
}

/// Creates a progress bar, which is shown only on a terminal.
pub(crate) fn progress(len: u64) -> ProgressBar {
    let template = "{bar:40} {pos}/{len} seeds  {per_sec}  {eta} left  {msg}";
    let style = ProgressStyle::with_template(template).expect("the template is well formed");
    ProgressBar::new(len).with_style(style)
}

/// Writes `text` to the file at `path`.
///
/// # Errors
/// Returns an error that includes the path if the file cannot be written.
pub(crate) fn write(path: &std::path::Path, text: &str) -> Result<(), RunnerError> {
    std::fs::write(path, text).map_err(|source| RunnerError::File { path: path.to_owned(), source })
}
