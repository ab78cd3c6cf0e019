//! Runs a broker from startup to shutdown, through all changes of its replication role.

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use ha::Election;
use runtime::Runtime;
use runtime::sync::race;

use crate::base::error::RunError;
use crate::base::{BrokerConfig, StartError};
use crate::node::broker::Broker;

/// The backoff before a restart that failed on a full disk is retried.
const BACKOFF_WHILE_FULL: Duration = Duration::from_secs(1);

/// Controls and observes [`Broker::run`]. Every method has a default, and `()` uses them all.
pub trait Supervisor: Sync {
    /// Completes once the broker should shut down, and keeps completing on later calls. By default
    /// it never completes.
    fn stop_requested(&self) -> impl Future<Output = ()> + Send {
        pending()
    }

    /// Completes if a broker that has received a stop request should shut down without finishing
    /// its leadership transfer and its `shutdownDrainTime`. By default it never completes.
    fn drain_cancelled(&self) -> impl Future<Output = ()> + Send {
        pending()
    }

    /// Performs each startup, including a restart that a role change requires. Override it to adjust the
    /// configuration, report progress, or abandon the startup by returning `Ok(None)`.
    ///
    /// # Errors
    /// Returns the error of [`StartAttempt::run`].
    fn start(
        &self,
        attempt: StartAttempt<'_>,
    ) -> impl Future<Output = Result<Option<Broker>, StartError>> + Send {
        async { attempt.run().await.map(Some) }
    }

    /// Runs alongside each started broker. It is cancelled before a stop or a role change.
    fn serving(&self, _broker: &Broker) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Reports that the broker has changed its role or truncated its log without a restart.
    fn role_changed(&self, _broker: &Broker) {}

    /// Reports that the broker has stopped for a role change and is about to restart.
    fn restarting(&self, _stopped_cleanly: bool) {}

    /// Reports that the store has failed. The broker shuts down once this completes.
    fn failed(&self, _reason: &str) -> impl Future<Output = ()> + Send {
        async {}
    }
}

impl Supervisor for () {}

/// One startup of a broker, which [`Supervisor::start`] carries out.
pub struct StartAttempt<'a> {
    /// The configuration for this startup. Changes to it do not affect later restarts.
    pub config: BrokerConfig,
    runtime: &'a Runtime,
    /// The election that kept running during a role change.
    election: Option<Election>,
    is_restart: bool,
}

impl<'a> StartAttempt<'a> {
    /// Returns the first startup of a broker.
    pub fn first(runtime: &'a Runtime, config: BrokerConfig) -> Self {
        Self { config, runtime, election: None, is_restart: false }
    }

    /// Returns true if this startup follows a role change.
    pub fn is_restart(&self) -> bool {
        self.is_restart
    }

    /// Starts the broker.
    ///
    /// # Errors
    /// See [`Broker::start`].
    pub async fn run(self) -> Result<Broker, StartError> {
        match self.election {
            Some(election) => Broker::start_in(self.runtime, self.config, Some(election)).await,
            None => Broker::start(self.runtime, self.config).await,
        }
    }
}

impl Broker {
    /// Starts a broker and runs it until `supervisor` requests a stop or the store fails, and then
    /// shuts it down. After a stop request, the broker first transfers its leadership and drains.
    ///
    /// A role change keeps the store open and the clients connected, unless the
    /// store must be recovered again. If the disk is full, that restart waits for free space.
    ///
    /// # Errors
    /// Returns an error if a startup fails, the store fails, or the final shutdown is not clean.
    pub async fn run(
        runtime: &Runtime,
        config: &BrokerConfig,
        supervisor: &impl Supervisor,
    ) -> Result<(), RunError> {
        match supervisor.start(StartAttempt::first(runtime, config.clone())).await? {
            Some(broker) => broker.supervise(runtime, config, supervisor).await,
            None => Ok(()),
        }
    }

