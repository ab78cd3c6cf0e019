//! Writes command output to standard output and status messages to standard error.

use std::io::{self, ErrorKind, Write};

use serde_json::Value;

use super::colour::Colours;
use super::escape;
use crate::failure::Failure;

/// Writes `text` like [`write_raw`], but escapes all control characters except line feeds, tabs and
/// this program's own colours.
///
/// # Errors
/// See [`write_raw`].
pub(crate) fn write(text: &[u8]) -> Result<bool, Failure> {
    let Colours { red, yellow, green, dim, off } = Colours::of_stdout();
    let allowed = ["\n", "\t", red, yellow, green, dim, off];
    write_raw(escape::escape(&String::from_utf8_lossy(text), &allowed).as_bytes())
}

/// Writes `text` to standard output unchanged and flushes it. Returns false if the reader has
/// closed the pipe, which is not an error.
///
/// # Errors
/// Returns an error if the write fails, for example because the disk is full.
pub(crate) fn write_raw(text: &[u8]) -> Result<bool, Failure> {
    let mut out = io::stdout().lock();
    written(out.write_all(text).and_then(|()| out.flush()))
}

/// Formats a result as one line of output: `object` if `--json` was given, otherwise `text`.
pub(crate) fn result_line(is_json: bool, object: &Value, text: &str) -> String {
    if is_json { format!("{object}\n") } else { escape::line(text) + "\n" }
}

/// Prints a status line to standard error, ignoring write errors.
pub(crate) fn status(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", escape::line(text));
}

/// Prints a warning to standard error.
pub(crate) fn warn(text: &str) {
    status(&format!("warning: {text}"));
}

/// Prints a hint to standard error if a list of `shown` entries has reached the limit `max`.
pub(crate) fn note_limit(shown: usize, max: u32) {
    if shown >= max as usize {
        status(&format!("the list is limited to {max} entries; raise the limit with --max"));
    }
}

/// Returns the notice for users of a development build, which is the only build with probes.
pub(crate) fn unoptimised_notice() -> Option<&'static str> {
    runtime::probe::ENABLED.then_some(
        "This build is unoptimised. For production and benchmarks, use `cargo run --release`.",
    )
}

/// Prints a server's startup banner. In a development build, a notice precedes the next steps.
pub(crate) fn announce_server(lines: &[String]) {
    let mut lines = lines.to_vec();
    if let Some(notice) = unoptimised_notice() {
        let next_steps = lines.iter().position(|line| line.starts_with("Next"));
        lines.insert(next_steps.unwrap_or(lines.len()), notice.to_owned());
    }
    announce(&lines);
}

/// Prints `lines` to standard output in a single write.
pub(crate) fn announce(lines: &[String]) {
    let text = lines.join("\n") + "\n";
    let mut out = std::io::stdout().lock();
    // A server must keep running even if its standard output is closed.
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

/// Interprets the result of a write: true on success, false if the reader has closed the pipe.
///
/// # Errors
/// Returns an error if the write failed for any other reason.
pub(crate) fn written(result: io::Result<()>) -> Result<bool, Failure> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::from_error("failed to write the output", &error)
            .remedy("free up space at the destination, then run the command again")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_closed_pipe_is_not_an_error() {
        assert!(written(Ok(())).unwrap());
        assert!(!written(Err(ErrorKind::BrokenPipe.into())).unwrap());
        assert!(written(Err(ErrorKind::StorageFull.into())).is_err());
    }
}
