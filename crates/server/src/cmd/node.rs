//! `hotfire node`: runs one host of a cluster from its directory.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::net::{IpAddr, TcpListener, ToSocketAddrs};
use std::path::{Path, PathBuf};

use clap::Args;

use super::broker::{self, BrokerArgs, PreparedBroker};
use super::common::banner::{grpc_address, metrics_url};
use super::console;
use super::namesrv::{self, NamesrvArgs};
use super::setup::files::{self, ACCOUNTS, BROKER_CONF, CLUSTER_ID, GATEWAY_CONF, NAMESRV_CONF};
use crate::config::address::Address;
use crate::config::{self, ConfigArgs, Role, SettingArgs, Settings};
use crate::failure::Failure;
use crate::node::broker::RunningBroker;
use crate::node::control::Control;
use crate::node::startup::check_free;
use crate::node::tls::require_certificate_for;
use crate::term::output::announce_server;

/// The file in a store that names its member and its cluster.
const OWNER_FILE: &str = "node.id";

/// Arguments of `node`.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Directory of this host. Relative paths in its files start there
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Keep the store in this directory [default: storePathRootDir, then data in the host's directory]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Serve the web console on this address, or disable it with `off` [default: port 8082 of the host]
    #[arg(long, value_name = "HOST:PORT")]
    console: Option<String>,
    /// Set a configuration key of the broker or gateway, overriding its file. Can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
}

/// Makes the host's directory the working directory. For a gateway's directory, returns the command
/// line to run instead of [`run`].
pub(crate) fn enter(args: &mut NodeArgs) -> Result<Option<Vec<OsString>>, Failure> {
    let what = format!("failed to run the node in {}", args.directory.display());
    let failed = |error: std::io::Error| Failure::from_error(&what, &error).usage_error();
    args.data = args.data.as_ref().map(std::path::absolute).transpose().map_err(failed)?;
    std::env::set_current_dir(&args.directory).map_err(failed)?;
    if Path::new(GATEWAY_CONF).exists() {
        if args.data.is_some() || args.console.is_some() {
            return Err(Failure::new("a gateway has neither --data nor --console").usage_error());
        }
        let command = ["hotfire", "gateway", "-c", GATEWAY_CONF].map(str::to_owned);
        let overrides = args.set.iter().map(|pair| format!("--set={pair}"));
        return Ok(Some(command.into_iter().chain(overrides).map(OsString::from).collect()));
    }
    match [BROKER_CONF, CLUSTER_ID].into_iter().find(|name| !Path::new(name).exists()) {
        None => Ok(None),
        Some(name) => Err(Failure::new(what)
            .because(format!("{name} is missing"))
            .remedy("pass the directory that `hotfire cluster init` wrote for this host")
            .usage_error()),
    }
}

/// Runs the servers until the broker fails or the process is signalled to stop.
pub(crate) async fn run(args: NodeArgs, control: &Control) -> Result<(), Failure> {
    let sources = ConfigArgs { file: Some(BROKER_CONF.into()), set: args.set };
    let settings = config::load(Role::Broker, sources.file.as_deref(), &sources.set)?;
    // Only the nodes of the first replica group run name servers.
    let namesrv_file = Some(Path::new(NAMESRV_CONF)).filter(|file| file.exists());
    let namesrv_settings =
        namesrv_file.map(|file| config::load(Role::Namesrv, Some(file), &[])).transpose()?;
    check_complete(&settings, namesrv_settings.as_ref())?;
    require_certificate_for(settings.text("brokerIP1"));
    let default_console = Address::new(&settings.bind_host("0.0.0.0"), "8082");
    let console_listen =
        console::check(&args.console.unwrap_or_else(|| default_console.to_string()))?;
    check_host(&default_console.host)?;
    for server in [&settings].into_iter().chain(&namesrv_settings) {
        let port = server.number("listenPort").to_string();
        let address = Address::new(&server.bind_host("0.0.0.0"), &port).to_string();
        let remedy = "check whether this node or another server is already running";
        check_free(&[&address]).await.map_err(|failure| failure.remedy(remedy))?;
    }
    let data =
        args.data.or_else(|| settings.text("storePathRootDir").is_empty().then(|| "data".into()));
    let broker_args = BrokerArgs { data, config: sources, ..BrokerArgs::default() };
    let PreparedBroker { runtime, mut config, data } =
        broker::prepare(broker_args, Some(&console_listen)).await?;
    let member = settings.text("dLegerSelfId");
    let namesrv = if let Some(namesrv_settings) = &namesrv_settings {
        claim_store(&data, &member)?;
        let (namesrv, _) = namesrv::start(NamesrvArgs {
            data: (!namesrv_settings.is_set("kvConfigPath")).then(|| data.join("namesrv")),
            config: ConfigArgs { file: Some(NAMESRV_CONF.into()), set: Vec::new() },
            ..NamesrvArgs::default()
        })
        .await?;
        config.follow_member_name_servers(namesrv.local_addr().port());
        Some(namesrv)
    } else {
        claim_store(&data, &format!("{member} of {}", config.name))?;
        None
    };
    let namesrv_address = namesrv.as_ref().map(|namesrv| namesrv.local_addr().to_string());
    let host = settings.text("brokerIP1");
    let mut console = console::NodeConsole::new(&runtime, console_listen, host, &config);
    let console_url = console.start().await;
    let (publisher, name_servers) = tokio::sync::watch::channel(config.namesrv.clone());
    let result = match RunningBroker::start(runtime, config, control).await {
        Ok(Some(running)) => {
            announce_server(&[
                format!("name server  {}", namesrv_address.as_deref().unwrap_or("none")),
                format!("broker       {}", running.broker().local_addr()),
                format!("  gRPC       {}", grpc_address(running.broker())),
                format!("  metrics    {}", metrics_url(running.broker())),
                format!("  store      {}", std::path::absolute(&data).unwrap_or(data).display()),
                format!("console      {console_url}"),
                "Next, start the other nodes, and run `hotfire cluster check`.".to_owned(),
            ]);
            let serving = running.run_publishing(control, Some(publisher));
            tokio::join!(serving, console.follow(name_servers)).0
        }
        aborted => aborted.map(drop),
    };
    console.shutdown().await;
    if let Some(namesrv) = namesrv {
        namesrv.shutdown().await;
    }
    result
}

