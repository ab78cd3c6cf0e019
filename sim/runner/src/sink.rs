//! Writes the trace of a run as text lines, or as a timeline if the file name ends in `.html`.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::sync::Mutex;

use crate::error::RunnerError;
use crate::outcome::SeedOutcome;
use crate::recording::Recording;

/// The path that selects a discarded trace.
pub(crate) const DISCARD_PATH: &str = "/dev/null";

/// A discarded trace formats one event in this many. Such a trace only checks that tracing does not
/// change the run (X2), and formatting every event would take an eighth of the run's CPU time.
const SAMPLE: u64 = 16;

/// The destination of a trace. Clones write to the same file.
#[derive(Clone)]
pub(crate) struct Sink {
    path: PathBuf,
    /// If not 0, only the events from this index up to the next hash checkpoint are written.
    from: u64,
    form: Form,
}

#[derive(Clone)]
enum Form {
    /// The trace is discarded, after formatting a sample of its events.
    Discard,
    Lines(Arc<Mutex<BufWriter<File>>>),
    /// Only the product's log is written, with the phases, faults and violations.
    Log(Arc<Mutex<BufWriter<File>>>),
    Page(Recording),
}

impl Sink {
    /// Creates a sink that writes to `path`. For a text trace, a nonzero `from` limits the output
    /// to the events from that index up to the next hash checkpoint.
    ///
    /// # Errors
    /// Returns an error if the file cannot be created.
    pub(crate) fn open(path: &Path, from: u64) -> Result<Self, RunnerError> {
        let page = path.extension().is_some_and(|ending| ending == "html");
        let form = if page {
            Form::Page(Recording::default())
        } else if path == Path::new(DISCARD_PATH) {
            Form::Discard
        } else {
            let file = File::create(path)
                .map_err(|source| RunnerError::File { path: path.to_owned(), source })?;
            Form::Lines(Arc::new(Mutex::new(BufWriter::new(file))))
        };
        Ok(Self { path: path.to_owned(), from, form })
    }

    /// Limits a text trace to the product's log, the phases, the faults and the violations.
    pub(crate) fn log_only(self) -> Self {
        match self.form {
            Form::Lines(lines) => Self { form: Form::Log(lines), path: self.path, from: 0 },
            _ => self,
        }
    }

    /// Starts receiving every event of `world`.
    pub(crate) fn watch(&self, world: &sim::World) {
        match &self.form {
            Form::Discard => world.trace().watch(|event| {
                if event.index.is_multiple_of(SAMPLE) {
                    // Writing to `io::sink` cannot fail.
                    let _ = write!(std::io::sink(), "{event}");
                }
            }),
            Form::Page(recording) => recording.watch(world),
            Form::Log(lines) => {
                let lines = lines.clone();
                world.trace().watch(move |event| {
                    if let Some(line) = log_line(event) {
                        // A write error is reported when the file is flushed at the end.
                        let _ = writeln!(lines.lock(), "{line}");
                    }
                });
            }
            Form::Lines(lines) => {
                let lines = lines.clone();
                let window = match self.from {
                    0 => 0..=u64::MAX,
                    from => from..=from + sim::EVENTS_PER_MARK,
                };
                world.trace().watch(move |event| {
                    if !window.contains(&event.index) {
                        return;
                    }
                    let mut lines = lines.lock();
                    // A write error is reported when the file is flushed at the end.
                    let _ = writeln!(lines, "{event}");
                });
            }
        }
    }

    /// Writes the remaining output after the run.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(crate) fn close(self, outcome: &SeedOutcome) -> Result<(), RunnerError> {
        let written = match &self.form {
            Form::Discard => Ok(()),
            Form::Page(recording) => std::fs::write(&self.path, recording.page(outcome)),
            Form::Lines(lines) | Form::Log(lines) => lines.lock().flush(),
        };
        written.map_err(|source| RunnerError::File { path: self.path, source })
    }
}

/// Formats an event for `replay --log`, or returns `None` if the log omits its kind.
fn log_line(event: &sim::TraceEvent<'_>) -> Option<String> {
    let label = match event.what {
        "log" => "sim".to_owned(),
        "phase" | "violation" => event.what.to_owned(),
        other => other.strip_prefix("log-")?.to_uppercase(),
    };
    let node = event.node.map_or("world", sim::Node::name);
    Some(format!("{:>9.3} s  {node:<12} {label:<5} {}", event.at.as_secs_f64(), event.detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_discarded_trace_needs_no_file() {
        let sink = Sink::open(Path::new(DISCARD_PATH), 0).expect("nothing is opened");
        assert!(matches!(sink.form, Form::Discard));
        sink.close(&SeedOutcome::default()).expect("nothing is written");
    }
}
