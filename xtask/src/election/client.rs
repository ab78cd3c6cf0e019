//! An unmodified RocketMQ client that sends a message every 10 ms and consumes its own topic.
//!
//! The programs are `Failover.java` and `failover.go` in `ci/interop`. They print one sample for
//! each line on stdin, and a summary when stdin is closed.

use std::io::Write;
use std::process::{ChildStdin, Command};
use std::sync::mpsc::Receiver;

use anyhow::{Context, Result};

use crate::harness::hotfire::Cluster;
use crate::harness::process::Process;
use crate::harness::{Harness, wait, workspace};

/// A client's measurements since its previous sample.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    /// The longest time without a successful send.
    pub(super) gap_ms: u64,
    pub(super) failed_sends: u64,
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
    pub(super) fn start(harness: &'a Harness, cluster: &Cluster, name: &'a str) -> Result<Self> {
        let directory = workspace::build("ci/interop/build", &[name])?;
        let id = name.replace('.', "-");
        let topic = format!("Drill-{id}");
        cluster.create_topic(&topic)?;
        let mut command;
        if let Some(version) = name.strip_prefix("java-") {
            let target = directory.join("target").join(version);
            command = Command::new("java");
            command.args(["-Xmx256m", "-XX:+UseSerialGC", "-Drocketmq.client.logLevel=ERROR"]);
            command.arg(format!("-Drocketmq.client.logRoot={}/log", harness.scratch().display()));
            command.arg("-cp").arg(format!("{0}/interop-1.jar:{0}/lib/*", target.display()));
            command.args(["Failover", &cluster.namesrv, &topic, &id]);
        } else {
            command = Command::new(directory.join("interop-go"));
            command.args([&cluster.namesrv, "failover", &topic]);
        }
        let mut process = harness.spawn_piped(name, &mut command)?;
        Ok(Self { name, stdin: process.take_stdin(), lines: process.take_lines(), process })
    }

    /// Returns the measurements since the previous call, and resets them.
    pub(super) fn sample(&mut self) -> Result<Sample> {
        self.process.ensure_running()?;
        self.stdin.write_all(b"\n")?;
        let line = self.lines.recv_timeout(wait::TIMEOUT);
        let line = line.with_context(|| format!("{} printed no sample", self.name))?;
        let sample = line.split_once(' ').and_then(|(gap, failed)| {
            Some(Sample { gap_ms: gap.parse().ok()?, failed_sends: failed.parse().ok()? })
        });
        sample.with_context(|| format!("{} printed {line:?} instead of a sample", self.name))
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
