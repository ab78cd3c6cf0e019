//! The benchmark progress bar. It is shown only if standard error is a terminal.

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use indicatif::{HumanCount, ProgressBar, ProgressState, ProgressStyle};
use runtime::sync::Mutex;
use runtime::{Monotonic, Runtime, Task};

use super::tally::{histogram, percentile_millis};

/// The redraw interval.
const INTERVAL: Duration = Duration::from_millis(200);

/// Owns the progress bar and the task that draws it.
pub(crate) struct Progress {
    counter: Counter,
    drawing: Option<(ProgressBar, Task)>,
}

/// A connection's handle for reporting progress. Each connection uses its own clone.
pub(crate) struct Counter {
    done: Arc<AtomicU64>,
    /// Latencies recorded since the last redraw. `None` if no bar is shown.
    shown_next: Option<Arc<Mutex<Histogram<u64>>>>,
    /// This connection's latencies that are not yet merged into `shown_next`, and the time of the
    /// last merge.
    own: Option<(Histogram<u64>, Monotonic)>,
}

impl Clone for Counter {
    fn clone(&self) -> Self {
        let own = self.shown_next.as_ref().map(|_| (histogram(), Monotonic::default()));
        Self { done: self.done.clone(), shown_next: self.shown_next.clone(), own }
    }
}

impl Counter {
    /// Adds to the number of completed messages.
    pub(crate) fn add(&self, messages: u64) {
        self.done.fetch_add(messages, Ordering::Relaxed);
    }

    /// Records the latency of a completed request.
    pub(crate) fn record_latency(&mut self, latency: Duration, now: Monotonic) {
        let (Some(shown_next), Some((own, handed_over))) = (&self.shown_next, &mut self.own) else {
            return;
        };
        own.saturating_record(latency.as_micros() as u64);
        if now.since(*handed_over) >= INTERVAL {
            let mut shown_next = shown_next.lock();
            shown_next.add(&*own).expect("both have the same bounds");
            own.reset();
            *handed_over = now;
        }
    }
}

impl Progress {
    /// Starts a bar that ends at `count` messages, or a spinner if `count` is `None`.
    pub(crate) fn start(runtime: &Runtime, count: Option<u64>) -> Self {
        let is_drawn = std::io::stderr().is_terminal();
        let latencies = Arc::new(Mutex::new(histogram()));
        let (done, shown_next) = (Arc::default(), is_drawn.then(|| latencies.clone()));
        let counter = Counter { done, shown_next, own: None };
        let drawing = is_drawn.then(|| {
            let bar = match count {
                Some(count) => ProgressBar::new(count).with_style(style(
                    "{elapsed:>4} {wide_bar} {human_pos} of {human_len}  {rate}  {msg}",
                )),
                None => ProgressBar::no_length().with_style(style(
                    "{elapsed:>4} {spinner} {human_pos} messages  {rate}  {msg}",
                )),
            };
            let (clock, counted, drawn) =
                (runtime.clock.clone(), counter.done.clone(), bar.clone());
            let task = runtime.tasks.spawn("progress", async move {
                loop {
                    clock.sleep(INTERVAL).await;
                    drawn.set_position(counted.load(Ordering::Relaxed));
                    let mut latencies = latencies.lock();
                    if !latencies.is_empty() {
                        drawn
                            .set_message(format!("P99 {} ms", percentile_millis(&latencies, 99.0)));
                        latencies.reset();
                    }
                }
            });
            (bar, task)
        });
        Self { counter, drawing }
    }

    /// Returns a handle for reporting progress.
    pub(crate) fn counter(&self) -> Counter {
        self.counter.clone()
    }

    /// Stops drawing and clears the bar.
    pub(crate) async fn finish(self) {
        if let Some((bar, task)) = self.drawing {
            task.cancel();
            task.join().await;
            bar.finish_and_clear();
        }
    }
}

fn style(template: &str) -> ProgressStyle {
    let style =
        ProgressStyle::with_template(template).expect("the templates above are well-formed");
    style.with_key("rate", |state: &ProgressState, to: &mut dyn std::fmt::Write| {
        // A formatting error can be ignored because the bar is redrawn shortly.
        let _ = write!(to, "{}/s", HumanCount(state.per_sec() as u64));
    })
}
