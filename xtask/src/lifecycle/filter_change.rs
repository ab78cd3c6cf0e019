//! Adds a tag, removes it and rolls back, with the consumers in `FilterRelease.java`.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ChildStdin;
use std::sync::mpsc::Receiver;

use anyhow::{Context, Result, ensure};

use super::application::Application;
use super::deployment::Deployment;
use crate::harness::process::Process;
use crate::harness::wait;
use crate::reference::cli::Cli;
use crate::reference::cluster::Reference;

const NARROW: &str = "paid";
const WIDE: &str = "paid||refunded";

/// Performs the release through the gateway, and then over gRPC.
pub(super) fn run(deployment: &mut Deployment<'_>) -> Result<()> {
    for application in &deployment.applications {
        let mut release = Release::new(&deployment.cluster, application)?;
        release.perform().context(application.team.name)?;
        release.remove()?;
    }
    Ok(())
}

/// A group with its own topic, and the process that runs its consumers.
struct Release<'a> {
    cli: &'a Cli,
    topic: String,
    group: String,
    process: Process<'a>,
    commands: ChildStdin,
    output: Receiver<String>,
    completed_command: String,
    /// The bodies that have not arrived. Each starts with its tag.
    pending: BTreeSet<String>,
}

impl<'a> Release<'a> {
    fn new(cluster: &'a Reference<'_>, application: &Application<'_>) -> Result<Self> {
        let cli = &cluster.cli;
        let topic = format!("{}_sales", application.team.name);
        let group = format!("{}_billing", application.team.name);
        cli.run(&["topic", "create", &topic, "--queues", "2"])?;
        cli.run(&["group", "create", &group, "--retry-policy", "1s"])?;
        let mut java = application.command(cluster, "FilterRelease")?;
        let mut process = cluster.harness.spawn_piped(&group, java.args([&topic, &group]))?;
        Ok(Self {
            cli,
            topic,
            group,
            commands: process.take_stdin(),
            output: process.take_lines(),
            process,
            completed_command: String::new(),
            pending: BTreeSet::new(),
        })
    }

    /// The lowest name owns the retry queue, so the gateway also carries direct deliveries.
    fn perform(&mut self) -> Result<()> {
        self.execute(&format!("start v1 {NARROW}"))?;
        self.start_beside("v2", WIDE)?;
        self.send("added")?;
        self.await_messages(WIDE)?;

        // The only consumer of the new tag restarts, while the other consumer passes its messages.
        self.stop("v2")?;
        self.send("restarted")?;
        self.await_messages(NARROW)?;
        self.start_beside("v3", WIDE)?;
        self.await_messages(WIDE)?;
        self.stop("v1")?;

        self.start_beside("v4", NARROW)?;
        self.stop("v3")?;
        self.send("removed")?;
        self.await_messages(NARROW)?;
        self.cli.run(&["cluster", "check"])?;

        // The rollback recovers the removed tag only if the retries did not wait for its expiry.
        self.start_beside("v5", WIDE)?;
        self.stop("v4")?;
        self.send("restored")?;
        self.await_messages(WIDE)?;
        self.stop("v5")
    }

    fn remove(mut self) -> Result<()> {
        self.process.kill()?;
        self.cli.run(&["group", "delete", &self.group, "--yes"])?;
        self.cli.run(&["topic", "delete", &self.topic, "--yes"]).map(drop)
    }

    /// Starts a consumer whose filter differs from that of the running consumer.
    fn start_beside(&mut self, name: &str, tags: &str) -> Result<()> {
        self.execute(&format!("start {name} {tags}"))?;
        self.await_difference(true)
    }

    fn stop(&mut self, name: &str) -> Result<()> {
        self.execute(&format!("stop {name}"))?;
        self.await_difference(false)
    }

    fn await_difference(&self, is_expected: bool) -> Result<()> {
        wait::until_ok("the broker to know the filters", || {
            let report = self.cli.run(&["group", "show", &self.group])?;
            ensure!(report.contains("different filters") == is_expected, "{report}");
            Ok(())
        })
    }

    fn execute(&mut self, command: &str) -> Result<()> {
        writeln!(self.commands, "{command}")?;
        wait::until(command, wait::TIMEOUT, || {
            self.read_output()?;
            Ok(self.completed_command == command)
        })
    }

    /// Sends both tags. The tag that every consumer reads comes last, so its arrival proves that the
    /// group has passed the other tag.
    fn send(&mut self, step: &str) -> Result<()> {
        for tag in ["refunded", "paid"] {
            let bodies =
                ["1", "2", "3-retried", "4-retried"].map(|suffix| format!("{tag}-{step}-{suffix}"));
            let mut arguments = vec!["produce", "-t", &self.topic, "--tag", tag];
            arguments.extend(bodies.iter().map(String::as_str));
            self.cli.run(&arguments)?;
            self.pending.extend(bodies);
        }
        Ok(())
    }

    fn await_messages(&mut self, tags: &str) -> Result<()> {
        let arrived = wait::until(&format!("the messages for {tags}"), wait::TIMEOUT, || {
            self.read_output()?;
            Ok(!self.pending.iter().any(|body| matches(tags, body)))
        });
        arrived.with_context(|| format!("the pending messages are {:?}", self.pending))
    }

    fn read_output(&mut self) -> Result<()> {
        for line in self.output.try_iter() {
            if let Some(command) = line.strip_prefix("done ") {
                command.clone_into(&mut self.completed_command);
            } else if let ["received", tags, topic, body] = Vec::from_iter(line.split(' '))[..] {
                ensure!(matches(tags, body) && topic == self.topic, "a wrong delivery: {line}");
                self.pending.remove(body);
            }
        }
        self.process.ensure_running()
    }
}

fn matches(tags: &str, body: &str) -> bool {
    tags.split("||").any(|tag| body.starts_with(tag))
}
