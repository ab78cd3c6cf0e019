//! The tasks through which shell, Python and Java scripts use the harness.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::harness::hotfire::{self, Cluster};
use crate::harness::{Harness, ports, wait};

/// Runs a command in its own process group, and kills the group when the command exits.
///
/// The command receives its scratch directory in `SCRATCH`, this program in `XTASK`, and the
/// settings for test brokers in `HOTFIRE_TEST_SETTINGS`. If it fails, the end of each
/// `$SCRATCH/*.log` is printed.
pub(crate) fn exec(program: &str, arguments: &[&str]) -> Result<()> {
    Harness::run(|harness| {
        let mut command = command(harness, program, arguments)?;
        harness.spawn_unlogged(program, &mut command)?.await_success(Duration::MAX)
    })
}

/// Returns a command with the variables that [`exec`] describes.
pub(crate) fn command(harness: &Harness, program: &str, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null());
    command.env("SCRATCH", harness.scratch()).env("XTASK", std::env::current_exe()?);
    command.env("HOTFIRE_TEST_SETTINGS", hotfire::TEST_SETTINGS.join(" "));
    Ok(command)
}

/// Prints `count` free ports on one line.
pub(crate) fn print_free_ports(count: usize) -> Result<()> {
    let ports = (0..count).map(|_| Ok(ports::allocate()?.to_string()));
    println!("{}", ports.collect::<Result<Vec<_>>>()?.join(" "));
    Ok(())
}

/// Waits until the loopback `port` accepts connections. Fails early if process `pid` exits.
pub(crate) fn await_port(port: u16, pid: u32) -> Result<()> {
    wait::until(&format!("a server to listen on port {port}"), wait::TIMEOUT, || {
        ensure_running(pid)?;
        Ok(ports::is_listening(port))
    })
}

/// Waits until a master has registered with `namesrv`. Fails early if process `pid` exits.
pub(crate) fn await_broker(namesrv: &str, pid: u32) -> Result<()> {
    let cluster = Cluster::new(namesrv.to_owned())?;
    wait::until(&format!("a broker to register with {namesrv}"), wait::TIMEOUT, || {
        ensure_running(pid)?;
        cluster.has_master()
    })
}

/// Fails if process `pid` does not exist or is a zombie.
fn ensure_running(pid: u32) -> Result<()> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let is_running = stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'));
    ensure!(is_running, "the server (process {pid}) exited before it was ready");
    Ok(())
}
