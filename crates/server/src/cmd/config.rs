//! `hotfire config`: lists the configuration keys, or validates a configuration file.

use std::path::{Path, PathBuf};

use broker::BrokerConfig;
use clap::{Args, Subcommand};
use runtime_tokio::TokioRuntime;
use serde_json::{Value, json};

use crate::config::auth;
use crate::config::broker::{Endpoints, broker_config};
use crate::config::gateway::{GatewayOptions, gateway_config};
use crate::config::machine::ThisMachine;
use crate::config::paths::{acl_file, data_dir, store_paths};
use crate::config::tls::TlsSources;
use crate::config::{self, ConfigError, Role, Settings, address, known, replicas};
use crate::failure::Failure;
use crate::node::{proxy_protocol, tls};
use crate::term::output;

/// Arguments of `config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigCommandArgs {
    #[command(subcommand)]
    pub(crate) command: Option<ConfigCommand>,
}

/// Subcommands of `config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate a configuration file with its ACL and TLS files, and list its effective and ignored
    /// settings, without starting a server. Exit code: 0 valid, 2 invalid
    Check(ConfigCheckArgs),
}

/// Arguments of `config check`.
#[derive(Debug, Args)]
pub(crate) struct ConfigCheckArgs {
    /// Configuration file: RocketMQ's broker.conf (Java properties), or a .toml file with the same
    /// keys
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Validate the file as a name server configuration
    #[arg(long)]
    pub(crate) namesrv: bool,
    /// Validate the file as a gateway configuration
    #[arg(long, conflicts_with = "namesrv")]
    pub(crate) gateway: bool,
    /// Reject every unknown key, instead of only likely misspellings of durability, security and
    /// path keys
    #[arg(long)]
    pub(crate) strict: bool,
    /// Print the settings and the warnings as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Lists the keys, or runs `config check`.
pub(crate) async fn run(args: &ConfigCommandArgs) -> Result<(), Failure> {
    match &args.command {
        None => list(),
        Some(ConfigCommand::Check(args)) => check(args).await,
    }
}

/// Prints the keys of each kind of server.
fn list() -> Result<(), Failure> {
    let mut text = Vec::new();
    for role in [Role::Broker, Role::Namesrv, Role::Gateway] {
        text.extend(format!("# {role}\n").into_bytes());
        let width = known::keys(role).map(|key| key.name.len()).max().unwrap_or(0);
        for key in known::keys(role) {
            let default = if key.default.is_empty() { "(empty)" } else { key.default };
            let effect = key.effect.label();
            let description = known::description(key.name);
            let line = format!("{:width$}  {default:24}  {effect}\n    {description}\n", key.name);
            text.extend(line.into_bytes());
        }
        for group in known::harmless::groups(role) {
            for name in group.names() {
                let line = format!("{name:width$}  {:24}  ignored ({})\n", "", group.reason);
                text.extend(line.into_bytes());
            }
        }
    }
    output::write(&text).map(drop)
}

/// Validates a file and the files that it refers to, and prints the settings and the warnings.
async fn check(args: &ConfigCheckArgs) -> Result<(), Failure> {
    let role = if args.namesrv {
        Role::Namesrv
    } else if args.gateway {
        Role::Gateway
    } else {
        Role::Broker
    };
    let settings = config::load(role, Some(&args.file), &[])?;
    let tls_sources = TlsSources::for_server(&settings)?;
    let unknown = [settings.unknown(), tls_sources.unknown()].concat();
    if args.strict && !unknown.is_empty() {
        return Err(ConfigError::Refused(unknown).into());
    }
    tls::create(&tls_sources.read()?).map_err(Failure::usage_error)?;
    proxy_protocol::trusted_addresses(&settings)?;
    let mut lines = setting_lines(&settings);
    let warnings = [settings.notes(), &unknown, &tls_sources.warnings()].concat();
    if lines.is_empty() && warnings.is_empty() {
        lines.push(format!("{} contains no settings", args.file.display()));
    }
    if !warnings.is_empty() {
        lines.push("warnings:".to_owned());
        lines.extend(warnings.iter().map(|warning| format!("  {warning}")));
    }
    let mut object = json!({
        "file": args.file.display().to_string(),
        "settings": setting_objects(&settings),
        "warnings": warnings,
        "store": null,
        "aclFile": null,
    });
    if role == Role::Broker {
        let store = check_broker(&settings).await?.display().to_string();
        lines.push(format!("store: {store}"));
        object["store"] = json!(store);
    } else if role == Role::Gateway {
        gateway_config(&settings, GatewayOptions::default())?;
    } else {
        config::cluster::secret(&settings)?;
    }
    if settings.is_set("aclEnable")
        && let Some(path) = acl_file(&settings, Some(&args.file))
    {
        auth::read_accounts(&path).await.map_err(Failure::usage_error)?;
        lines.push(format!("ACL file: {path}"));
        object["aclFile"] = json!(path);
    }
    if args.json {
        lines = vec![object.to_string()];
    }
    output::write((lines.join("\n") + "\n").as_bytes()).map(drop)
}

fn setting_objects(settings: &Settings) -> Vec<Value> {
    let objects = settings.set().into_iter().map(|(key, value, origin)| {
        let is_ignored = key.effect.is_ignored();
        json!({ "name": key.name, "value": value, "line": origin.line(), "ignored": is_ignored })
    });
    objects.collect()
}

/// Formats the settings with their line numbers: first the effective settings, then the ignored
/// settings.
fn setting_lines(settings: &Settings) -> Vec<String> {
    let (mut lines, mut ignored) = (Vec::new(), Vec::new());
    for (key, value, origin) in settings.set() {
        let line = format!("{:>5}  {}={value}", origin.line().unwrap_or(0), key.name);
        match key.effect.is_ignored() {
            true => ignored.push(format!("{line}  ({})", known::advice(key.name))),
            false => lines.push(line),
        }
    }
    if !ignored.is_empty() {
        lines.push("ignored:".to_owned());
    }
    [lines, ignored].concat()
}

/// Runs the checks of a broker's startup, and returns its store directory.
async fn check_broker(settings: &Settings) -> Result<PathBuf, Failure> {
    let configured = settings.text("namesrvAddr");
    let namesrv = address::list(&configured)
        .map_err(|wrong| settings.refuse("namesrvAddr", &format!("{configured}: {wrong}")))?;
    // Building the broker configuration detects conflicts between settings.
    let endpoints = Endpoints { listen: None, host_default: "0.0.0.0", namesrv };
    let mut broker = broker_config(settings, endpoints, &ThisMachine)?;
    replicas::check(settings, &broker)?;
    check_tier(settings, &broker).await?;
    let data = data_dir(None, settings)?;
    if auth::is_enabled(settings) {
        auth::configure(&mut broker, settings, None, &data)?;
    }
    store_paths(settings, &data)?;
    Ok(data)
}

/// Loads the tier's credentials and certificates as a broker does, without contacting the bucket.
async fn check_tier(settings: &Settings, broker: &BrokerConfig) -> Result<(), Failure> {
    let Ok(Some(tier)) = broker.tier() else { return Ok(()) };
    let runtime = TokioRuntime::open_with(Path::new("."), &config::tier::directories(broker));
    let runtime = runtime.map_err(|error| {
        Failure::from_error("failed to read the files of the tier", &error).usage_error()
    })?;
    let opened = tier::Bucket::open(&runtime, &tier, &broker.cluster, &broker.name).await;
    opened.map(drop).map_err(|error| config::tier::refuse(settings, &error).into())
}
