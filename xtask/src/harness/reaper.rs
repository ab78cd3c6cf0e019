//! A helper process that cleans up after a task, even if the task is killed with SIGKILL.
//!
//! The task writes one JSON array per line to the reaper's stdin to describe what needs cleaning
//! up. The kernel closes that pipe when the task exits, and the reaper then does the work.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process_group};

use super::wait;

/// The hidden task that runs the reaper.
pub(crate) const TASK: &str = "internal-reaper";

/// The task's handle to its reaper. Dropping the handle waits until the clean-up is complete.
pub(crate) struct Reaper(Child);

impl Reaper {
    /// Starts the reaper in its own process group, so that Ctrl-C does not reach it.
    pub(super) fn start() -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg(TASK).stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0);
        Ok(Self(command.spawn().context("failed to start the clean-up process")?))
    }

    pub(super) fn kill_at_exit(&self, group: Pid) {
        self.send(&["kill", &group.as_raw_nonzero().to_string()]);
    }

    /// Unregisters a process group that has exited, because the kernel may reuse its id.
    pub(super) fn forget(&self, group: Pid) {
        self.send(&["forget", &group.as_raw_nonzero().to_string()]);
    }

    pub(super) fn run_at_exit(&self, command: &[&str]) {
        self.send(&[&["run"], command].concat());
    }

    pub(super) fn remove_at_exit(&self, directory: &Path) {
        self.send(&["remove", &directory.to_string_lossy()]);
    }

    pub(super) fn keep_directory(&self) {
        self.send(&["keep"]);
    }

    fn send(&self, message: &[&str]) {
        let line = format!("{}\n", serde_json::json!(message));
        let mut pipe = self.0.stdin.as_ref().expect("stdin stays open until the handle is dropped");
        if let Err(error) = pipe.write_all(line.as_bytes()) {
            eprintln!(
                "failed to reach the clean-up process: {error}; processes may be left running"
            );
        }
    }
}

impl Drop for Reaper {
    fn drop(&mut self) {
        // `wait` closes the child's stdin first, which starts the clean-up.
        let _ = self.0.wait();
    }
}

/// Reads instructions until stdin is closed, and then carries them out.
pub(crate) fn run() -> Result<()> {
    let (mut groups, mut commands, mut directory) = (BTreeSet::<i32>::new(), Vec::new(), None);
    for line in io::stdin().lines() {
        let message: Vec<String> = serde_json::from_str(&line?)?;
        match message.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["kill", group] => drop(groups.insert(group.parse()?)),
            ["forget", group] => drop(groups.remove(&group.parse()?)),
            ["run", program, ref arguments @ ..] => {
                let mut command = Command::new(program);
                command.args(arguments);
                commands.push(command);
            }
            ["remove", path] => directory = Some(path.to_owned()),
            ["keep"] => directory = None,
            _ => bail!("unknown clean-up instruction {message:?}"),
        }
    }
    // Errors are ignored so that one failed step does not prevent the others.
    for group in groups.into_iter().filter_map(Pid::from_raw) {
        let _ = kill_process_group(group, Signal::KILL);
    }
    for command in commands.iter_mut().rev() {
        let _ = command.status();
    }
    let Some(directory) = directory else { return Ok(()) };
    // A killed process can still create a file before it exits, so the removal is retried.
    wait::until(&format!("{directory} to be removed"), Duration::from_secs(10), || {
        Ok(std::fs::remove_dir_all(&directory).is_ok() || !Path::new(&directory).exists())
    })
}
