//! The source of a server's stop request: process signals, or the application that embeds it.

use runtime::sync::Stop;
use runtime_tokio::StopSignals;

use crate::failure::Failure;

/// Determines when servers stop and whether they may draw on the terminal.
#[derive(Clone)]
pub(crate) enum Control {
    /// The servers own the process, and stop on SIGTERM, SIGINT or SIGHUP.
    Signals(StopSignals),
    /// The servers run inside another application, which raises this flag to stop them.
    Embedded(Stop),
}

impl Control {
    /// Installs the process's signal handlers.
    pub(crate) fn from_signals() -> Result<Self, Failure> {
        StopSignals::install()
            .map(Self::Signals)
            .map_err(|error| Failure::from_error("failed to install signal handlers", &error))
    }

    /// Waits for a stop request, and returns the signal's name (`none` for an embedded server).
    pub(crate) async fn stop_requested(&self) -> &'static str {
        match self {
            Self::Signals(signals) => signals.requested().await,
            Self::Embedded(stop) => {
                stop.stopped().await;
                "none"
            }
        }
    }

    /// Waits for a second signal, which an embedded server never receives.
    pub(crate) async fn stop_repeated(&self) -> &'static str {
        match self {
            Self::Signals(signals) => signals.repeated().await,
            Self::Embedded(_) => std::future::pending().await,
        }
    }

    /// Returns true if the servers may draw progress bars.
    pub(crate) fn owns_terminal(&self) -> bool {
        matches!(self, Self::Signals(_))
    }
}
