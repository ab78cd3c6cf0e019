//! A child process that leads its own process group, so that signals also reach its descendants.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Command, ExitStatus};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};

use super::reaper::Reaper;
use super::wait;

/// A running or finished child. Dropping it kills its process group.
pub(crate) struct Process<'a> {
    name: String,
    child: Child,
    reaper: &'a Reaper,
    /// The exit status, which is set once the child has been reaped and its group killed.
    status: Option<ExitStatus>,
}

impl<'a> Process<'a> {
    pub(super) fn spawn(name: &str, command: &mut Command, reaper: &'a Reaper) -> Result<Self> {
        let child = command.process_group(0).spawn();
        let child = child.with_context(|| format!("failed to start {name}: {command:?}"))?;
        reaper.kill_at_exit(Pid::from_child(&child));
        Ok(Self { name: name.to_owned(), child, reaper, status: None })
    }

    /// Returns the child's process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Takes the pipe to the child's stdin.
    pub(crate) fn take_stdin(&mut self) -> ChildStdin {
        self.child.stdin.take().expect("stdin is piped and is taken only once")
    }

    /// Takes the child's stdout and returns its lines as a channel, which supports timeouts.
    pub(crate) fn take_lines(&mut self) -> Receiver<String> {
        let stdout = self.child.stdout.take().expect("stdout is piped and is taken only once");
        let (sender, receiver) = mpsc::sync_channel(4096);
        std::thread::spawn(move || {
            BufReader::new(stdout).lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        receiver
    }

    /// Returns the user and system CPU time of the running child, with a resolution of 10 ms.
    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.child.id()))?;
        let (_, fields) = stat.rsplit_once(')').context("failed to parse /proc/PID/stat")?;
        let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
        Ok(Duration::from_millis(10 * ticks.sum::<Result<u64, _>>()?))
    }

    /// Suspends the process group with SIGSTOP.
    pub(crate) fn pause(&mut self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Resumes the process group with SIGCONT.
    pub(crate) fn resume(&mut self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Kills the process group with SIGKILL and waits for the child. Fails if the child had already
    /// exited, so that a crash is not mistaken for the injected fault.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.signal(Signal::KILL)?;
        self.wait(wait::TIMEOUT).map(drop)
    }

    /// Requests a graceful shutdown with SIGTERM, and fails unless the child exits with code 0.
    pub(crate) fn stop(&mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        self.await_success(wait::TIMEOUT)
    }

    /// Fails if the child has exited.
    pub(crate) fn ensure_running(&mut self) -> Result<()> {
        match self.poll()? {
            Some(status) => bail!("{} exited unexpectedly ({status})", self.name),
            None => Ok(()),
        }
    }

    /// Waits until `is_ready` returns true. Fails early if the child exits.
    pub(crate) fn await_ready(&mut self, mut is_ready: impl FnMut() -> Result<bool>) -> Result<()> {
        wait::until(&format!("{} to become ready", self.name), wait::TIMEOUT, || {
            self.ensure_running()?;
            is_ready()
        })
    }

    /// Waits for the child to exit, and kills any descendants that it leaves behind.
    pub(crate) fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        wait::until_some(&format!("{} to exit", self.name), timeout, || self.poll())
    }

    /// Waits for the child to exit, and fails unless its exit code is 0.
    pub(crate) fn await_success(&mut self, timeout: Duration) -> Result<()> {
        let status = self.wait(timeout)?;
        ensure!(status.success(), "{} failed ({status})", self.name);
        Ok(())
    }

    fn signal(&mut self, signal: Signal) -> Result<()> {
        self.ensure_running()?;
        kill_process_group(Pid::from_child(&self.child), signal)
            .with_context(|| format!("failed to send {signal:?} to {}", self.name))
    }

    fn poll(&mut self) -> Result<Option<ExitStatus>> {
        if self.status.is_none() {
            self.status = self.child.try_wait()?;
            if self.status.is_some() {
                self.kill_group();
            }
        }
        Ok(self.status)
    }

    fn kill_group(&self) {
        let group = Pid::from_child(&self.child);
        // This fails if the group is already empty.
        let _ = kill_process_group(group, Signal::KILL);
        self.reaper.forget(group);
    }
}

impl Drop for Process<'_> {
    fn drop(&mut self) {
        if self.status.is_none() {
            self.kill_group();
            let _ = self.child.wait();
        }
    }
}
