//! The servers: check the addresses, start, announce where they listen, wait for the end, drain, stop.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use broker::{Broker, BrokerConfig, Peers, Role};
use ha::Election;
use namesrv::{Namesrv, NamesrvConfig};
use runtime::Runtime;
use runtime::sync::{Either, race};
use runtime_tokio::{StopSignals, TokioRuntime, raise_open_files};
use store::StorePaths;
use tokio::net::TcpSocket;

use crate::address::{self, Address};
use crate::broker_config::{ELECTION_TICK_MS, Place, broker_config};
use crate::cli::{BrokerArgs, NamesrvArgs, StandaloneArgs};
use crate::config::{self, Settings};
use crate::console;
use crate::failure::Failure;
use crate::machine;
use crate::open_files;
use crate::output::announce;
use crate::recovering::Recovering;
use crate::store_paths::{acl_file, directories, store_paths};
use crate::tls_settings;

/// Where a name server and its broker keep their files when nobody says.
const DATA_DEFAULT: &str = "./hotfire-data";
/// Where a name server alone keeps its files when nobody says.
const NAMESRV_DATA_DEFAULT: &str = "./hotfire-namesrv";
/// Where the slave of `standalone --replicas 2` keeps its files, below the master's.
const SLAVE_DATA: &str = "slave";
/// How long a start that is interrupted may go on, so that it ends with a clean shutdown. A recovery
/// that takes longer is left where it is; the next start begins it again.
const INTERRUPTED_START_MAX: Duration = Duration::from_secs(3);

/// A name server and a broker in this process.
pub(crate) async fn standalone(args: StandaloneArgs, stop: &StopSignals) -> Result<(), Failure> {
    let settings = load(config::Role::Broker, &args.config)?;
    let data = data_dir(args.data, &settings);
    let namesrv = address::of_flag("--namesrv", &args.namesrv)?;
    let listen = address::of_flag_if_given("--listen", args.listen)?;
    let console = console::check(&args.console)?;
    let place = Place { listen, host_default: "127.0.0.1", namesrv: Vec::new() };
    let mut config = broker_config(&settings, place)?;
    config.store.paths = store_paths(&settings, &data)?;
    config.acl_file = acl_file(&settings, args.config.file.as_deref());
    // Each with its directory below the first one's.
    let others: Vec<(String, BrokerConfig)> = match (args.cluster, args.replicas) {
        (Some(count), _) => electing(&mut config, count)?,
        (None, 1) => Vec::new(),
        (None, _) => vec![(SLAVE_DATA.to_owned(), beside(&mut config)?)],
    };
    let mut wanted = vec![namesrv.to_string()];
    for broker in [&config].into_iter().chain(others.iter().map(|(_, other)| other)) {
        wanted.push(broker.listen.clone());
        wanted.extend(broker.ha_listen.clone());
    }
    let addresses: Vec<&str> = wanted.iter().map(String::as_str).collect();
    check_free(&addresses).await?;
    let runtime = open(&data, &config.store.paths, &config.acl_file)?;
    let tls = tls_settings::start(&runtime, &settings, &args.config)?;
    let runtime =
        tls_settings::over(&tls, runtime, &[&config.metrics_listen, &Some(console.clone())]);
    let begin = runtime.clock.monotonic();
    let namesrv = NamesrvConfig {
        listen: namesrv.to_string(),
        properties: Settings::check(config::Role::Namesrv, Vec::new())?.all(),
        ..NamesrvConfig::default()
    };
    let namesrv = start_namesrv(&runtime, namesrv).await?;
    let address = namesrv.local_addr().to_string();
    let configured = settings.text("namesrvAddr");
    if !configured.is_empty() && configured != address {
        tracing::warn!("namesrvAddr={configured} has no effect: standalone brings its own");
    }
    config.namesrv = vec![reachable(&address)];
    let all = [(runtime.clone(), config.clone())].into_iter().map(Ok);
    let all = all.chain(others.into_iter().map(|(directory, other)| {
        let runtime = open(&data.join(directory), &StorePaths::default(), &other.acl_file)?;
        let runtime = tls_settings::over(&tls, runtime, &[&other.metrics_listen]);
        Ok((runtime, BrokerConfig { namesrv: config.namesrv.clone(), ..other }))
    }));
    let all = all.collect::<Result<Vec<_>, Failure>>();
    let started = match all {
        Ok(all) => start_all(all, stop).await,
        Err(failure) => Err(failure),
    };
    let started = match started {
        Ok(Some(started)) => started,
        ended => {
            namesrv.shutdown().await;
            return ended.map(drop);
        }
    };
    let (console, console_at) = console::beside(&runtime, &console, &reachable(&address)).await;
    let took = runtime.clock.monotonic().since(begin);
    let mut lines = vec![
        format!("hotfire {} is ready after {took:.1?}", env!("CARGO_PKG_VERSION")),
        format!("  name server  {address}"),
    ];
    for (number, (_, broker, _)) in started.iter().enumerate() {
        let what = if number > 0 && args.cluster.is_none() { "slave " } else { "broker" };
        lines.push(format!("  {what}       {}", broker.local_addr()));
        if number == 0 {
            lines.push(format!("  console      {console_at}"));
            lines.push(format!("  metrics      {}", metrics(broker)));
        }
    }
    lines.extend([
        format!("  store        {}", data.display()),
        "Next, in another terminal:".to_owned(),
        next_command(&reachable(&address)),
    ]);
    announce(&lines);
    let mut serving = tokio::task::JoinSet::new();
    for (runtime, broker, config) in started {
        let stop = stop.clone();
        serving.spawn(async move { serve(&runtime, broker, &config, &stop).await });
    }
    let mut ended = Ok(());
    while let Some(one) = serving.join_next().await {
        let bug = |error| Err(Failure::from_error("a bug of hotfire ended a broker", &error));
        ended = ended.and(one.unwrap_or_else(bug));
    }
    if let Some(console) = console {
        console.shutdown().await;
    }
    namesrv.shutdown().await;
    ended
}

