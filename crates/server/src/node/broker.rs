//! The lifecycle of one broker: startup, restarts after role changes, and graceful shutdown.

use std::time::Duration;

use broker::{Broker, BrokerConfig};
use ha::Election;
use runtime::Runtime;
use runtime::sync::{Either, race};
use runtime_tokio::raise_open_files;

use super::control::Control;
use super::open_files;
use crate::failure::Failure;
use crate::term::recovery_bar::RecoveryBar;

/// How long startup may continue after a stop request, so that it can end in a graceful shutdown.
/// A recovery that takes longer is abandoned and runs again at the next startup.
const INTERRUPTED_START_MAX: Duration = Duration::from_secs(3);

/// A started broker, with the runtime and configuration needed to restart it.
pub(crate) struct RunningBroker {
    runtime: Runtime,
    config: BrokerConfig,
    broker: Broker,
}

impl RunningBroker {
    /// Starts a broker. Returns `None` if a stop request interrupted its recovery.
    pub(crate) async fn start(
        runtime: Runtime,
        config: BrokerConfig,
        control: &Control,
    ) -> Result<Option<Self>, Failure> {
        let broker = start_broker(&runtime, config.clone(), None, control).await?;
        Ok(broker.map(|broker| Self { runtime, config, broker }))
    }

    /// Returns the broker.
    pub(crate) fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Runs the broker until it fails or a stop is requested, then shuts it down. The broker is
    /// restarted whenever its replication role changes.
    pub(crate) async fn run(self, control: &Control) -> Result<(), Failure> {
        let Self { runtime, config, mut broker } = self;
        loop {
            match race(broker.changed(), wait_for_stop(&broker, control)).await {
                Either::Right(result) => return result.and(stop_broker(broker).await),
                Either::Left(()) => {
                    tracing::info!("replication role changed; restarting the broker");
                }
            }
            let mut election = broker.election();
            if let Err(error) = broker.stop().await {
                tracing::warn!(%error, "failed to stop cleanly; the store will be recovered");
                if let Some(election) = election.take() {
                    // The unclean stop may have lost data that this replica had acknowledged.
                    election.shutdown(false).await;
                }
            }
            drop(broker);
            match start_broker(&runtime, config.clone(), election, control).await? {
                Some(started) => broker = started,
                None => return Ok(()),
            }
        }
    }

    /// Shuts down the broker gracefully.
    pub(crate) async fn shutdown(self) -> Result<(), Failure> {
        stop_broker(self.broker).await
    }
}

/// Starts a broker, reusing `election` after a role change. Returns `None` if a stop request
/// interrupted its recovery.
async fn start_broker(
    runtime: &Runtime,
    mut config: BrokerConfig,
    election: Option<Election>,
    control: &Control,
) -> Result<Option<Broker>, Failure> {
    let (bar, watch) = RecoveryBar::watch(runtime, control.owns_terminal());
    config.store.recovery = watch;
    if let Ok(limit) = raise_open_files() {
        open_files::share(limit, &mut config);
    }
    let starting = async {
        match election {
            Some(election) => Broker::start_in(runtime, config, Some(election)).await,
            None => Broker::start(runtime, config).await,
        }
    };
    let mut starting = std::pin::pin!(starting);
    let started = match race(starting.as_mut(), control.stop_requested()).await {
        Either::Left(started) => Some(started),
        Either::Right(signal) => {
            tracing::info!(signal, "stopping before the broker is ready");
            runtime.clock.timeout(INTERRUPTED_START_MAX, starting).await.ok()
        }
    };
    bar.finish().await;
    match started {
        Some(Ok(broker)) => Ok(Some(broker)),
        Some(Err(error)) => Err(Failure::from_error("failed to start the broker", &error)),
        None => {
            tracing::warn!("recovery was interrupted; it will run again at the next startup");
            Ok(None)
        }
    }
}

/// Waits for a stop request. Returns an error if the broker fails first.
async fn wait_for_stop(broker: &Broker, control: &Control) -> Result<(), Failure> {
    match race(broker.failed(), control.stop_requested()).await {
        Either::Left(reason) => {
            tracing::error!(reason, "the broker failed");
            Err(Failure::new("the broker failed and stopped")
                .because(reason)
                .remedy("check the disk, then restart the broker to recover acknowledged messages"))
        }
        Either::Right(signal) => {
            tracing::info!(signal, "stopping");
            Ok(())
        }
    }
}

async fn stop_broker(broker: Broker) -> Result<(), Failure> {
    broker
        .shutdown()
        .await
        .map_err(|error| Failure::from_error("failed to stop the broker cleanly", &error))
}
