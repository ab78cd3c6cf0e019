//! The `--config` and `--set` options, and the `KEY=VALUE` arguments of servers.

use std::path::PathBuf;

use clap::Args;

/// The sources of a server's configuration: an optional file, and overrides that take precedence.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ConfigArgs {
    /// Read the configuration from this file: RocketMQ's broker.conf (Java properties), or a .toml
    /// file with the same keys
    #[arg(short = 'c', long = "config", alias = "configFile", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Set a configuration key, overriding the file. Can be repeated. `hotfire config` lists the
    /// keys
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
}

/// The settings that follow a server command without `--set`, as in RocketMQ's tutorials.
#[derive(Debug, Default, Args)]
pub(crate) struct SettingArgs {
    /// Set configuration keys, like --set, which takes precedence
    #[arg(value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<String>,
}

impl SettingArgs {
    /// Moves the settings to the front of the `--set` options.
    pub(crate) fn merge_into(&mut self, set: &mut Vec<String>) {
        set.splice(..0, self.pairs.drain(..));
    }
}

fn pair(text: &str) -> Result<String, &'static str> {
    if text.contains('=') {
        Ok(text.to_owned())
    } else {
        Err("this is neither a subcommand nor KEY=VALUE; pass a configuration file with -c")
    }
}
