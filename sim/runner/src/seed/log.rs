//! Captures the product's log. Warnings, errors and the lines that `--log` selects go into the
//! trace. Each node's last warnings and errors also go into the failure report.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use runtime::sync::Mutex;
use sim::Control;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::log_filter::LogFilter;

/// The argument of `--log`. A process executes only one run.
pub(super) static FILTER: OnceLock<LogFilter> = OnceLock::new();

/// The number of lines kept per node.
const LAST_MAX: usize = 5;

/// A formatted line with its true time.
type TimedLine = (Duration, String);

/// Collects the log lines of all nodes. Clones share the log. It does not affect the run, because
/// it uses no randomness and trace notes are not hashed.
#[derive(Clone)]
pub(crate) struct Log {
    control: Control,
    filter: Option<LogFilter>,
    last: Arc<Mutex<BTreeMap<String, VecDeque<TimedLine>>>>,
}

impl Log {
    /// Creates an empty log.
    pub(crate) fn new(control: Control) -> Self {
        Self { control, filter: FILTER.get().cloned(), last: Arc::default() }
    }

    /// Captures everything that is logged on this thread while `run` executes.
    pub(crate) fn watch<T>(&self, run: impl FnOnce() -> T) -> T {
        tracing::subscriber::with_default(self.clone(), run)
    }

    /// Returns the last lines of each node, oldest first.
    pub(crate) fn last(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.last.lock().values().flatten().cloned());
        lines.sort_by_key(|(at, _)| *at);
        lines.into_iter().map(|(_, line)| line).collect()
    }
}

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let level = *metadata.level();
        let may_select = |filter: &LogFilter| filter.may_select(metadata.target(), level);
        metadata.is_event()
            && (level <= Level::WARN || self.filter.as_ref().is_some_and(may_select))
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(if self.filter.is_some() { LevelFilter::TRACE } else { LevelFilter::WARN })
    }

    fn event(&self, event: &Event<'_>) {
        let mut words = LogLine::default();
        event.record(&mut words);
        let LogLine { message, fields } = words;
        let node = self.control.here();
        let name = node.as_ref().map_or("world", |node| node.name());
        let level = *event.metadata().level();
        let target = event.metadata().target();
        let selects = |filter: &LogFilter| filter.selects(name, target, level);
        let what = match level {
            Level::ERROR => "log-error",
            Level::WARN => "log-warn",
            _ if !self.filter.as_ref().is_some_and(selects) => return,
            Level::INFO => "log-info",
            _ => "log-debug",
        };
        let text = format_args!("{target}: {message}{fields}");
        self.control.note_of(node.as_ref(), what, [0, 0], text);
        if level > Level::WARN {
            return;
        }
        let at = self.control.elapsed().as_secs_f64();
        let line = format!("{at:>9.3} s  {name:<12} {level} {target}: {message}{fields}");
        let mut last = self.last.lock();
        let lines = last.entry(name.to_owned()).or_default();
        if lines.len() == LAST_MAX {
            lines.pop_front();
        }
        lines.push_back((self.control.elapsed(), line));
    }

    // Spans are ignored, because the node is known without them.
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

/// The formatted message and fields of a log event.
#[derive(Default)]
struct LogLine {
    message: String,
    fields: String,
}

impl Visit for LogLine {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a `String` cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_lines_go_into_the_trace_but_not_into_the_report() {
        let run = std::thread::spawn(|| {
            let world = sim::World::new(1);
            let (sender, trace) = std::sync::mpsc::channel();
            world.trace().watch(move |event| sender.send(event.what).unwrap());
            let log = Log { filter: "info,ha=debug".parse().ok(), ..Log::new(world.control()) };
            log.watch(|| {
                world.block_on(async {
                    tracing::info!("selected by its level");
                    tracing::debug!("not selected");
                    tracing::debug!(target: "ha::leader", "selected by its module");
                })
            });
            world.trace().unwatch();
            let logged = Vec::from_iter(trace.try_iter().filter(|what| what.starts_with("log")));
            assert_eq!(logged, ["log-info", "log-debug"]);
            assert!(log.last().is_empty());
        });
        run.join().expect("the thread does not panic");
    }

    #[test]
    fn the_last_warnings_of_each_node_are_kept() {
        let lines = std::thread::spawn(|| {
            let world = sim::World::new(1);
            let (control, log) = (world.control(), Log::new(world.control()));
            let node = control.node("broker-0");
            log.watch(|| {
                world.block_on(async {
                    tracing::warn!("no node");
                    control.sleep(Duration::from_secs(1)).await;
                    control
                        .on(&node, async {
                            tracing::info!("too low");
                            (0..7)
                                .for_each(|number| tracing::warn!(number, name = "x", "it failed"));
                        })
                        .await
                })
            });
            log.last()
        });
        let lines = lines.join().expect("the thread does not panic");
        assert_eq!(lines.len(), LAST_MAX + 1, "{lines:#?}");
        assert!(lines[0].contains("world") && lines[0].ends_with("no node"));
        assert!(lines[1].contains("broker-0") && lines[1].ends_with("it failed number=2 name=x"));
    }
}
