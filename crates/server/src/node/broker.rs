//! The lifecycle of one broker: startup, restarts after role changes, and graceful shutdown.

use std::time::Duration;

use broker::{Broker, BrokerConfig, RunError, StartAttempt, StartError, Supervisor};
use runtime::Runtime;
use runtime::sync::{Either, race};
use runtime_tokio::raise_open_files;
use tokio::sync::watch;

use super::control::Control;
use super::open_files;
use crate::failure::Failure;
use crate::term::recovery_bar::RecoveryBar;

/// How long startup may continue after a stop request, so that it can end in a graceful shutdown.
/// A recovery that takes longer is abandoned and runs again at the next startup.
const INTERRUPTED_START_MAX: Duration = Duration::from_secs(3);

/// How often a running broker's `namesrvAddr` is published.
const NAMESRV_INTERVAL: Duration = Duration::from_secs(1);

/// A started broker, with the runtime and configuration needed to restart it.
pub(crate) struct RunningBroker {
    pub(super) runtime: Runtime,
    pub(super) config: BrokerConfig,
    pub(super) broker: Broker,
}

impl RunningBroker {
    /// Starts a broker. Returns `None` if a stop request interrupted its recovery.
    pub(crate) async fn start(
        runtime: Runtime,
        config: BrokerConfig,
        control: &Control,
    ) -> Result<Option<Self>, Failure> {
        let supervisor = ServerSupervisor { runtime: &runtime, control, namesrv: None };
        let started = supervisor.start(StartAttempt::first(&runtime, config.clone())).await;
        let broker = started.map_err(|error| to_failure(error.into()))?;
        Ok(broker.map(|broker| Self { runtime, config, broker }))
    }

    /// Returns the broker.
    pub(crate) fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Runs the broker until it fails or a stop is requested, then shuts it down. The broker is
    /// restarted whenever its replication role changes.
    pub(crate) async fn run(self, control: &Control) -> Result<(), Failure> {
        self.run_publishing(control, None).await
    }

    /// Runs the broker like [`Self::run`], and publishes its current name servers until it stops.
    pub(crate) async fn run_publishing(
        self,
        control: &Control,
        namesrv: Option<watch::Sender<Vec<String>>>,
    ) -> Result<(), Failure> {
        let Self { runtime, config, broker } = self;
        let supervisor = ServerSupervisor { runtime: &runtime, control, namesrv };
        broker.supervise(&runtime, &config, &supervisor).await.map_err(to_failure)
    }

    /// Shuts down the broker gracefully.
    pub(crate) async fn shutdown(self) -> Result<(), Failure> {
        self.broker.shutdown().await.map_err(|error| to_failure(error.into()))
    }
}

/// Connects a broker's lifecycle to stop requests and the terminal.
pub(super) struct ServerSupervisor<'a> {
    pub(super) runtime: &'a Runtime,
    pub(super) control: &'a Control,
    /// Receives the broker's current name servers.
    pub(super) namesrv: Option<watch::Sender<Vec<String>>>,
}

impl Supervisor for ServerSupervisor<'_> {
    async fn stop_requested(&self) {
        let signal = self.control.stop_requested().await;
        tracing::info!(signal, "stopping");
    }

    async fn drain_cancelled(&self) {
        let signal = self.control.stop_repeated().await;
        tracing::info!(signal, "received a second signal; ending the drain");
    }

    async fn start(&self, mut attempt: StartAttempt<'_>) -> Result<Option<Broker>, StartError> {
        let (bar, watch) = RecoveryBar::watch(self.runtime, self.control.owns_terminal());
        attempt.config.store.recovery = watch;
        if let Ok(limit) = raise_open_files() {
            open_files::share(limit, &mut attempt.config);
        }
        let mut starting = std::pin::pin!(attempt.run());
        let started = match race(starting.as_mut(), self.control.stop_requested()).await {
            Either::Left(started) => Some(started),
            Either::Right(signal) => {
                tracing::info!(signal, "stopping before the broker is ready");
                self.runtime.clock.timeout(INTERRUPTED_START_MAX, starting).await.ok()
            }
        };
        bar.finish().await;
        if started.is_none() {
            tracing::warn!("recovery was interrupted; it will run again at the next startup");
        }
        started.transpose()
    }

    async fn serving(&self, broker: &Broker) {
        let Some(namesrv) = &self.namesrv else { return };
        loop {
            namesrv.send_replace(broker.name_servers());
            self.runtime.clock.sleep(NAMESRV_INTERVAL).await;
        }
    }

    async fn failed(&self, reason: &str) {
        tracing::error!(reason, "the broker failed");
    }
}

pub(super) fn to_failure(error: RunError) -> Failure {
    match error {
        RunError::Start(error) if error.is_disk_full() => {
            Failure::from_error("failed to start the broker: the disk is full", &error).remedy(
                "enlarge the volume or free space outside the store, then start the broker; do \
                 not delete files in commitlog/",
            )
        }
        RunError::Start(error) => Failure::from_error("failed to start the broker", &error),
        RunError::Failed { reason } => Failure::new("the broker failed and stopped")
            .because(reason)
            .remedy("check the disk and its mount, then restart the broker to recover acknowledged messages"),
        RunError::Shutdown(error) => {
            Failure::from_error("failed to stop the broker cleanly", &error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_on_a_full_disk_names_the_cause_and_the_fix() {
        let source = std::io::ErrorKind::StorageFull.into();
        let error = StartError::Store(store::OpenError::Disk { what: "abort".into(), source });
        let text = to_failure(error.into()).render(false);
        assert!(text.contains("the disk is full") && text.contains("enlarge"), "{text}");
    }
}
