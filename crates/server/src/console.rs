//! `hotfire console`: serves the web console. `hotfire standalone` also starts the console through
//! this module.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use hotfire_client::{ClientConfig, Credentials};
use hotfire_console::{Console, ConsoleConfig};
use runtime::Runtime;
use runtime_tokio::{StopSignals, TokioRuntime};

use crate::address::{self, namesrv_addresses};
use crate::cli::ConsoleArgs;
use crate::failure::Failure;
use crate::output::announce;
use crate::tls_settings;
use crate::tool::{NAMESRV_DEFAULT, credentials};

/// The value of `--console` that disables the console.
const OFF: &str = "off";

/// Serves the console for an existing cluster until the process is signalled to stop.
pub(crate) async fn run(args: ConsoleArgs, stop: &StopSignals) -> Result<(), Failure> {
    let listen = address::of_flag("--listen", &args.listen)?.to_string();
    let mut namesrv = namesrv_addresses(args.servers.namesrv)?;
    if namesrv.is_empty() {
        namesrv.push(NAMESRV_DEFAULT.to_owned());
    }
    // The console stores no files, so the root directory is irrelevant.
    let mut runtime = TokioRuntime::open(Path::new("."))
        .map_err(|error| Failure::from_error("cannot start", &error))?;
    tls_settings::connect(&mut runtime)?;
    let cluster = namesrv.join(";");
    let config = config(listen.clone(), args.host, namesrv, credentials()?);
    let console = Console::start(&runtime, config).await.map_err(|error| {
        Failure::from_error(format!("cannot listen on {listen}; nothing was started"), &error)
            .remedy("free the address, or give another one with --listen HOST:PORT")
    })?;
    let mut lines = vec![
        format!("console        {}", url(console.local_addr())),
        format!("  name server  {cluster}"),
    ];
    if !console.local_addr().ip().is_loopback() {
        lines.push("  read-only until the brokers have accounts (aclEnable)".to_owned());
    }
    announce(&lines);
    let signal = stop.requested().await;
    tracing::info!(signal, "stopping");
    console.shutdown().await;
    Ok(())
}

/// Starts the console of `hotfire standalone`, and returns it with a status for the startup banner.
/// A console that fails to start is not an error, so that the brokers keep running.
pub(crate) async fn beside(
    runtime: &Runtime,
    listen: &str,
    namesrv: &str,
) -> (Option<Console>, String) {
    if listen == OFF {
        return (None, "none".to_owned());
    }
    let credentials = credentials().unwrap_or_else(|failure| {
        tracing::warn!(?failure, "the console has no account");
        None
    });
    let config = config(listen.to_owned(), Vec::new(), vec![namesrv.to_owned()], credentials);
    match Console::start(runtime, config).await {
        Ok(console) => {
            let url = url(console.local_addr());
            (Some(console), url)
        }
        Err(error) => (None, format!("none: {error}; give another address with --console")),
    }
}

/// Validates and normalizes the value of `--console`.
pub(crate) fn check(listen: &str) -> Result<String, Failure> {
    match listen {
        OFF => Ok(OFF.to_owned()),
        listen => Ok(address::of_flag("--console", listen)?.to_string()),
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
        let local: IpAddr = crate::machine::address();
        shown.set_ip(local);
    }
    format!("http://{shown}/")
}
