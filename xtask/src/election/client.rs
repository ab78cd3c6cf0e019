//! An unmodified RocketMQ client that sends at a fixed rate and consumes its own topic.
//!
//! The programs are `Failover.java` and `failover.go` in `ci/interop`. They print one sample for
//! each line on stdin, and a summary when stdin is closed.

use std::io::Write;
use std::process::{ChildStdin, Command};
use std::sync::mpsc::Receiver;

use anyhow::{Context, Result, bail};

use crate::harness::hotfire::Cluster;
use crate::harness::process::Process;
use crate::harness::{Harness, wait, workspace};

/// A consumer has caught up when its messages are at most this late.
const CAUGHT_UP_DELAY_MS: u64 = 500;

/// How a client's producer chooses queues.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sends {
    /// In turn, with the client's default retries.
    RoundRobin,
    /// By key and without retries, in a topic that spans all brokers.
    Keyed,
}

/// A client's measurements since its previous sample.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// The longest time without a successful send.
    pub(super) gap_ms: u64,
    pub(super) failed_sends: u64,
    /// The longest time from a send to its consumption, including messages that are not consumed yet.
    pub(super) delay_ms: u64,
    /// The number of keyed sends that went to another queue than the previous send of their key.
    pub(super) moved_keys: u64,
}

/// A client's final result.
pub(super) struct Summary {
    pub(super) text: String,
    /// True if messages were acknowledged and the client consumed all of them.
    pub(super) is_complete: bool,
    /// True if a message was stored at more than one queue offset.
    pub(super) has_duplicates: bool,
}

pub(super) struct Client<'a> {
    pub(super) name: &'a str,
    process: Process<'a>,
    stdin: ChildStdin,
    lines: Receiver<String>,
}

impl<'a> Client<'a> {
    /// Builds the client called `name` (`go` or `java-VERSION`), creates its topic and starts it.
    pub(super) fn start(
        harness: &'a Harness,
        cluster: &Cluster,
        name: &'a str,
        sends: Sends,
    ) -> Result<Self> {
        let directory = workspace::build("ci/interop/build", &[name])?;
        let id = name.replace('.', "-");
        let topic = format!("Drill-{id}");
        if sends == Sends::Keyed {
            workspace::stdout_of(
                &mut cluster.command(&["topic", "create", &topic, "--queues", "4"]),
            )?;
        }
        cluster.create_topic(&topic)?;
        let mut command;
        if let Some(version) = name.strip_prefix("java-") {
            let target = directory.join("target").join(version);
            command = Command::new("java");
            // The optimising compiler would compete with the brokers for the CPUs.
            command.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]);
            command.arg("-Drocketmq.client.logLevel=ERROR");
            command.arg(format!("-Drocketmq.client.logRoot={}/log", harness.scratch().display()));
            command.arg("-cp").arg(format!("{0}/interop-1.jar:{0}/lib/*", target.display()));
            command.args(["Failover", &cluster.namesrv, &topic, &id]);
        } else {
            command = Command::new(directory.join("interop-go"));
            command.args([&cluster.namesrv, "failover", &topic]);
        }
        command.envs((sends == Sends::Keyed).then_some(("KEYED", "1")));
        let mut process = harness.spawn_piped(name, &mut command)?;
        Ok(Self { name, stdin: process.take_stdin(), lines: process.take_lines(), process })
    }

    /// Returns the measurements since the previous call, and resets them.
    pub(super) fn sample(&mut self) -> Result<Sample> {
        self.process.ensure_running()?;
        self.stdin.write_all(b"\n")?;
        let line = self.lines.recv_timeout(wait::TIMEOUT);
        let line = line.with_context(|| format!("{} printed no sample", self.name))?;
        let numbers: Vec<u64> = line.split(' ').map_while(|it| it.parse().ok()).collect();
        let [gap_ms, failed_sends, delay_ms, moved_keys] = numbers[..] else {
            bail!("{} printed {line:?} instead of a sample", self.name)
        };
        Ok(Sample { gap_ms, failed_sends, delay_ms, moved_keys })
    }

    /// Waits until the consumer has caught up, and returns the longest delay since the last sample.
    pub(super) fn await_consumer(&mut self) -> Result<u64> {
        let mut longest = 0;
        wait::until(&format!("the consumer of {} to catch up", self.name), wait::TIMEOUT, || {
            let delay_ms = self.sample()?.delay_ms;
            longest = longest.max(delay_ms);
            Ok(delay_ms <= CAUGHT_UP_DELAY_MS)
        })?;
        Ok(longest)
    }

    /// Stops sending, and waits until the client has consumed its messages or given up.
    pub(super) fn finish(self) -> Result<Summary> {
        let Self { name, mut process, stdin, lines } = self;
        drop(stdin);
        let text = lines.recv_timeout(wait::TIMEOUT);
        let text = text.with_context(|| format!("{name} printed no summary"))?;
        let is_complete = process.wait(wait::TIMEOUT)?.success();
        Ok(Summary { has_duplicates: !text.ends_with(" 0 stored twice"), is_complete, text })
    }
}