type Started = (Runtime, Broker, BrokerConfig);

/// Starts brokers one after the other; all or none. `None` when the operator ended that.
async fn start_all(
    all: Vec<(Runtime, BrokerConfig)>,
    stop: &StopSignals,
) -> Result<Option<Vec<Started>>, Failure> {
    let mut started: Vec<Started> = Vec::new();
    for (runtime, config) in all {
        match start_broker(&runtime, config.clone(), stop).await {
            Ok(Some(broker)) => started.push((runtime, broker, config)),
            ended => {
                let mut stopped = Ok(());
                for (_, broker, _) in started {
                    stopped = stopped.and(stop_broker(broker).await);
                }
                return ended.map(|_| None).and_then(|none| stopped.map(|()| none));
            }
        }
    }
    Ok(Some(started))
}

/// Makes the broker one of `count` that elect their leader; the others, each with its directory.
fn electing(first: &mut BrokerConfig, count: u16) -> Result<Vec<(String, BrokerConfig)>, Failure> {
    let members = (0..u32::from(count)).map(|number| neighbour(first, number));
    let mut members = members.collect::<Result<Vec<BrokerConfig>, Failure>>()?;
    let addresses = members.iter().filter_map(|member| member.ha_listen.clone());
    let addresses: BTreeMap<u64, String> = (1..).zip(addresses).collect();
    for (own, member) in (1..).zip(&mut members) {
        member.peers = Some(Peers {
            group: member.name.clone(),
            own,
            addresses: addresses.clone(),
            preferred: None,
            write_names: true,
            tick_ms: ELECTION_TICK_MS,
        });
    }
    let others = members.split_off(1);
    *first = members.remove(0);
    Ok((2..).map(|number| format!("member-{number}")).zip(others).collect())
}

/// The configuration of a slave beside this master, which waits for it from now on unless the operator
/// says otherwise.
fn beside(master: &mut BrokerConfig) -> Result<BrokerConfig, Failure> {
    let slave = neighbour(master, 1)?;
    if master.ha_listen.is_none() {
        master.role = Role::SyncMaster;
        master.ha_listen = neighbour(master, 0)?.ha_listen;
    }
    master.ha_optional = false;
    Ok(BrokerConfig {
        role: Role::Slave,
        id: 1,
        configured_id: 1,
        ha_master: master.ha_listen.clone(),
        ha_optional: false,
        ..slave
    })
}