/// Refuses an incomplete copy, whose defaults would start a second master or an open name server.
fn check_complete(broker: &Settings, namesrv: Option<&Settings>) -> Result<(), Failure> {
    let is_empty = |name: &&str| std::fs::metadata(name).is_ok_and(|file| file.len() == 0);
    let is_unset = |key: &&str| broker.text(key).is_empty();
    let own_prefix = Address::new(&broker.text("brokerIP1"), "").to_string();
    let is_own = |entry: &str| entry.trim().starts_with(&own_prefix);
    let cause = if let Some(name) = [CLUSTER_ID, ACCOUNTS].into_iter().find(is_empty) {
        format!("{name} is empty")
    } else if let Some(key) = ["brokerIP1", "dLegerSelfId"].into_iter().find(is_unset) {
        format!("{BROKER_CONF} does not set {key}")
    } else if namesrv.is_none() && broker.text("namesrvAddr").split(';').any(is_own) {
        format!("{NAMESRV_CONF} is missing")
    } else if broker.is_set("clusterSecretFile")
        && namesrv.is_some_and(|namesrv| !namesrv.is_set("clusterSecretFile"))
    {
        format!("{NAMESRV_CONF} does not set clusterSecretFile")
    } else {
        return Ok(());
    };
    Err(Failure::new("the node's directory is incomplete")
        .because(cause)
        .remedy("copy that file to this host again")
        .usage_error())
}

/// Fails unless `host` is an address of this machine.
fn check_host(host: &str) -> Result<(), Failure> {
    let resolved = (host, 0).to_socket_addrs().map_err(|error| {
        Failure::from_error(format!("failed to resolve {host}"), &error)
            .remedy("add the name to DNS or to /etc/hosts")
    })?;
    let addresses = Vec::from_iter(resolved);
    if TcpListener::bind(addresses.as_slice())
        .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    {
        return Err(Failure::new(format!("this directory belongs to the host {host}"))
            .because("this machine does not have that host's address")
            .remedy(
                "use this machine's own directory; with NAT, set bindAddress and \
                 metricsPromExporterHost to a local address in both .conf files",
            )
            .usage_error());
    }
    if host.parse::<IpAddr>().is_err() && addresses.iter().any(|address| address.ip().is_loopback())
    {
        tracing::warn!(
            "{host} resolves to a loopback address, which other hosts cannot reach; correct \
             /etc/hosts, or set bindAddress in both .conf files"
        );
    }
    Ok(())
}

/// Records the owner of a store, and refuses the store of another member or cluster. Unlike the
/// comparison of logs between members, this check needs no running peer.
fn claim_store(data: &Path, member: &str) -> Result<(), Failure> {
    let own = format!("member {member} of cluster {}", files::read(Path::new(CLUSTER_ID))?.trim());
    let path = data.join(OWNER_FILE);
    if !path.exists() {
        return files::write(&path, &format!("{own}\n"));
    }
    let recorded = files::read(&path)?;
    if recorded.trim() == own {
        return Ok(());
    }
    Err(Failure::new(format!("the store in {} belongs to another node", data.display()))
        .because(format!("{OWNER_FILE} names {}, but this node is {own}", recorded.trim()))
        .remedy("mount this node's volume, or move the store aside to start with an empty store")
        .usage_error())
}
