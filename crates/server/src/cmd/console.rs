//! `hotfire console`: serves the web console. `hotfire standalone` also starts the console through
//! this module.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use broker::BrokerConfig;
use clap::Args;
use hotfire_client::{ClientConfig, Credentials};
use hotfire_console::{Console, ConsoleConfig};
use runtime::Runtime;
use runtime_tokio::TokioRuntime;
use tokio::sync::watch;

use super::common::args::NameServers;
use super::common::tool::{credentials, name_servers};
use super::setup::files::certificate_names;
use crate::config::address;
use crate::failure::Failure;
use crate::node::control::Control;
use crate::node::tls;
use crate::term::output::announce_server;

/// The value of `--console` that disables the console.
const OFF: &str = "off";

/// Arguments of `console`.
#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Listen on this address. On a non-loopback address the console is read-only unless the
    /// brokers have ACLs enabled
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8082")]
    pub(crate) listen: String,
    /// Accept this host name in browser requests, in addition to IP addresses and localhost. Can be
    /// repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) host: Vec<String>,
}

/// Serves the console for an existing cluster until the process is signalled to stop.
pub(crate) async fn run(args: ConsoleArgs, control: &Control) -> Result<(), Failure> {
    let listen = address::parse_flag("--listen", &args.listen)?.to_string();
    let namesrv = name_servers(args.servers.namesrv)?;
    // The console stores no files, so the root directory is irrelevant.
    let mut runtime = TokioRuntime::open(Path::new("."))
        .map_err(|error| Failure::from_error("failed to start the console", &error))?;
    tls::connect(&mut runtime)?;
    let cluster = namesrv.join(";");
    let config = config(listen.clone(), args.host, namesrv, credentials()?);
    let console = Console::start(&runtime, config).await.map_err(|error| {
        Failure::from_error(format!("failed to listen on {listen}; nothing was started"), &error)
            .remedy("stop the process that uses the address, or pass another address with --listen")
    })?;
    let mut lines = vec![
        format!("console        {}", url(console.local_addr())),
        format!("  name server  {cluster}"),
    ];
    if !console.local_addr().ip().is_loopback() {
        lines.push("  read-only unless the brokers have ACLs enabled (aclEnable)".to_owned());
    }
    announce_server(&lines);
    let signal = control.stop_requested().await;
    tracing::info!(signal, "stopping");
    console.shutdown().await;
    Ok(())
}

/// Starts the console of `hotfire standalone`, and returns it with a status for the startup banner.
/// A console that fails to start is not an error, so that the brokers keep running.
pub(crate) async fn start_standalone(
    runtime: &Runtime,
    listen: &str,
    namesrv: &str,
) -> (Option<Console>, String) {
    if listen == OFF {
        return (None, "none".to_owned());
    }
    let credentials = credentials().unwrap_or_else(|failure| {
        tracing::warn!(
            ?failure,
            "failed to read the ACL credentials; the console runs without them"
        );
        None
    });
    let config = config(listen.to_owned(), Vec::new(), vec![namesrv.to_owned()], credentials);
    match Console::start(runtime, config).await {
        Ok(console) => {
            let url = url(console.local_addr());
            (Some(console), url)
        }
        Err(error) => (None, format!("none: {error}; pass another address with --console")),
    }
}

/// The console of `hotfire node`.
pub(crate) struct NodeConsole {
    runtime: Runtime,
    host: String,
    config: ConsoleConfig,
    running: Option<Console>,
}

impl NodeConsole {
    pub(crate) fn new(
        runtime: &Runtime,
        listen: String,
        host: String,
        broker: &BrokerConfig,
    ) -> Self {
        let config = config(
            listen,
            vec![host.clone()],
            broker.namesrv.clone(),
            broker.monitor_credentials(),
        );
        Self { runtime: runtime.clone(), host, config, running: None }
    }

    /// Starts the console. Returns its URL, or the reason why it does not run.
    pub(crate) async fn start(&mut self) -> String {
        if self.config.listen == OFF {
            return "none".to_owned();
        }
        if let Some(names) = self.read_names().await {
            self.config.names = names;
        }
        match Console::start(&self.runtime, self.config.clone()).await {
            Ok(console) => {
                self.running = Some(console);
                format!("https://{}/", self.config.listen)
            }
            Err(error) => format!("none: {error}; pass another address with --console"),
        }
    }

    /// Passes the current name servers and aliases to the console, until the broker stops.
    pub(crate) async fn follow(&self, mut published: watch::Receiver<Vec<String>>) {
        let Some(console) = &self.running else { return };
        while published.changed().await.is_ok() {
            console.set_namesrv(&published.borrow_and_update());
            if let Some(names) = self.read_names().await {
                console.set_names(names);
            }
        }
    }

    pub(crate) async fn shutdown(self) {
        if let Some(console) = self.running {
            console.shutdown().await;
        }
    }

    /// Returns the host and its aliases, or `None` while the certificate is unreadable.
    async fn read_names(&self) -> Option<Vec<String>> {
        // This task also supervises the broker, so a stalled disk must not block it.
        let mut names = tokio::task::spawn_blocking(certificate_names).await.unwrap_or_default();
        if names.is_empty() {
            return None;
        }
        names.push(self.host.clone());
        Some(names)
    }
}

/// Validates and normalizes the value of `--console`.
pub(crate) fn check(listen: &str) -> Result<String, Failure> {
    match listen {
        OFF => Ok(OFF.to_owned()),
        listen => Ok(address::parse_flag("--console", listen)?.to_string()),
    }
}

fn config(
    listen: String,
    names: Vec<String>,
    namesrv: Vec<String>,
    credentials: Option<Credentials>,
) -> ConsoleConfig {
    let client = ClientConfig { credentials, ..ClientConfig::new(namesrv) };
    ConsoleConfig { listen, names, client }
}

/// Returns the console's URL, replacing a wildcard address with this machine's address.
fn url(address: SocketAddr) -> String {
    let mut shown = address;
    if address.ip().is_unspecified() {
        let local: IpAddr = crate::config::machine::address();
        shown.set_ip(local);
    }
    format!("http://{shown}/")
}
