//! Gives the brokers of a run a bucket, injects its faults, restores from it and checks its objects.
//!
//! The reference model checks the reads of a tiered queue like any others. It knows nothing of the
//! bucket's faults, so they excuse nothing.

mod objects;
mod restore;
mod site;

use std::sync::Arc;
use std::time::Duration;

use broker::BrokerConfig;
use protocol::body::TierReport;
use sim::{Bucket, BucketFault, Control};
use sim_capsule::{BUCKET, Plan};

pub(super) use self::site::Tier;
use self::site::{POLL_INTERVAL, Site, status};
use super::config::CREDENTIALS_FILE;
use super::director::Director;
use super::expiry::CompleteLog;
use crate::outcome::BrokenInvariant;

/// The time limit for the backup to reach the end of the log when there are no faults.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

const NEEDED: (&str, &str) =
    ("OBJECTS", "No object is deleted while the log references it, and no key gets other bytes.");
const RESTORE: (&str, &str) = (
    "RESTORE",
    "A restored log is a prefix of the committed log that reaches the reported backup, it serves \
     every unexpired message, and it changes no existing object unless it takes over.",
);
const CONVERGES: (&str, &str) =
    ("BACKUP", "After the faults end, the backup catches up, and unused objects are deleted.");

fn violation((id, sentence): (&str, &str), details: String) -> BrokenInvariant {
    BrokenInvariant {
        id: id.to_owned(),
        sentence: sentence.to_owned(),
        details,
        events: Vec::new(),
    }
}

impl Tier {
    /// Starts the bucket, if the plan has one.
    pub(super) fn start(control: &Control, plan: &Plan) -> Option<Self> {
        let plan = plan.tier.clone()?;
        let bucket = Bucket::start(control, &control.node(BUCKET));
        Some(Self { control: control.clone(), plan, bucket, drills: Arc::default() })
    }

    /// Adds the settings of the tier to a broker's configuration.
    pub(super) fn configure(&self, config: &mut BrokerConfig) {
        let mut set = |key: &str, value: String| config.properties.push((key.to_owned(), value));
        set("tierUrl", Bucket::URL.to_owned());
        set("tierEndpoint", self.bucket.endpoint());
        set("tierCredentialsFile", CREDENTIALS_FILE.to_owned());
        set("tierUploadInterval", self.plan.upload_interval_ms.to_string());
        set("tierDeleteDelay", self.plan.delete_delay_ms.to_string());
        set("tierCacheBytes", self.plan.cache_bytes.to_string());
        let retention = &mut config.store.retention;
        // A leader rarely lasts for the default interval of 10 s.
        retention.interval_ms = 2_000;
        if let Some(default_ms) = self.plan.default_retention_ms {
            set(
                "tierLocalTime",
                std::mem::replace(&mut retention.reserved_ms, default_ms).to_string(),
            );
        }
    }

    /// Schedules the faults and the drills, relative to the current time.
    pub(super) fn plan_faults(&self, director: &Director) {
        for strike in self.plan.faults.clone() {
            let fault = BucketFault::ALL.into_iter().find(|it| format!("{it:?}") == strike.fault);
            let (fault, tier) =
                (fault.expect("the plan names a fault of the bucket"), self.clone());
            self.control.spawn_on(&self.control.node(BUCKET), async move {
                tier.control.sleep(Duration::from_millis(strike.at_ms)).await;
                tier.bucket.inject(fault, strike.percent as f64 / 100.0);
                tier.control.sleep(Duration::from_millis(strike.lasts_ms)).await;
                tier.bucket.inject(fault, 0.0);
            });
        }
        for (number, at_ms) in self.plan.drills_ms.iter().enumerate() {
            let node = self.control.node(&format!("drill-{number}"));
            let drill = restore::drill(self.clone(), node.clone(), Site::of(director), *at_ms);
            self.control.spawn_on(&node, drill);
        }
    }

    /// Checks the writes and deletions so far. This also runs after another violation, because a
    /// wrong deletion is the cause of failed reads.
    pub(super) fn check_objects(&self, director: &mut Director) -> Option<BrokenInvariant> {
        let log = CompleteLog::of(director, &Site::of(director).config.name);
        let deletions = log.map_or(Ok(()), |log| objects::check_deletions(&self.bucket, &log));
        Some(violation(NEEDED, objects::check_immutable(&self.bucket).and(deletions).err()?))
    }

    /// Checks the backup and a restore at the end of a run, and returns the first violation.
    pub(super) async fn check(&self, director: &mut Director) -> Option<BrokenInvariant> {
        let (claim, details) = self.check_all(director).await.err()?;
        Some(violation(claim, details))
    }

    async fn check_all(
        &self,
        director: &mut Director,
    ) -> Result<(), ((&'static str, &'static str), String)> {
        let site = Site::of(director);
        restore::check_harmless(self).map_err(|it| (RESTORE, it))?;
        let Some(log) = CompleteLog::of(director, &site.config.name) else { return Ok(()) };
        let report = self.await_backup(&site).await.map_err(|it| (CONVERGES, it))?;
        objects::await_cleanup(self, &log).await.map_err(|it| (CONVERGES, it))?;
        restore::check(self, director, site, report).await.map_err(|it| (RESTORE, it))
    }

    /// Waits until the backup contains the current log, and returns the leader's report.
    async fn await_backup(&self, site: &Site) -> Result<TierReport, String> {
        let (node, deadline) =
            (self.control.node("monitor"), self.control.elapsed() + CATCH_UP_MAX);
        let mut end = None;
        loop {
            let (runtime, site) = (self.control.runtime(&node), site.clone());
            let query = async move { status(&runtime, &site).await };
            match self.control.on(&node, query).await.flatten() {
                Some(it) if it.backed_up_to >= Some(*end.get_or_insert(it.log_end)) => {
                    return Ok(it);
                }
                report if self.control.elapsed() >= deadline => {
                    return Err(format!("the backup did not reach offset {end:?}: {report:?}"));
                }
                _ => self.control.sleep(POLL_INTERVAL).await,
            }
        }
    }
}