    /// Performs the part of [`Broker::run`] that follows the first startup. Use it to start several
    /// brokers before running any of them. `config` is the configuration for restarts.
    ///
    /// # Errors
    /// See [`Broker::run`].
    pub async fn supervise(
        self,
        runtime: &Runtime,
        config: &BrokerConfig,
        supervisor: &impl Supervisor,
    ) -> Result<(), RunError> {
        let mut broker = self;
        let mut has_drained = false;
        loop {
            let mut event = wait_for_event(&broker, supervisor, supervisor.stop_requested()).await;
            if let Event::StopRequested = event {
                // A series of restarts must not postpone the shutdown.
                let may_restart =
                    !std::mem::replace(&mut has_drained, true) && !config.drain_time().is_zero();
                event = Box::pin(drain(&mut broker, supervisor, may_restart)).await;
            }
            match event {
                Event::RoleChanged => {
                    if broker.change_role_boxed().await {
                        supervisor.role_changed(&broker);
                        continue;
                    }
                    tracing::info!("replication role changed; restarting the broker");
                }
                Event::DrainInterrupted => {
                    tracing::info!("restarting the broker to finish its drain")
                }
                Event::StopRequested => return Ok(broker.shutdown().await?),
                Event::Failed(reason) => {
                    supervisor.failed(&reason).await;
                    // The store's failure is the root cause of any shutdown error.
                    let _ = broker.shutdown().await;
                    return Err(RunError::Failed { reason });
                }
            }
            let mut election = broker.election();
            let stopped = broker.stop().await;
            if let Err(error) = &stopped {
                tracing::warn!(
                    %error,
                    "failed to stop the broker cleanly; the store will be recovered"
                );
                if let Some(election) = election.take() {
                    // The unclean stop may have lost data that this replica had acknowledged.
                    election.shutdown(false).await;
                }
            }
            drop(broker);
            supervisor.restarting(stopped.is_ok());
            broker = loop {
                let attempt = StartAttempt {
                    config: config.clone(),
                    runtime,
                    election: election.clone(),
                    is_restart: true,
                };
                match supervisor.start(attempt).await {
                    Ok(Some(restarted)) => break restarted,
                    Ok(None) => return Ok(()),
                    Err(error) if error.is_disk_full() => {
                        tracing::error!(%error, "failed to change the role; free some disk space");
                    }
                    Err(error) => return Err(error.into()),
                }
                if let Some(election) = election.take() {
                    election.shutdown(false).await;
                }
                let stop = runtime.clock.timeout(BACKOFF_WHILE_FULL, supervisor.stop_requested());
                if stop.await.is_ok() {
                    return Ok(stopped?);
                }
            };
        }
    }
}

/// The reason why a running broker must stop.
enum Event {
    RoleChanged,
    /// A role change during the drain requires a restart.
    DrainInterrupted,
    Failed(String),
    StopRequested,
}

/// Runs the broker, including its role changes, until its drain ends or its store fails.
async fn drain(broker: &mut Broker, supervisor: &impl Supervisor, may_restart: bool) -> Event {
    let draining = broker.drain();
    let mut drained = pin!(async { _ = race(supervisor.drain_cancelled(), draining).await });
    loop {
        match wait_for_event(broker, supervisor, drained.as_mut()).await {
            Event::RoleChanged => {}
            event => return event,
        }
        if !broker.change_role_boxed().await {
            return if may_restart { Event::DrainInterrupted } else { Event::StopRequested };
        }
        supervisor.role_changed(broker);
    }
}

/// Runs [`Supervisor::serving`] until the broker must stop.
async fn wait_for_event(
    broker: &Broker,
    supervisor: &impl Supervisor,
    stop: impl Future<Output = ()>,
) -> Event {
    let mut stop = pin!(stop);
    let serving = async {
        supervisor.serving(broker).await;
        pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        // A series of role changes must not postpone a shutdown.
        () = broker.changed() => tokio::select! {
            biased;
            () = stop.as_mut() => Event::StopRequested,
            () = async {} => Event::RoleChanged,
        },
        never = serving => match never {},
        reason = broker.failed() => Event::Failed(reason),
        () = stop.as_mut() => Event::StopRequested,
    }
}
