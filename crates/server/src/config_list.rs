//! `hotfire config`: lists the configuration keys, or validates a configuration file.

use std::io::Write;

use crate::address;
use crate::broker_config::{Place, broker_config};
use crate::cli::{ConfigCheckArgs, ConfigCommand, ConfigCommandArgs};
use crate::config::{self, Effect, Role, known};
use crate::failure::Failure;
use crate::output;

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
            let effect = match key.effect {
                Effect::Acts => "acts",
                Effect::Later => "accepted, no effect yet",
                Effect::Moot => "accepted, nothing to tune here",
                Effect::Promise => "only the default is supported yet",
            };
            let meaning = known::meaning(key.name);
            let line = format!("{:width$}  {default:24}  {effect}\n    {meaning}\n", key.name);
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
        broker_config(&settings, Place { listen: None, host_default: "0.0.0.0", namesrv })?;
    }
    let (effective, ignored): (Vec<_>, Vec<_>) = settings
        .set()
        .into_iter()
        .partition(|(key, ..)| matches!(key.effect, Effect::Acts | Effect::Promise));
    let mut text = Vec::new();
    for (key, value, origin) in &effective {
        let line = origin.line().unwrap_or(0);
        writeln!(text, "{line:>5}  {}={value}", key.name).expect("memory takes it");
    }
    if !ignored.is_empty() {
        writeln!(text, "without effect:").expect("memory takes it");
    }
    for (key, value, origin) in &ignored {
        let (line, instead) = (origin.line().unwrap_or(0), known::instead(key.name));
        writeln!(text, "{line:>5}  {}={value}  ({instead})", key.name).expect("memory takes it");
    }
    if effective.is_empty() && ignored.is_empty() {
        writeln!(text, "{} sets nothing", args.file.display()).expect("memory takes it");
    }
    for name in settings.renamed() {
        writeln!(text, "{name}").expect("memory takes it");
    }
    output::write(&text).map(drop)
}
