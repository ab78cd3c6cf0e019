//! The `--config` and `--set` options.

use std::path::PathBuf;

use clap::Args;

/// The sources of a server's configuration: an optional file, and overrides that take precedence.
#[derive(Clone, Debug, Args)]
pub(crate) struct ConfigArgs {
    /// Read the configuration from this file: RocketMQ's broker.conf (Java properties), or a .toml
    /// file with the same keys
    #[arg(short = 'c', long = "config", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Set a configuration key, overriding the file. Can be repeated. `hotfire config` lists the
    /// keys
    #[arg(long, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
}
