//! Access to the host machine: the runner's own binary, output files and the terminal.

use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressStyle};

use crate::combine::ACTIVE_VARIABLE;
use crate::error::RunnerError;

/// Returns the path of the running binary, for starting child processes.
///
/// # Errors
/// Returns an error if the operating system cannot provide the path.
pub(crate) fn this_program() -> Result<PathBuf, RunnerError> {
    std::env::current_exe()
        .map_err(|source| RunnerError::File { path: PathBuf::from("the running binary"), source })
}

/// Returns the command that invokes `program`: `cargo sim` for the normal runner, or the path of
/// any other binary, such as a mutant.
pub(crate) fn command(program: &Path) -> String {
    let is_normal_runner = program.file_name().is_some_and(|name| name == env!("CARGO_PKG_NAME"))
        && this_program().is_ok_and(|this| this == program);
    match std::env::var(ACTIVE_VARIABLE) {
        Ok(mutants) => format!("{ACTIVE_VARIABLE}={mutants} {}", program.display()),
        Err(_) if is_normal_runner => "cargo sim".to_owned(),
        Err(_) => program.display().to_string(),
    }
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
pub(crate) fn write(path: &Path, text: &str) -> Result<(), RunnerError> {
    std::fs::write(path, text).map_err(|source| RunnerError::File { path: path.to_owned(), source })
}
