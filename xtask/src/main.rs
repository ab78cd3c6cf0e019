//! `cargo xtask`: development tasks that drive the `hotfire` binary as a process.
//!
//! Every task starts its processes through [`harness`]. This package depends on no other workspace
//! crate, so it tests only what a user can observe.

#![expect(clippy::disallowed_methods, reason = "the tasks use real processes, files and clocks")]

mod docs;
mod election;
mod examples;
mod failover;
mod harness;
mod kill9;
mod lifecycle;
mod load;
mod markdown;
mod reference;
mod release;
mod scaling;
mod screenshot;
mod script;
mod tutorial;
mod upgrade;

use std::path::Path;
use std::process::ExitCode;
use std::str::FromStr;

use anyhow::{Result, anyhow, bail};

const USAGE: &str = "\
Usage: cargo xtask TASK

The reference cluster (three secured nodes, a gateway, a bucket and two teams):
  reference [--set KEY=VALUE]...
                        Start the cluster with traffic, print its consoles and logins, and wait
  reference [--set KEY=VALUE]... -- COMMAND...
                        Run a command as the operator of an idle cluster. HOTFIRE_REFERENCE names a
                        JSON file with the addresses and accounts
  guide FILE            Run the `sh` code blocks of a Markdown page, starting as the operator
  lifecycle [--from OLD_BINARY] [PROCEDURE...]
                        Perform the manual's procedures under Java applications [all, shuffled]
                          --from   starts with that release, and upgrades each host first
                          SEED     selects the order, the hosts and the teams [random]

Tests with real processes:
  kill9 [ROUNDS]        Kill a broker under load and verify every acknowledged message [10 rounds]
                          MODES    flush mode and directIo of successive rounds
                                   [SYNC,false ASYNC,true SYNC,true ASYNC,false]
  failover [ROUNDS]     Kill a SYNC_MASTER under load, promote its slave and verify it [10 rounds]
  election [ROUNDS]     Fail the leader of a replica group under unmodified clients [6 rounds]
                          HOW      faults of successive rounds; cut requires root [killed paused cut]
                          CLIENTS  clients to run [java-4.9.8 java-5.3.3 go]
                          GONE     seconds for which the leader is unavailable [6]
                          WINDOW   duplicateSendWindow; 0 allows duplicates [60000]
                          SERVER   test this RocketMQ version instead, such as 4.9.7 with GONE=25
                          CONSUMERS   1 also measures the consumers' pause, in longer rounds [0]
                          ROUTE_POLL  pollNameServerInterval of the Java clients [30000]
                          KEYED       if set, send by key every 50 ms, without retries
  rolling-restart [ROUNDS]
                        Drain and restart each member of a replica group while CLIENTS send by key
                        [1 round]
  upgrade OLD_BINARY    Upgrade a pair and a replica group one broker at a time under traffic
  tutorial FILE...      Run the `sh` code blocks of Markdown pages

Benchmarks:
  scaling [CASE...]     Compare a broker's CPU time at a usual input size and at ten times that size,
                        and fail if the cost is not linear [all cases]

Documentation:
  docs [--check]        Regenerate docs/reference/, or fail if it is out of date
  screenshot FILE [SECONDS]
                        Save a PNG of the console's overview after running sample traffic
                        [75 seconds; 300 fills the charts]

Releases:
  release [ARCH...]     Build static binaries, and write tarballs, Debian packages and SHA256SUMS to
                        target/dist [amd64 arm64]
  deb BINARY DIR        Pack an existing binary into a Debian package in DIR

Building blocks for scripts (see ci/harness.sh):
  exec COMMAND...       Run a command with a scratch directory, then kill all of its processes
  free-ports COUNT      Print free ports whose neighbours from -2 to +30 are also free
  await-port PORT PID   Wait until a loopback port accepts connections; fail if process PID exits
  await-broker NAMESRV PID
                        Wait until a broker has registered; fail if process PID exits
  sections FILE DIR     Write the `sh` code blocks of each section of a Markdown page to DIR/TITLE
  examples FILE DIR     Write each command of the `bash` and `console` blocks to DIR/LINE.sh, and its
                        documented output to DIR/LINE.out
  compare-output DOCUMENTED ACTUAL
                        Fail if a documented line is missing, apart from its numbers

Environment:
  HOTFIRE               Path of the binary to test [build the debug binary]
  KEEP                  If set, keep the scratch directory and print its path";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments.iter().map(String::as_str).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[&str]) -> Result<()> {
    match *arguments {
        ["reference", ref arguments @ ..] => reference::run(arguments),
        ["guide", page] => tutorial::run_guide(Path::new(page)),
        ["lifecycle", "--from", old_binary, ref procedures @ ..] => {
            lifecycle::run(Some(Path::new(old_binary)), procedures)
        }
        ["lifecycle", ref procedures @ ..] => lifecycle::run(None, procedures),
        ["kill9"] => kill9::run(10),
        ["kill9", rounds] => kill9::run(positive(rounds)?),
        ["failover"] => failover::run(10),
        ["failover", rounds] => failover::run(positive(rounds)?),
        ["election"] => election::run(6),
        ["election", rounds] => election::run(positive(rounds)?),
        ["rolling-restart"] => election::rolling::run(1),
        ["rolling-restart", rounds] => election::rolling::run(positive(rounds)?),
        ["upgrade", old_binary] => upgrade::run(Path::new(old_binary)),
        ["tutorial", ref pages @ ..] if !pages.is_empty() => tutorial::run(pages),
        ["scaling", ref cases @ ..] => scaling::run(cases),
        ["docs"] => docs::generate(),
        ["docs", "--check"] => docs::check(),
        ["screenshot", file] => screenshot::run(Path::new(file), 75),
        ["screenshot", file, seconds] => screenshot::run(Path::new(file), positive(seconds)?),
        ["release", ref architectures @ ..] => release::run(architectures),
        ["deb", binary, output] => release::package_deb(Path::new(binary), Path::new(output)),
        ["exec", program, ref arguments @ ..] => script::exec(program, arguments),
        ["free-ports", count] => script::print_free_ports(positive(count)?),
        ["await-port", port, pid] => script::await_port(positive(port)?, positive(pid)?),
        ["await-broker", namesrv, pid] => script::await_broker(namesrv, positive(pid)?),
        ["sections", page, directory] => {
            tutorial::write_sections(Path::new(page), Path::new(directory))
        }
        ["examples", page, directory] => examples::write(Path::new(page), Path::new(directory)),
        ["compare-output", documented, actual] => {
            examples::compare_output(Path::new(documented), Path::new(actual))
        }
        [harness::reaper::TASK] => harness::reaper::run(),
        [] | ["help" | "-h" | "--help"] => {
            println!("{USAGE}");
            Ok(())
        }
        _ => bail!("unknown task or arguments: {}\n\n{USAGE}", arguments.join(" ")),
    }
}

fn positive<T: FromStr + PartialOrd + Default>(text: &str) -> Result<T> {
    let number = text.parse().ok().filter(|number| *number > T::default());
    number.ok_or_else(|| anyhow!("expected a positive number, but got {text:?}"))
}
