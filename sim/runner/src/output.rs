//! Writes to standard output. Unlike `println!`, it does not panic if a reader closes the pipe.

use std::fmt::Display;
use std::io::Write;

use crate::error::RunnerError;

/// Prints one line.
pub(crate) fn print_line(line: impl Display) -> Result<(), RunnerError> {
    writeln!(std::io::stdout(), "{line}").map_err(RunnerError::Output)
}

/// Prints each of `lines` after `prefix`.
pub(crate) fn print_lines(prefix: &str, lines: &[String]) -> Result<(), RunnerError> {
    lines.iter().try_for_each(|line| print_line(format_args!("{prefix}{line}")))
}
