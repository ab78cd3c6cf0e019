//! The process harness: a scratch directory, free ports, child processes and clean-up.
//!
//! Each child runs in its own process group and writes to `NAME.log` in the scratch directory. If
//! a task fails, the harness prints the end of each log. The [`reaper`] kills the remaining
//! children and deletes the directory, however the task exits.

pub(crate) mod hotfire;
pub(crate) mod http;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod reaper;
pub(crate) mod wait;
pub(crate) mod wire;
pub(crate) mod workspace;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

use self::process::Process;
use self::reaper::Reaper;

/// The number of lines of each log that are printed after a failure.
const LOG_TAIL_LINES: usize = 20;

/// The scratch directory and the child processes of one task.
pub(crate) struct Harness {
    scratch: PathBuf,
    reaper: Reaper,
}

impl Harness {
    /// Runs `task` with a new harness. Prints the logs if the task fails, and always cleans up.
    pub(crate) fn run(task: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let reaper = Reaper::start()?;
        let scratch = tempfile::Builder::new().prefix("hotfire-xtask-").tempdir();
        let scratch = scratch.context("failed to create a scratch directory")?.keep();
        let harness = Self { scratch, reaper };
        match std::env::var_os("KEEP") {
            Some(_) => eprintln!("keeping {}", harness.scratch.display()),
            None => harness.reaper.remove_at_exit(&harness.scratch),
        }
        task(&harness).inspect_err(|_| harness.print_logs())
    }

    /// Returns the scratch directory.
    pub(crate) fn scratch(&self) -> &Path {
        &self.scratch
    }

    /// Returns the path of the log of the process called `name`.
    pub(crate) fn log_path(&self, name: &str) -> PathBuf {
        self.scratch.join(format!("{name}.log"))
    }

    /// Starts `command` with no input, and appends its output to the log called `name`.
    pub(crate) fn spawn(&self, name: &str, command: &mut Command) -> Result<Process<'_>> {
        let log = self.open_log(name)?;
        self.spawn_unlogged(name, command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))
    }

    /// Starts `command` with pipes for stdin and stdout, and appends its stderr to the log.
    pub(crate) fn spawn_piped(&self, name: &str, command: &mut Command) -> Result<Process<'_>> {
        let log = self.open_log(name)?;
        self.spawn_unlogged(name, command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log))
    }

    /// Starts `command` with the standard streams that the caller has configured.
    pub(crate) fn spawn_unlogged(&self, name: &str, command: &mut Command) -> Result<Process<'_>> {
        Process::spawn(name, command, &self.reaper)
    }

    /// Registers a clean-up command, which runs after all children have been killed.
    pub(crate) fn run_at_exit(&self, command: &[&str]) {
        self.reaper.run_at_exit(command);
    }

    /// Keeps the scratch directory for inspection, and prints its path.
    pub(crate) fn keep_scratch(&self) {
        self.reaper.keep_directory();
        eprintln!("keeping {}", self.scratch.display());
    }

    fn open_log(&self, name: &str) -> Result<File> {
        let path = self.log_path(name);
        let log = File::options().create(true).append(true).open(&path);
        log.with_context(|| format!("failed to open {}", path.display()))
    }

    fn print_logs(&self) {
        let entries = fs::read_dir(&self.scratch).into_iter().flatten().flatten();
        let mut logs: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        logs.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
        logs.sort();
        for path in logs {
            let bytes = fs::read(&path).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            let lines: Vec<&str> = text.lines().collect();
            if !lines.is_empty() {
                let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
                eprintln!("--- end of {}\n{tail}", path.file_name().unwrap_or_default().display());
            }
        }
    }
}
