//! Converts the trace of a run into the lanes, arrows and bands of a timeline record.
//!
//! This module interprets the bytes on connections and the kinds of events, so that `sim` and
//! `timeline` can stay independent of the product.

mod bands;
mod build;
mod focus;
mod frames;
mod words;

pub(crate) use self::words::identities;

use std::sync::{Arc, MutexGuard};

use self::build::RecordBuilder;
use crate::outcome::SeedOutcome;
use runtime::sync::Mutex;

/// Records a run as it executes. Clones share the recording.
#[derive(Clone, Default)]
pub(crate) struct Recording(Arc<Mutex<RecordBuilder>>);

impl Recording {
    /// Starts recording every event of `world`.
    pub(crate) fn watch(&self, world: &sim::World) {
        let recording = self.clone();
        world.trace().watch(move |event| recording.build().take(event));
    }

    /// Returns the HTML timeline of the recorded run.
    pub(crate) fn page(&self, outcome: &SeedOutcome) -> String {
        let build = std::mem::take(&mut *self.build());
        timeline::page(&build.finish(outcome))
    }

    fn build(&self) -> MutexGuard<'_, RecordBuilder> {
        self.0.lock()
    }
}