/// The same broker, on this machine, too: its ports are 10 above the ones before.
fn neighbour(of: &BrokerConfig, number: u32) -> Result<BrokerConfig, Failure> {
    let listen = Address::parse(&of.listen);
    let port = listen.as_ref().ok().and_then(|listen| listen.port.parse().ok());
    let (Ok(listen), Some(port @ 1..=65_000)) = (listen, port) else {
        return Err(Failure::new("several brokers need ports beside the first one's")
            .remedy("give --listen HOST:PORT with a port from 1 to 65000"));
    };
    let port = port + 10 * number;
    let at = |port: u32| Address::new(&listen.host, &port.to_string()).to_string();
    let mut broker = BrokerConfig {
        listen: at(port),
        ha_listen: Some(at(port + 1)),
        metrics_listen: (0..number)
            .try_fold(of.metrics_listen.clone(), |address, _| Some(next_port(&address?)))
            .flatten(),
        ..of.clone()
    };
    if number > 0 {
        // Below its own root, wherever the first one's parts are.
        broker.store.paths = StorePaths::default();
    }
    if let Some(advertised) = &mut broker.advertise
        && let Some((host, _)) = advertised.rsplit_once(':')
    {
        *advertised = format!("{host}:{port}");
    }
    Ok(broker)
}

/// The same host with the port after this one.
fn next_port(address: &str) -> Option<String> {
    let address = Address::parse(address).ok()?;
    let port = address.port.parse::<u16>().ok()?;
    // 0 takes any that is free.
    let port = if port == 0 { 0 } else { port.checked_add(1)? };
    Some(Address::new(&address.host, &port.to_string()).to_string())
}

/// A name server alone.
pub(crate) async fn namesrv(args: NamesrvArgs, stop: &StopSignals) -> Result<(), Failure> {
    let settings = load(config::Role::Namesrv, &args.config)?;
    let (root, kv_config_path) = kv_config_place(args.data, &settings);
    let listen = address::of_flag_if_given("--listen", args.listen)?
        .unwrap_or_else(|| Address::new("0.0.0.0", &settings.number("listenPort").to_string()))
        .to_string();
    check_free(&[&listen]).await?;
    let runtime = open(&root, &StorePaths::default(), &None)?;
    let tls = tls_settings::start(&runtime, &settings, &args.config)?;
    let runtime = tls_settings::over(&tls, runtime, &[]);
    let namesrv = start_namesrv(
        &runtime,
        NamesrvConfig {
            listen,
            kv_config_path,
            order_message_enable: settings.flag("orderMessageEnable"),
            properties: settings.all(),
            ..NamesrvConfig::default()
        },
    )
    .await?;
    let address = namesrv.local_addr().to_string();
    announce(&[
        format!("name server  {address}"),
        "Next, in another terminal:".to_owned(),
        format!("  {} broker -n {}", program(), reachable(&address)),
    ]);
    let signal = stop.requested().await;
    tracing::info!(signal, "stopping");
    namesrv.shutdown().await;
    Ok(())
}

/// A broker alone.
pub(crate) async fn broker(args: BrokerArgs, stop: &StopSignals) -> Result<(), Failure> {
    let settings = load(config::Role::Broker, &args.config)?;
    let namesrv = match (args.namesrv, settings.text("namesrvAddr")) {
        (None, configured) if !configured.is_empty() => {
            address::list(&configured).map_err(|expected| {
                settings.refuse("namesrvAddr", &format!("{configured}: {expected}"))
            })?
        }
        (flag, _) => address::namesrv_addresses(flag)?,
    };
    if namesrv.is_empty() {
        return Err(Failure::new("a broker needs at least one name server")
            .remedy("give -n HOST:PORT, or run `hotfire standalone`, which brings its own"));
    }
    let data = data_dir(args.data, &settings);
    let listen = address::of_flag_if_given("--listen", args.listen)?;
    let place = Place { listen, host_default: "0.0.0.0", namesrv: namesrv.clone() };
    let mut config = broker_config(&settings, place)?;
    config.store.paths = store_paths(&settings, &data)?;
    config.acl_file = acl_file(&settings, args.config.file.as_deref());
    check_free(&[&config.listen]).await?;
    let runtime = open(&data, &config.store.paths, &config.acl_file)?;
    let tls = tls_settings::start(&runtime, &settings, &args.config)?;
    let runtime = tls_settings::over(&tls, runtime, &[&config.metrics_listen]);
    let Some(broker) = start_broker(&runtime, config.clone(), stop).await? else { return Ok(()) };
    announce(&[
        format!("broker        {}", broker.local_addr()),
        format!("  advertised  {}", broker.advertised_addr()),
        format!("  registers   {}", namesrv.join(";")),
        format!("  metrics     {}", metrics(&broker)),
        format!("  store       {}", data.display()),
        "Next, in another terminal:".to_owned(),
        next_command(&namesrv.join(";")),
    ]);
    serve(&runtime, broker, &config, stop).await
}

