//! Gives the brokers of a run a bucket, injects its faults, restores from it and checks its objects.
//!
//! The reference model checks the reads of a tiered queue like any others. It knows nothing of the
//! bucket's faults, so they excuse nothing.

mod commands;
mod objects;
mod restore;

use std::time::Duration;

use broker::{BrokerConfig, RestoreOptions};
use protocol::body::TierReport;
use runtime::sync::Stop;
use sim::{Bucket, BucketFault, Control};
use sim_capsule::{BUCKET, Feature, Plan, Strike, TierPlan};
use workloads::scenario::NemesisKind;

use self::commands::Commands;
use self::objects::POLL_INTERVAL;
use super::config::CREDENTIALS_FILE;
use super::director::Director;
use super::expiry::CompleteLog;
use super::operator::{Operator, Step, share};
use super::staging;
use crate::outcome::BrokenInvariant;

/// The time by which the window of deduplication exceeds `tierLocalTime`, in ms.
const WINDOW_EXCESS_MS: u64 = 10_000;

/// How long the broker of the final restore runs before it is read.
const SUCCESSOR_TIME: Duration = Duration::from_secs(5);
/// The time limit for the backup to reach the end of the log when there are no faults.
const CATCH_UP_MAX: Duration = Duration::from_secs(60);

const NEEDED: (&str, &str) =
    ("OBJECTS", "No object is deleted while the log references it, and no key gets other bytes.");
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

/// The bucket of a run.
#[derive(Clone)]
pub(crate) struct Tier {
    control: Control,
    plan: TierPlan,
    pub(crate) bucket: Bucket,
    healed: Stop,
}

impl Tier {
    /// Starts the bucket, if the plan has one.
    pub(super) fn start(control: &Control, plan: &Plan) -> Option<Self> {
        let plan = plan.tier.clone()?;
        let bucket = Bucket::start(control, &control.node(BUCKET));
        if plan.lists_in_version_1 {
            bucket.disable_list_objects_v2();
        }
        Some(Self { control: control.clone(), plan, bucket, healed: Stop::new() })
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
        // The messages of the window stay on the disk, so a long window would keep the bucket unread.
        let window_ms_max = retention.reserved_ms + WINDOW_EXCESS_MS;
        config.duplicate_window_ms = config.duplicate_window_ms.min(window_ms_max);
        // A leader rarely lasts for the default interval of 10 s.
        retention.interval_ms = 2_000;
        if let Some(default_ms) = self.plan.default_retention_ms {
            set(
                "tierLocalTime",
                std::mem::replace(&mut retention.reserved_ms, default_ms).to_string(),
            );
        }
    }

    /// Schedules the faults, relative to the current time.
    pub(super) fn plan_faults(&self) {
        for strike in self.plan.faults.clone() {
            let fault = BucketFault::ALL.into_iter().find(|it| format!("{it:?}") == strike.fault);
            let (fault, tier) =
                (fault.expect("the plan names a fault of the bucket"), self.clone());
            self.control.spawn_on(&self.control.node(BUCKET), async move {
                tier.control.sleep(Duration::from_millis(strike.at_ms)).await;
                if tier.healed.is_stopped() {
                    return;
                }
                tier.bucket.inject(fault, strike.percent as f64 / 100.0);
                tier.control.sleep(Duration::from_millis(strike.lasts_ms)).await;
                tier.bucket.inject(fault, 0.0);
            });
        }
    }

    /// Ends the current and the scheduled faults. A branch can heal the cluster before they are due.
    pub(super) fn heal(&self) {
        self.healed.stop();
        for fault in BucketFault::ALL {
            self.bucket.inject(fault, 0.0);
        }
    }

    /// Checks the writes and deletions so far. This also runs after another violation, because a
    /// wrong deletion is the cause of failed reads.
    pub(super) fn check_objects(&self, director: &mut Director) -> Option<BrokenInvariant> {
        let names = Vec::from_iter(director.observer.watch().cluster().keys().cloned());
        let mut logs = names.iter().filter_map(|name| CompleteLog::of(director, name));
        let deletions = logs.try_for_each(|log| objects::check_deletions(&self.bucket, &log));
        Some(violation(NEEDED, objects::check_immutable(&self.bucket).and(deletions).err()?))
    }

