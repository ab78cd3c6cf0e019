//! A progress bar for slow store recovery. Without a terminal, progress appears only in the log.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use runtime::{Runtime, Task};
use store::RecoveryWatch;

/// The bar appears only if startup takes longer than this.
const SHOW_AFTER: Duration = Duration::from_secs(1);
/// The redraw interval.
const INTERVAL: Duration = Duration::from_millis(200);
const TEMPLATE: &str = "recovering {elapsed:>4} {wide_bar} {decimal_bytes} of at most \
                        {decimal_total_bytes}  {decimal_bytes_per_sec}";

/// The progress bar and the task that draws it, or `None` if no bar is shown.
pub(crate) struct RecoveryBar(Option<(ProgressBar, Task)>);

impl RecoveryBar {
    /// Starts the bar if `enabled` is set and standard error is a terminal. Also returns the handle
    /// to which the store reports its progress.
    pub(crate) fn watch(runtime: &Runtime, enabled: bool) -> (Self, RecoveryWatch) {
        if !enabled || !std::io::stderr().is_terminal() {
            return (Self(None), RecoveryWatch::default());
        }
        let style = ProgressStyle::with_template(TEMPLATE).expect("the template is well-formed");
        let (bar, watch) = (ProgressBar::hidden().with_style(style), RecoveryWatch::watched());
        let (clock, drawn, seen) = (runtime.clock.clone(), bar.clone(), watch.clone());
        let task = runtime.tasks.spawn("recovery's bar", async move {
            clock.sleep(SHOW_AFTER).await;
            drawn.set_draw_target(indicatif::ProgressDrawTarget::stderr());
            loop {
                if let Some((read, total)) = seen.seen() {
                    drawn.set_length(total);
                    drawn.set_position(read);
                }
                clock.sleep(INTERVAL).await;
            }
        });
        (Self(Some((bar, task))), watch)
    }

    /// Stops drawing and clears the bar.
    pub(crate) async fn finish(self) {
        if let Some((bar, task)) = self.0 {
            task.cancel();
            task.join().await;
            bar.finish_and_clear();
        }
    }
}
