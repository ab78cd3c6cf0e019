//! The reference cluster with its applications, and the checks that follow each procedure.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::application::{Application, Protocol};
use super::history::History;
use super::logs::{Disruption, Logs};
use super::views;
use crate::harness::{Harness, wait, workspace};
use crate::reference::cluster::Reference;
use crate::reference::teams::{SHOP, TRAVEL};

/// Shorter waits. The checks of a transaction still span the default 15 minutes.
const SETTINGS: [&str; 4] = [
    // A gRPC endpoint refreshes its route to another broker name at the first send after 10 s.
    "shutdownDrainTime=13000",
    "transactionTimeOut=3000",
    "transactionCheckInterval=3000",
    "transactionCheckMax=300",
];

pub(super) struct Deployment<'a> {
    pub(super) applications: [Application<'a>; 2],
    pub(super) cluster: Reference<'a>,
    /// Selects the hosts and teams that the procedures affect.
    pub(super) rng: fastrand::Rng,
    /// True if the log contains the operator's key, which then also applies to a restored copy.
    pub(super) has_changed_operator_key: bool,
    logs: Logs,
    /// The applications' histories at the end of the last disruption.
    recovered: Vec<History>,
}

impl<'a> Deployment<'a> {
    /// Starts the cluster and its applications. A cluster of `old_binary` is then upgraded.
    pub(super) fn start(
        harness: &'a Harness,
        rng: fastrand::Rng,
        old_binary: Option<&Path>,
    ) -> Result<Self> {
        let build = workspace::build("ci/interop/build", &["lifecycle"])?;
        let cluster = Reference::start_release(harness, &SETTINGS, old_binary)?;
        let applications = [
            Application::start(&cluster, &build, SHOP, Protocol::Remoting)?,
            Application::start(&cluster, &build, TRAVEL, Protocol::Grpc)?,
        ];
        let mut deployment = Self {
            applications,
            cluster,
            rng,
            has_changed_operator_key: false,
            logs: Logs::default(),
            recovered: Vec::new(),
        };
        if old_binary.is_some() {
            deployment.upgrade().context("the upgrade failed")?;
            println!("upgrade: passed");
        } else {
            // The first node has started without its peers.
            deployment.recover_from(Disruption::Outage)?;
        }
        Ok(deployment)
    }

    /// Upgrades the hosts in a random order. Each mixture of releases must deliver all messages.
    fn upgrade(&mut self) -> Result<()> {
        self.cluster.cli.host_binary.clone_from(&self.cluster.cli.binary);
        let mut ips = Vec::from_iter(self.cluster.hosts().map(|host| host.ip.clone()));
        self.rng.shuffle(&mut ips);
        for ip in ips {
            self.await_traffic()?;
            self.cluster.restart(|host| host.ip == ip)?;
        }
        self.recover_from(Disruption::Upgrade)?;
        self.verify()
    }

    /// Waits until a disruption has ended. No later send may fail, and no later warning is permitted.
    pub(super) fn recover_from(&mut self, disruption: Disruption) -> Result<()> {
        self.await_healthy_views()?;
        self.await_traffic()?;
        if matches!(disruption, Disruption::Graceful) {
            self.check_sends()?;
        } else {
            self.recovered = self.histories()?;
        }
        self.logs.check(&self.cluster, disruption)
    }

    /// Checks that the cluster is healthy, and has worked since the last disruption.
    pub(super) fn verify(&mut self) -> Result<()> {
        self.await_traffic()?;
        self.await_healthy_views()?;
        self.logs.check(&self.cluster, Disruption::None)?;
        self.check_sends()
    }

    pub(super) fn check_sends(&self) -> Result<()> {
        for (history, recovered) in self.histories()?.iter().zip(&self.recovered) {
            let failures = &history.failures[recovered.failures.len()..];
            ensure!(failures.is_empty(), "sends failed on a healthy cluster: {failures:#?}");
        }
        Ok(())
    }

    /// Waits until new messages of every kind are acknowledged, and all messages up to those arrive.
    pub(super) fn await_traffic(&self) -> Result<()> {
        for check in [History::check_progress, History::check_delivery] {
            for (application, earlier) in self.applications.iter().zip(self.histories()?) {
                let what = format!("the messages of {}", application.team.name);
                wait::until_ok(&what, || check(&application.history()?, &earlier))?;
            }
        }
        Ok(())
    }

    /// Waits until all views agree on a finding of this kind, and returns its fix.
    pub(super) fn await_finding(&self, kind: &str) -> Result<String> {
        wait::until_ok(&format!("the finding {kind}"), || {
            let findings = views::agreed_findings(&self.cluster)?;
            let finding = findings.iter().find(|finding| finding["kind"] == kind);
            let fix = finding.and_then(|finding| finding["fix"].as_str());
            fix.map(str::to_owned).with_context(|| format!("the findings are {findings:?}"))
        })
    }

    pub(super) fn histories(&self) -> Result<Vec<History>> {
        self.applications.iter().map(Application::history).collect()
    }

    fn await_healthy_views(&self) -> Result<()> {
        self.cluster.await_healthy()?;
        for application in &self.applications {
            wait::until_ok("the views to show the application", || {
                views::check_application(&self.cluster, application)
            })?;
        }
        wait::until_ok("the views to agree", || {
            views::check_gateways(&self.cluster)?;
            let findings = views::agreed_findings(&self.cluster)?;
            ensure!(findings.is_empty(), "the findings are {findings:?}");
            Ok(())
        })
    }
}