/// Lets the broker serve until the operator ends it or it fails. One that has become a master or a slave
/// is started anew as what it is now.
async fn serve(
    runtime: &Runtime,
    mut broker: Broker,
    config: &BrokerConfig,
    stop: &StopSignals,
) -> Result<(), Failure> {
    loop {
        match race(broker.changed(), until_the_end(&broker, stop)).await {
            Either::Right(ended) => return ended.and(stop_broker(broker).await),
            Either::Left(()) => tracing::info!("starting anew in another role"),
        }
        let mut election = broker.election();
        if let Err(error) = broker.stop().await {
            tracing::warn!(%error, "the store recovers at this start");
            if let Some(election) = election.take() {
                // What it had confirmed may be lost with that.
                election.shutdown(false).await;
            }
        }
        drop(broker);
        match start_broker_in(runtime, config.clone(), election, stop).await? {
            Some(started) => broker = started,
            None => return Ok(()),
        }
    }
}

/// Where Prometheus finds them.
fn metrics(broker: &Broker) -> String {
    let address = broker.metrics_addr();
    address.map_or_else(|| "none".to_owned(), |address| format!("http://{address}/metrics"))
}

fn load(role: config::Role, args: &crate::cli::ConfigArgs) -> Result<Settings, Failure> {
    let settings = config::load(role, args.file.as_deref(), &args.set)?;
    for warning in settings.warnings() {
        tracing::warn!("{warning}");
    }
    Ok(settings)
}

/// The root of the store: the flag, then the key, then the default.
pub(crate) fn data_dir(flag: Option<PathBuf>, settings: &Settings) -> PathBuf {
    flag.unwrap_or_else(|| match settings.text("storePathRootDir") {
        root if root.is_empty() => PathBuf::from(DATA_DEFAULT),
        root => PathBuf::from(root),
    })
}

/// The root of a name server's disk, and below it the file of its key-value configuration.
fn kv_config_place(flag: Option<PathBuf>, settings: &Settings) -> (PathBuf, String) {
    let configured = PathBuf::from(settings.text("kvConfigPath"));
    match (flag, configured.parent(), configured.file_name()) {
        (None, Some(parent), Some(file)) => {
            let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
            (parent.to_owned(), file.to_string_lossy().into_owned())
        }
        (flag, ..) => {
            let root = flag.unwrap_or_else(|| PathBuf::from(NAMESRV_DATA_DEFAULT));
            (root, "kvConfig.json".to_owned())
        }
    }
}

fn open(root: &Path, paths: &StorePaths, acl_file: &Option<String>) -> Result<Runtime, Failure> {
    if let Err(error) = raise_open_files() {
        tracing::warn!(%error, "the limit of open files stays as it is");
    }
    TokioRuntime::open_with(root, &directories(paths, acl_file)).map_err(|error| {
        Failure::from_error("cannot use the data directory", &error)
            .remedy("give a directory that this user may write to, with --data DIR")
    })
}

async fn start_namesrv(runtime: &Runtime, config: NamesrvConfig) -> Result<Namesrv, Failure> {
    Namesrv::start(runtime, config).await.map_err(|error| {
        Failure::from_error("the name server did not start", &error)
            .remedy("free the address, or give another one")
    })
}

