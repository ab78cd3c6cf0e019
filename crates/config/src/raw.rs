//! Unvalidated key-value pairs with their origin, and configuration errors.

use std::path::PathBuf;

use thiserror::Error;

/// The location where a setting was specified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A line in a configuration file.
    File {
        /// The file name, as given by the user.
        name: String,
        /// The line number, starting at 1.
        line: usize,
    },
    /// A `--set` option.
    CommandLine,
}

impl Origin {
    /// Returns the line number if the origin is a file.
    pub fn line(&self) -> Option<usize> {
        match self {
            Origin::File { line, .. } => Some(*line),
            Origin::CommandLine => None,
        }
    }

    /// Returns true if the origin is a Java properties file, where quotes and trailing comments are
    /// part of the raw value.
    pub fn is_properties(&self) -> bool {
        matches!(self, Origin::File { name, .. } if !name.to_lowercase().ends_with(".toml"))
    }
}

impl std::fmt::Display for Origin {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Origin::File { name, line } => write!(to, "{name}:{line}"),
            Origin::CommandLine => to.write_str("--set"),
        }
    }
}

/// An unvalidated key-value pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pair {
    /// The property's name.
    pub(crate) key: String,
    /// The raw value.
    pub(crate) value: String,
    /// The location where the pair was specified.
    pub(crate) origin: Origin,
}

/// An error in the configuration.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The file is missing or unreadable.
    #[error("failed to read the configuration file {}: {source}", path.display())]
    Read {
        /// The path, as given by the user.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The input has a syntax error or an unsupported encoding.
    #[error("{0}")]
    Syntax(String),
    /// Keys or values are invalid. There is one message per setting.
    #[error("{}", .0.join("\n"))]
    Refused(Vec<String>),
}

/// Parses the argument of `--set key=value`.
pub(crate) fn from_command_line(pair: &str) -> Result<Pair, ConfigError> {
    match pair.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok(Pair {
            key: key.trim().to_owned(),
            value: value.trim().to_owned(),
            origin: Origin::CommandLine,
        }),
        _ => Err(ConfigError::Syntax(format!(
            "--set {pair}: expected key=value, for example --set flushDiskType=SYNC_FLUSH"
        ))),
    }
}