    /// Checks the backup and the restores of each broker name at the end of a run.
    pub(super) async fn check(
        &self,
        director: &mut Director,
        plan: &Plan,
    ) -> Option<BrokenInvariant> {
        let director = share(director);
        for (place, broker) in (0..).zip(&plan.brokers).filter(|(_, broker)| broker.id == 0) {
            let kind = NemesisKind::RestoreBackup;
            let mut strike = Strike::new(Duration::ZERO, kind, broker.node.clone(), SUCCESSOR_TIME);
            strike.place = place;
            let operator = Operator::new(director.clone(), plan, Some(self.bucket.clone()), strike);
            let log = CompleteLog::of(&mut operator.director(), broker.name())?;
            if let Err(broken) = self.check_broker(&operator, &log).await {
                return Some(broken);
            }
        }
        None
    }

    async fn check_broker(
        &self,
        operator: &Operator<'_>,
        log: &CompleteLog,
    ) -> Result<(), BrokenInvariant> {
        let converged = self.await_convergence(operator, log).await;
        let (leader, report) = converged.map_err(|details| violation(CONVERGES, details))?;
        let commands = Commands { operator, bucket: &self.bucket, leader: leader.clone() };
        let of_commands = |details| violation(commands::CLAIM, details);
        commands.verify().await.map_err(of_commands)?;
        commands.read_backup_end(&leader.listen, report.backed_up_to).await.map_err(of_commands)?;
        // A reproducer of an earlier version lists no features.
        if !operator.plan.has(Feature::Restores) && !operator.plan.features.is_empty() {
            return Ok(());
        }
        let restored = self.check_restores(operator, leader, report).await;
        let store_id = restored.map_err(|details| violation(staging::restore::CLAIM, details))?;
        if self.plan.takes_over {
            return Ok(());
        }
        commands.delete_history(&store_id).await.map_err(of_commands)
    }

    /// Waits until the backup contains `log` and no unused object, and returns the leader and its report.
    async fn await_convergence(
        &self,
        operator: &Operator<'_>,
        log: &CompleteLog,
    ) -> Step<(BrokerConfig, TierReport)> {
        let deadline = self.control.elapsed() + CATCH_UP_MAX;
        let mut end = None;
        loop {
            match staging::restore::status(operator).await {
                Some((leader, report))
                    if report.backed_up_to >= Some(*end.get_or_insert(report.log_end)) =>
                {
                    objects::await_cleanup(&self.control, &self.bucket, &self.plan, log).await?;
                    return Ok((leader, report));
                }
                status if self.control.elapsed() >= deadline => {
                    let report = status.map(|(_, report)| report);
                    return Err(format!("the backup did not reach offset {end:?}: {report:?}"));
                }
                _ => self.control.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Restores the final backup, and compares it and the drills with the committed log. Only this
    /// restore may take over, because a takeover fences the original. Returns the new store id.
    async fn check_restores(
        &self,
        operator: &Operator<'_>,
        config: BrokerConfig,
        report: TierReport,
    ) -> Step<String> {
        let name = config.name.clone();
        let retention_ms = config.store.retention.reserved_ms;
        staging::restore::check_selection(operator, config.clone(), &report).await?;
        let mut options = RestoreOptions::default();
        options.take_over = self.plan.takes_over;
        let last = staging::restore::restore(operator, config, report, options).await?;
        let last = last.ok_or("the restore failed without a fault")?;
        let store_id = last.result.as_ref()?.store_id.clone();
        // A decommissioned broker does not register, so a client cannot read it.
        let is_retired = operator.director().observer.watch().history().is_decommissioned(&name);
        if let Some(error) = last.result.as_ref()?.read_error.as_ref().filter(|_| !is_retired) {
            return Err(format!("failed to read the restored {name}: {error}"));
        }
        let Some(log) = CompleteLog::of(&mut operator.director(), &name) else {
            return Ok(store_id);
        };
        let mut drills = Vec::from_iter(
            operator.director().drills.extract_if(.., |drill| drill.report.broker == name),
        );
        drills.retain(|drill| !restore::may_have_other_history(operator, drill));
        for drill in &drills {
            runtime::sometimes!("runner: a backup was restored beside the cluster");
            restore::check(operator, drill, &log, retention_ms)
                .map_err(|cause| format!("in a drill: {cause}"))?;
        }
        restore::check(operator, &last, &log, retention_ms).map(|()| store_id)
    }
}
