//! The operator's machine: the output of `cluster init`, the keys, the contexts and the commands.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::teams::Account;
use crate::harness::{Harness, hotfire};

/// The `--out` directory of `cluster init`, relative to [`Cli::directory`].
pub(crate) const SETUP: &str = "prod";

/// Runs `hotfire` commands with the cluster's contexts instead of the developer's.
pub(crate) struct Cli {
    pub(crate) binary: PathBuf,
    /// The binary with which hosts start. It differs from `binary` before an upgrade.
    pub(crate) host_binary: PathBuf,
    /// The working directory of all commands.
    pub(crate) directory: PathBuf,
    search_path: OsString,
}

impl Cli {
    pub(super) fn new(harness: &Harness) -> Result<Self> {
        let binary = hotfire::binary()?;
        let directory = harness.scratch().join("workstation");
        fs::create_dir(&directory)?;
        let search_path = hotfire::install(&binary, &directory)?;
        Ok(Self { host_binary: binary.clone(), binary, directory, search_path })
    }

    pub(super) fn config_home(&self) -> PathBuf {
        self.directory.join(".config")
    }

    /// Returns the path of a file or directory that `cluster init` wrote.
    pub(crate) fn setup_path(&self, relative: &str) -> PathBuf {
        self.directory.join(SETUP).join(relative)
    }

    pub(crate) fn ca_file(&self) -> PathBuf {
        self.setup_path("operator/ca.pem")
    }

    pub(crate) fn tls_config(&self) -> PathBuf {
        self.setup_path("operator/client.toml")
    }

    pub(crate) fn secret_file(&self, account: Account) -> PathBuf {
        match account {
            Account::Operator => self.setup_path("operator/operator.secret"),
            _ => self.directory.join(format!("{}.key", account.name())),
        }
    }

    pub(crate) fn secret(&self, account: Account) -> Result<String> {
        Ok(fs::read_to_string(self.secret_file(account))?.trim().to_owned())
    }

    /// Makes the `hotfire` commands that `command` starts use the context of `account`.
    pub(crate) fn set_environment(&self, command: &mut Command, account: Account) {
        command.env("XDG_CONFIG_HOME", self.config_home()).env("HOTFIRE_CONTEXT", account.name());
        command.env("HOTFIRE", &self.binary).env("PATH", &self.search_path);
        for name in ["NAMESRV_ADDR", "HOTFIRE_ACCESS_KEY", "HOTFIRE_SECRET_KEY"] {
            command.env_remove(name);
        }
    }

    /// Returns the command `hotfire ARGUMENTS`.
    pub(crate) fn command(&self, account: Account, arguments: &[&str]) -> Command {
        self.command_of(&self.binary, account, arguments)
    }

    /// Returns [`Cli::command`] for another release.
    pub(super) fn command_of(
        &self,
        binary: &Path,
        account: Account,
        arguments: &[&str],
    ) -> Command {
        let mut command = Command::new(binary);
        command.args(arguments).current_dir(&self.directory).stdin(Stdio::null());
        self.set_environment(&mut command, account);
        command
    }

    /// Runs a command as the operator and returns its stdout. Fails unless its exit code is 0.
    pub(crate) fn run(&self, arguments: &[&str]) -> Result<String> {
        capture(&mut self.command(Account::Operator, arguments))
    }

    /// Runs a command as the operator with `--json`, and returns the objects that it prints. A
    /// command that prints objects may fail, as `cluster check` does when it finds an error.
    pub(crate) fn query(&self, arguments: &[&str]) -> Result<Vec<Value>> {
        let output = self.command(Account::Operator, arguments).arg("--json").output()?;
        ensure!(
            output.status.success() || !output.stdout.is_empty(),
            "`hotfire {}` failed: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        let objects = serde_json::Deserializer::from_slice(&output.stdout).into_iter();
        objects.collect::<Result<_, _>>().context("failed to parse the output of --json")
    }
}

/// Runs `command` and returns its stdout. If it fails, the error contains all of its output.
pub(crate) fn capture(command: &mut Command) -> Result<String> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let line = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
    let output = command.output().with_context(|| format!("failed to start `{line}`"))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{line}` failed ({}):\n{stdout}{stderr}", output.status);
    Ok(stdout.into_owned())
}