/// Fails when an address cannot be had, before anything is written.
async fn check_free(addresses: &[&str]) -> Result<(), Failure> {
    let net = open(Path::new("."), &StorePaths::default(), &None)?.net;
    for address in addresses {
        let found = net.resolve(address).await;
        let bound = found.and_then(|found| {
            let results = found.into_iter().map(bind);
            results.reduce(|first, next| first.or(next)).unwrap_or(Ok(()))
        });
        bound.map_err(|error| {
            Failure::from_error(format!("cannot listen on {address}; nothing was started"), &error)
                .remedy("free the address, or give another one")
        })?;
    }
    Ok(())
}

/// Takes an address for a moment, without listening: nobody may connect before the data is there.
fn bind(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

/// Starts the broker; `None` when the operator ended that before it was done.
async fn start_broker(
    runtime: &Runtime,
    config: BrokerConfig,
    stop: &StopSignals,
) -> Result<Option<Broker>, Failure> {
    start_broker_in(runtime, config, None, stop).await
}

/// The same for one whose election goes on; `None` when the operator ended that before it was done.
async fn start_broker_in(
    runtime: &Runtime,
    mut config: BrokerConfig,
    election: Option<Election>,
    stop: &StopSignals,
) -> Result<Option<Broker>, Failure> {
    let (recovering, watch) = Recovering::watch(runtime);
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
    let started = match race(starting.as_mut(), stop.requested()).await {
        Either::Left(started) => Some(started),
        Either::Right(signal) => {
            tracing::info!(signal, "stopping before the broker is ready");
            runtime.clock.timeout(INTERRUPTED_START_MAX, starting).await.ok()
        }
    };
    recovering.finish().await;
    match started {
        Some(Ok(broker)) => Ok(Some(broker)),
        Some(Err(error)) => Err(Failure::from_error("the broker did not start", &error)),
        None => {
            tracing::warn!("the recovery is not finished; the next start begins it again");
            Ok(None)
        }
    }
}

/// Waits for the operator, or for a broker that cannot go on.
async fn until_the_end(broker: &Broker, stop: &StopSignals) -> Result<(), Failure> {
    match race(broker.failed(), stop.requested()).await {
        Either::Left(reason) => {
            tracing::error!(reason, "the broker failed");
            Err(Failure::new("the broker failed and stopped")
                .because(reason)
                .remedy("check the disk, then start again: it recovers what it acknowledged"))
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
        .map_err(|error| Failure::from_error("the broker did not stop cleanly", &error))
}

/// An address to dial for one that is listened on.
fn reachable(address: &str) -> String {
    match address.strip_prefix("0.0.0.0:").or_else(|| address.strip_prefix("[::]:")) {
        Some(port) => Address::new(&machine::address().to_string(), port).to_string(),
        None => address.to_owned(),
    }
}

/// The first thing to try with a cluster.
fn next_command(namesrv: &str) -> String {
    let program = program();
    let flag = match namesrv {
        "127.0.0.1:9876" => String::new(),
        other => format!(" -n '{other}'"),
    };
    format!(
        "  echo hello | {program} produce{flag} --topic demo\n  \
         {program} consume{flag} --topic demo --from first --max 1"
    )
}

/// This program as it was called.
fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "hotfire".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_directory_is_the_flag_then_the_key_then_the_default() {
        let none = config::load(config::Role::Broker, None, &[]).unwrap();
        let set = ["storePathRootDir=/srv/store".to_owned()];
        let key = config::load(config::Role::Broker, None, &set).unwrap();
        assert_eq!(data_dir(None, &none), Path::new(DATA_DEFAULT));
        assert_eq!(data_dir(None, &key), Path::new("/srv/store"));
        assert_eq!(data_dir(Some("d".into()), &key), Path::new("d"));
    }

    #[test]
    fn a_name_server_keeps_its_table_where_the_key_says() {
        let set = ["kvConfigPath=/home/me/namesrv/kv.json".to_owned()];
        let key = config::load(config::Role::Namesrv, None, &set).unwrap();
        let place = kv_config_place(None, &key);
        assert_eq!(place, ("/home/me/namesrv".into(), "kv.json".to_owned()));
        let place = kv_config_place(Some("d".into()), &key);
        assert_eq!(place, ("d".into(), "kvConfig.json".to_owned()));
    }
}
