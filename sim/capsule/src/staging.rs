//! Generates the actions on additional machines: copies, restores, joins, migrations and the offline
//! tools.

use std::time::Duration;

use runtime::Rng;
use workloads::scenario::NemesisKind;

use crate::faults::pick;
use crate::plan::Plan;
use crate::strike::Strike;

/// How long the broker of a drill ran in version 0.3.0.
const CONVERTED_DRILL_TIME: Duration = Duration::from_secs(50);

impl Plan {
    /// Replaces the drills in a reproducer of version 0.3.0 with `restore_backup` actions.
    pub fn convert_drills(&mut self) {
        let Some((tier, broker)) = self.tier.as_mut().zip(self.brokers.last()) else { return };
        for at_ms in tier.drills_ms.drain(..) {
            let at = Duration::from_millis(at_ms);
            let node = broker.node.clone();
            let mut drill = Strike::new(at, NemesisKind::RestoreBackup, node, CONVERTED_DRILL_TIME);
            drill.place = at_ms;
            self.strikes.insert(self.strikes.partition_point(|strike| strike.at <= at), drill);
        }
    }
}

/// Adds a copy that runs beside its original.
pub(crate) fn add_copies(plan: &mut Plan, rng: &Rng) {
    // A copy could delete objects only after the delay.
    let delay_ms = plan.tier.as_ref().map_or(0, |tier| tier.delete_delay_ms);
    add(plan, NemesisKind::StartCopy, delay_ms + 8_000 + rng.below(8_000), rng);
}

/// Adds up to two drills. The runner adds a final restore.
pub(crate) fn add_restores(plan: &mut Plan, rng: &Rng) {
    for _ in 0..rng.below(3) {
        add(plan, NemesisKind::RestoreBackup, pick(&[5_000, 30_000], rng), rng);
    }
}

/// Adds a slave of RocketMQ, and misconfigured brokers if the cluster replicates.
pub(crate) fn add_joins(plan: &mut Plan, rng: &Rng) {
    add(plan, NemesisKind::JoinRocketmq, 0, rng);
    if plan.brokers.iter().any(|broker| !broker.replication.is_alone()) {
        for _ in 0..2 {
            add(plan, NemesisKind::JoinMisconfigured, 2_000 + rng.below(8_000), rng);
        }
    }
}

/// Adds the decommission of a RocketMQ broker to half of the plans.
pub(crate) fn add_drain(plan: &mut Plan, rng: &Rng) {
    if rng.chance(0.5) {
        add(plan, NemesisKind::DrainRocketmq, 30_000, rng);
    }
}

/// Adds an import or a rollback.
pub(crate) fn add_migration(plan: &mut Plan, rng: &Rng) {
    add(plan, NemesisKind::Migrate, 0, rng);
}

/// Adds a run of the offline tools.
pub(crate) fn add_tools(plan: &mut Plan, rng: &Rng) {
    add(plan, NemesisKind::InspectStore, 0, rng);
}

/// Adds an action on a replica of the last broker name, which also has the leader faults.
fn add(plan: &mut Plan, kind: NemesisKind, lasts_ms: u64, rng: &Rng) {
    let Some(last) = plan.brokers.last() else { return };
    let replicas = plan.brokers.iter().filter(|broker| broker.name() == last.name());
    let node = pick(&Vec::from_iter(replicas), rng).node.clone();
    let at = Duration::from_millis(rng.below(1 + plan.phases.fault_ms.saturating_sub(lasts_ms)));
    let mut strike = Strike::new(at, kind, node, Duration::from_millis(lasts_ms));
    strike.at_leader = rng.chance(0.6);
    strike.place = rng.below(1 << 32);
    plan.strikes.push(strike);
}
