//! A one-shot flag that any number of tasks can wait for.

use super::watermark::Watermark;

/// A stop signal. Once set, it stays set.
#[derive(Clone, Default)]
pub struct Stop(Watermark);

impl Stop {
    /// Creates a flag that is not set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the flag. Idempotent.
    pub fn stop(&self) {
        self.0.raise_to(1);
    }

    /// Returns true if the flag is set.
    pub fn is_stopped(&self) -> bool {
        self.0.reached() == 1
    }

    /// Waits until the flag is set. Cancel safe.
    pub async fn stopped(&self) {
        // The wait cannot fail, because this watermark is never closed.
        let _ = self.0.wait(1).await;
    }
}
