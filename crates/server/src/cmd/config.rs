//! `hotfire config`: lists the configuration keys, or validates a configuration file.

use std::io::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::config::broker::{Endpoints, broker_config};
use crate::config::{self, Effect, Role, address, known};
use crate::failure::Failure;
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
    /// Validate a configuration file and list its effective and ignored settings, without starting
    /// a server. Exit code: 0 valid, 2 invalid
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
}

/// Lists the keys, or runs `config check`.
pub(crate) fn run(args: &ConfigCommandArgs) -> Result<(), Failure> {
    match &args.command {
        None => list(),
        Some(ConfigCommand::Check(args)) => check(args),
    }
}

/// Prints the keys of the broker and of the name server.
fn list() -> Result<(), Failure> {
    let mut text = Vec::new();
    for role in [Role::Broker, Role::Namesrv] {
        text.extend(format!("# {role}\n").into_bytes());
        let width = known::keys(role).map(|key| key.name.len()).max().unwrap_or(0);
        for key in known::keys(role) {
            let default = if key.default.is_empty() { "(empty)" } else { key.default };
            let effect = key.effect.label();
            let description = known::description(key.name);
            let line = format!("{:width$}  {default:24}  {effect}\n    {description}\n", key.name);
            text.extend(line.into_bytes());
        }
    }
    output::write(&text).map(drop)
}

/// Validates a file and prints its settings with line numbers: first the effective settings, then
/// the ignored settings.
fn check(args: &ConfigCheckArgs) -> Result<(), Failure> {
    let role = if args.namesrv { Role::Namesrv } else { Role::Broker };
    let settings = config::load(role, Some(&args.file), &[])?;
    if role == Role::Broker {
        let configured = settings.text("namesrvAddr");
        let namesrv = address::list(&configured)
            .map_err(|wrong| settings.refuse("namesrvAddr", &format!("{configured}: {wrong}")))?;
        // Building the broker configuration detects conflicts between settings.
        broker_config(&settings, Endpoints { listen: None, host_default: "0.0.0.0", namesrv })?;
    }
    let (effective, ignored): (Vec<_>, Vec<_>) = settings
        .set()
        .into_iter()
        .partition(|(key, ..)| matches!(key.effect, Effect::Supported | Effect::DefaultOnly));
    let mut text = Vec::new();
    for (key, value, origin) in &effective {
        let line = origin.line().unwrap_or(0);
        writeln!(text, "{line:>5}  {}={value}", key.name).expect("writing to a Vec cannot fail");
    }
    if !ignored.is_empty() {
        writeln!(text, "ignored:").expect("writing to a Vec cannot fail");
    }
    for (key, value, origin) in &ignored {
        let (line, advice) = (origin.line().unwrap_or(0), known::advice(key.name));
        writeln!(text, "{line:>5}  {}={value}  ({advice})", key.name)
            .expect("writing to a Vec cannot fail");
    }
    if effective.is_empty() && ignored.is_empty() {
        writeln!(text, "{} contains no settings", args.file.display())
            .expect("writing to a Vec cannot fail");
    }
    for name in settings.renamed() {
        writeln!(text, "{name}").expect("writing to a Vec cannot fail");
    }
    output::write(&text).map(drop)
}
