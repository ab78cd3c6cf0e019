//! Runs a name server and one or more brokers in a single process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use broker::chaos::{Chaos, FaultKind};
use broker::{Broker, BrokerConfig};
use namesrv::{Namesrv, NamesrvConfig};
use runtime::{Monotonic, Runtime};

use super::broker::RunningBroker;
use super::control::Control;
use super::failover::Failover;
use super::startup::{check_free, open_broker_runtime, start_namesrv, warn_about_open_ports};
use super::topology::Topology;
use super::{proxy_protocol, tier, tls};
use crate::config::address::{Address, reachable};
use crate::config::auth;
use crate::config::broker::{Endpoints, broker_config};
use crate::config::machine::ThisMachine;
use crate::config::paths::store_paths;
use crate::config::{ConfigArgs, Role, Settings, replicas, shared_disk};
use crate::failure::Failure;

/// The configuration of a standalone server.
pub(crate) struct Options {
    /// The broker settings.
    pub(crate) settings: Settings,
    /// The sources of `settings`, from which the TLS settings are reloaded.
    pub(crate) sources: ConfigArgs,
    /// The store directory of the first broker. Additional brokers use subdirectories.
    pub(crate) data: PathBuf,
    /// The name server's listen address.
    pub(crate) namesrv: Address,
    /// The first broker's listen address. The default is `listenPort` on the loopback interface.
    pub(crate) listen: Option<Address>,
    /// The number and roles of the brokers.
    pub(crate) topology: Topology,
    /// The console's listen address, which accepts plaintext connections in every TLS mode.
    pub(crate) console: Option<String>,
    /// Whether the brokers must trust a gateway in this process.
    pub(crate) has_gateway: bool,
    /// The faults to inject. No setting can enable them.
    pub(crate) chaos: Option<Chaos>,
}

/// A started name server and its brokers. Call [`Servers::run_brokers`], then
/// [`Servers::shutdown`].
pub(crate) struct Servers {
    runtime: Runtime,
    began: Monotonic,
    namesrv: Namesrv,
    brokers: Vec<RunningBroker>,
    /// Present if the leader is restarted to inject failovers.
    pub(super) failover: Option<Failover>,
}

/// Starts the name server and then the brokers. Returns `None` if a stop request interrupted
/// startup. In that case, and after an error, no server is left running.
pub(crate) async fn start(options: Options, control: &Control) -> Result<Option<Servers>, Failure> {
    let Options {
        mut settings,
        sources,
        data,
        namesrv,
        listen,
        topology,
        console,
        has_gateway,
        chaos,
    } = options;
    shared_disk::apply_defaults(&mut settings, &data);
    let accept_proxies =
        if has_gateway { proxy_protocol::over_with_own_host } else { proxy_protocol::over };
    let endpoints = Endpoints { listen, host_default: "127.0.0.1", namesrv: Vec::new() };
    let mut config = broker_config(&settings, endpoints, &ThisMachine)?;
    config.store.paths = store_paths(&settings, &data)?;
    auth::configure(&mut config, &settings, sources.file.as_deref(), &data)?;
    config.chaos = chaos.clone();
    let others = topology.expand(&mut config, topology.group_settings(&settings)?)?;
    replicas::check(&settings, &config)?;
    warn_about_open_ports(&config);
    let mut wanted = vec![namesrv.to_string()];
    for broker in [&config].into_iter().chain(others.iter().map(|(_, other)| other)) {
        wanted.push(broker.listen.clone());
        wanted.extend(broker.ha_listen.clone());
    }
    let addresses: Vec<&str> = wanted.iter().map(String::as_str).collect();
    check_free(&addresses).await?;
    let runtime = open_broker_runtime(&data, &config)?;
    let plain = runtime.net.clone();
    auth::create_accounts(&runtime, &config, &settings, sources.file.as_deref()).await?;
    let tls = tls::start(&runtime, &settings, &sources)?;
    let runtime = accept_proxies(&settings, runtime)?;
    let runtime = tls::over_broker(&tls, runtime, &mut config, console.as_deref())?;
    let runtime = tier::exempt_bucket(runtime, plain, &config);
    let began = runtime.clock.monotonic();
    let shared = ["aclEnable", "clusterAuthMode"];
    let mut properties = crate::config::load(Role::Namesrv, None, &[])?.all();
    properties.retain(|(name, _)| !shared.contains(&name.as_str()));
    properties
        .extend(settings.all().into_iter().filter(|(name, _)| shared.contains(&name.as_str())));
    let namesrv = NamesrvConfig {
        listen: namesrv.to_string(),
        properties,
        cluster_secret: config.cluster_secret.clone(),
        acl_file: config.acl_file.clone(),
        enforcement: config.enforcement.clone(),
        ..NamesrvConfig::default()
    };
    let namesrv = start_namesrv(&runtime, namesrv, true).await?;
    let address = namesrv.local_addr().to_string();
    let configured = settings.text("namesrvAddr");
    if !configured.is_empty() && configured != address {
        tracing::warn!("namesrvAddr={configured} is ignored: standalone runs its own name server");
    }
    config.namesrv = vec![reachable(&address)];
    let all = [(runtime.clone(), config.clone())].into_iter().map(Ok);
    let all = all.chain(others.into_iter().map(|(directory, mut other)| {
        let runtime = open_broker_runtime(&data.join(directory), &other)?;
        let plain = runtime.net.clone();
        let runtime = accept_proxies(&settings, runtime)?;
        let runtime = tls::over_broker(&tls, runtime, &mut other, None)?;
        let runtime = tier::exempt_bucket(runtime, plain, &other);
        Ok((runtime, BrokerConfig { namesrv: config.namesrv.clone(), ..other }))
    }));
    let all = all.collect::<Result<Vec<_>, Failure>>();
    let started = match all {
        Ok(all) => start_all(all, control).await,
        Err(failure) => Err(failure),
    };
    match started {
        Ok(Some(brokers)) => {
            if let Some(chaos) = chaos.clone() {
                namesrv.set_topic_creator(move |topic| chaos.create_topic(topic));
            }
            let failover = chaos.filter(injects_failovers).map(Failover::new);
            Ok(Some(Servers { runtime, began, namesrv, brokers, failover }))
        }
        aborted => {
            namesrv.shutdown().await;
            aborted.map(|_| None)
        }
    }
}

