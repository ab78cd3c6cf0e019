//! The arguments of `hotfire chaos`, and the validation of its settings.

use std::ffi::OsString;
use std::path::PathBuf;

use broker::chaos::{Faults, Plan};
use clap::Args;

use crate::config::{self, Role, address};
use crate::failure::Failure;
use crate::node::embedded::{Standalone, StandaloneBuilder};

/// The keys that would direct faults at data outside the temporary store.
const STORAGE_KEYS: [&str; 10] = [
    "storePathRootDir",
    "storePathCommitLog",
    "storePathConsumeQueue",
    "storePathIndex",
    "storePathDLedgerCommitLog",
    "storeCheckpoint",
    "abortFile",
    "tierUrl",
    // A temporary replica would acknowledge the messages of another cluster, or become its leader.
    "haMasterAddress",
    "dLegerPeers",
];

/// Arguments of `chaos`.
#[derive(Debug, Args)]
pub(crate) struct ChaosArgs {
    /// Derive the faults from this seed, which belongs to this version of hotfire. Each further run
    /// adds 1 [default: random]
    #[arg(long, value_name = "NUMBER")]
    pub(super) seed: Option<u64>,
    /// Inject these faults, or none: duplicate, rejected-send, unknown-outcome, lost-response,
    /// weak-ack, lost-commit, early-check, lost-ack, rebalance, failover [default: the seeds rotate
    /// through all kinds except weak-ack]
    #[arg(long, value_name = "KIND[=PERCENT],…")]
    faults: Option<Faults>,
    /// Divide delays, retry backoffs and transaction check intervals by this factor
    #[arg(long, value_name = "FACTOR", default_value_t = 1,
          value_parser = clap::value_parser!(u32).range(1..=i64::from(Plan::SPEED_MAX)))]
    speed: u32,
    /// Run the command this many times, each with a new broker, and stop at the first failure
    #[arg(long, value_name = "COUNT", default_value_t = 1, requires = "command",
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) runs: u32,
    /// Exit with 1 if the broker finds a mistake in the application
    #[arg(long)]
    pub(super) strict: bool,
    /// Write the faults and findings of the last run to this file, as JSON lines
    #[arg(long, value_name = "FILE")]
    pub(super) report: Option<PathBuf>,
    /// Create the topics and consumer groups in this output of `hotfire export` before each run
    #[arg(long, value_name = "FILE")]
    pub(super) import: Option<PathBuf>,
    /// Bind the name server to this address [default: a free loopback port]
    #[arg(long, value_name = "HOST:PORT")]
    namesrv: Option<String>,
    /// Set a configuration key of the broker. Can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Print each run's summary to standard error as one JSON object
    #[arg(long)]
    pub(super) json: bool,
    /// Run this command with the broker's addresses in its environment [default: serve until
    /// interrupted]
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

impl ChaosArgs {
    /// Returns the plan of the run with this seed.
    pub(super) fn plan(&self, seed: u64) -> Result<Plan, Failure> {
        let faults = self.faults.clone().unwrap_or_else(|| Faults::from_seed(seed));
        let plan = Plan::new(seed).with_faults(faults).with_speed(self.speed);
        plan.map_err(|error| Failure::from_error("invalid --speed", &error).usage_error())
    }

    /// Fails if the report would overwrite the imported file.
    pub(super) fn check_report(&self) -> Result<(), Failure> {
        let report = self.report.as_deref().and_then(|path| path.canonicalize().ok());
        let import = self.import.as_deref().and_then(|path| path.canonicalize().ok());
        if report.is_some() && report == import {
            return Err(Failure::new("--report would overwrite the file of --import").usage_error());
        }
        Ok(())
    }

    /// Validates the settings, and returns the server configuration that all runs share.
    pub(super) fn server(&self) -> Result<StandaloneBuilder, Failure> {
        let settings = config::load(Role::Broker, None, &self.set)?;
        if let Some(key) = STORAGE_KEYS.into_iter().find(|key| settings.is_set(key)) {
            return Err(Failure::new(format!("--set {key} does not apply to `hotfire chaos`"))
                .because("faults are injected only into a temporary store")
                .usage_error());
        }
        let mut server = Standalone::builder();
        for (key, value) in self.set.iter().filter_map(|setting| setting.split_once('=')) {
            server = server.set(key, value);
        }
        if let Some(namesrv) = &self.namesrv {
            server = server.namesrv(address::parse_flag("--namesrv", namesrv)?);
        }
        Ok(server)
    }
}
