//! Polling with a timeout.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

/// The default timeout. It only bounds a hang, so it is long enough for an overloaded machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

/// The polling interval doubles up to this limit.
const INTERVAL_MAX: Duration = Duration::from_millis(200);

/// Polls until `poll` returns a value or an error. `what` completes "timed out waiting for".
pub(crate) fn until_some<T>(
    what: &str,
    timeout: Duration,
    mut poll: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let (start, mut interval) = (Instant::now(), Duration::from_millis(5));
    loop {
        if let Some(value) = poll()? {
            return Ok(value);
        }
        ensure!(start.elapsed() < timeout, "timed out after {timeout:?} waiting for {what}");
        std::thread::sleep(interval);
        interval = INTERVAL_MAX.min(interval * 2);
    }
}

/// Polls until `poll` returns true or an error.
pub(crate) fn until(
    what: &str,
    timeout: Duration,
    mut poll: impl FnMut() -> Result<bool>,
) -> Result<()> {
    until_some(what, timeout, || Ok(poll()?.then_some(())))
}

/// Repeats `check` every second until it succeeds. After [`TIMEOUT`], returns its last error.
pub(crate) fn until_ok<T>(what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        let result = check();
        if result.is_ok() || start.elapsed() >= TIMEOUT {
            return result
                .with_context(|| format!("timed out after {TIMEOUT:?} waiting for {what}"));
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}