/// Returns true if the faults require a replica group behind a gateway.
pub(super) fn injects_failovers(chaos: &Chaos) -> bool {
    chaos.plan().faults().contains(FaultKind::Failover)
}

/// Starts the brokers in order. If a broker fails to start or is interrupted, stops the others.
async fn start_all(
    all: Vec<(Runtime, BrokerConfig)>,
    control: &Control,
) -> Result<Option<Vec<RunningBroker>>, Failure> {
    let mut started: Vec<RunningBroker> = Vec::new();
    for (runtime, config) in all {
        match RunningBroker::start(runtime, config, control).await {
            Ok(Some(broker)) => started.push(broker),
            aborted => {
                let mut stopped = Ok(());
                for broker in started {
                    stopped = stopped.and(broker.shutdown().await);
                }
                return aborted.and(stopped).map(|()| None);
            }
        }
    }
    Ok(Some(started))
}

impl Servers {
    /// Returns the runtime of the name server and the first broker.
    pub(crate) fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Returns the time since the name server began to start.
    pub(crate) fn uptime(&self) -> Duration {
        self.runtime.clock.monotonic().since(self.began)
    }

    /// Returns the address that the name server listens on.
    pub(crate) fn namesrv_addr(&self) -> SocketAddr {
        self.namesrv.local_addr()
    }

    /// Returns the brokers in startup order.
    pub(crate) fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.iter().map(RunningBroker::broker)
    }

    /// Runs the brokers until all of them have stopped, and returns the first failure.
    pub(crate) async fn run_brokers(&mut self, control: &Control) -> Result<(), Failure> {
        let mut running = tokio::task::JoinSet::new();
        for broker in self.brokers.drain(..) {
            let control = control.clone();
            match self.failover.clone() {
                Some(failover) => {
                    running.spawn(async move { failover.run_replica(broker, &control).await })
                }
                None => running.spawn(async move { broker.run(&control).await }),
            };
        }
        let panicked =
            |error| Err(Failure::from_error("a broker panicked; this is a bug in hotfire", &error));
        let mut result = Ok(());
        while let Some(joined) = running.join_next().await {
            result = result.and(joined.unwrap_or_else(panicked));
        }
        result
    }

    /// Shuts down all servers after a later startup step has failed.
    pub(crate) async fn abort(self) {
        for broker in self.brokers {
            // The caller reports the failure of the startup instead.
            let _ = broker.shutdown().await;
        }
        self.namesrv.shutdown().await;
    }

    /// Shuts down the name server.
    pub(crate) async fn shutdown(self) {
        self.namesrv.shutdown().await;
    }
}
