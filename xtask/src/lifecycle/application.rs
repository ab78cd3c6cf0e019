//! A team's Java application, whose source is in `ci/interop/lifecycle`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::history::{History, Message};
use crate::harness::process::Process;
use crate::reference::cluster::Reference;
use crate::reference::teams::{Account, Team};

/// The options that minimise the CPU time of a short run.
const JVM_OPTIONS: [&str; 3] = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m"];
/// The tutorial's options for verified TLS in the remoting client.
const TLS_OPTIONS: [&str; 3] =
    ["-Dtls.enable=true", "-Dtls.test.mode.enable=false", "-Dtls.client.authServer=true"];
/// Each process has its own range of message numbers.
const NUMBERS_PER_PROCESS: u64 = 1_000_000;

#[derive(Clone, Copy)]
pub(super) enum Protocol {
    /// The remoting client, which connects to the gateway.
    Remoting,
    /// The gRPC SDK, which connects to the nodes.
    Grpc,
}

pub(super) struct Application<'a> {
    pub(super) team: Team,
    /// The messages that a lost site has acknowledged after its standby had stopped.
    pub(super) lost: Vec<Message>,
    protocol: Protocol,
    class_path: String,
    log: PathBuf,
    first_number: u64,
    process: Option<Process<'a>>,
}

impl<'a> Application<'a> {
    /// Starts the application that `ci/interop/build` has built in `build`.
    pub(super) fn start(
        cluster: &Reference<'a>,
        build: &Path,
        team: Team,
        protocol: Protocol,
    ) -> Result<Self> {
        let class_path = format!("{0}/target/lifecycle-1.jar:{0}/target/lib/*", build.display());
        let log = cluster.harness.log_path(team.name);
        let mut application = Self {
            team,
            lost: Vec::new(),
            protocol,
            class_path,
            log,
            first_number: 0,
            process: None,
        };
        application.restart(cluster)?;
        Ok(application)
    }

    /// Kills the process, and starts another with the current key and addresses.
    pub(super) fn restart(&mut self, cluster: &Reference<'a>) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill()?;
            self.first_number += NUMBERS_PER_PROCESS;
        }
        let mut java = self.command(cluster, "Application")?;
        java.arg(self.first_number.to_string());
        self.process = Some(cluster.harness.spawn(self.team.name, &mut java)?);
        Ok(())
    }

    /// Returns the command that runs `class` with the team's protocol, address, name and key.
    pub(super) fn command(&self, cluster: &Reference<'_>, class: &str) -> Result<Command> {
        let home = cluster.harness.scratch().join(self.team.name);
        let mut java = Command::new("java");
        java.args(JVM_OPTIONS).arg(format!("-Duser.home={}", home.display()));
        java.args(TLS_OPTIONS);
        java.arg(format!("-Dtls.client.trustCertPath={}", cluster.cli.ca_file().display()));
        java.args(["-cp", &self.class_path, class]);
        match self.protocol {
            Protocol::Remoting => java.args(["remoting", &cluster.gateway_address()]),
            Protocol::Grpc => java.args(["grpc", &cluster.grpc_endpoints()]),
        };
        java.arg(self.team.name);
        java.env("SECRET_KEY", cluster.cli.secret(self.account())?);
        Ok(java)
    }

    pub(super) fn account(&self) -> Account {
        Account::Application(self.team)
    }

    /// Returns the history of all of the application's processes.
    pub(super) fn history(&self) -> Result<History> {
        let history = History::parse(&fs::read_to_string(&self.log)?).context(self.team.name)?;
        Ok(history.without(&self.lost))
    }
}
