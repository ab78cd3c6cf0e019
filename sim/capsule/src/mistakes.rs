//! Generates the sequence of an operator's mistakes. The runner draws their details, because only it
//! can list the product's settings, stores and commands.

use std::time::Duration;

use runtime::Rng;
use workloads::scenario::NemesisKind;
use workloads::traffic::Traffic;

use crate::dense::pick;
use crate::plan::{Plan, TierPlan};
use crate::strike::{Mistake, Strike};

/// The inventories with their weights. A device takes the time of five other mistakes.
const INVENTORIES: [(Mistake, usize); 4] =
    [(Mistake::Settings, 6), (Mistake::Stores, 6), (Mistake::Commands, 2), (Mistake::Devices, 1)];

/// Longer than every timeout, of which a name server's 120 s for a silent broker is the longest.
const DEVICE_MS: u64 = 135_000;
/// The expected time for the preparation of a mistake and for the recovery from it.
const OVERHEAD_MS: u64 = 12_000;

impl Plan {
    /// Returns true if an operator makes mistakes in this run.
    pub fn has_mistakes(&self) -> bool {
        self.strikes.iter().any(|strike| strike.mistake.is_some())
    }
}

/// Fills the fault phase with mistakes, and adds a bucket in half of the seeds.
pub(crate) fn add(plan: &mut Plan, rng: &Rng) {
    let name = plan.brokers.last().map(|broker| broker.name());
    let replicas = plan.brokers.iter().filter(|broker| Some(broker.name()) == name);
    let nodes = Vec::from_iter(replicas.map(|broker| broker.node.clone()));
    let draw = |mistake, at_ms, lasts_ms| {
        let [at, lasts] = [at_ms, lasts_ms].map(Duration::from_millis);
        let mut strike = Strike::new(at, NemesisKind::Stop, pick(&nodes, rng), lasts);
        strike.mistake = Some(mistake);
        strike.at_leader = rng.chance(0.3);
        strike.place = rng.below(1 << 32);
        strike
    };
    let inventories = INVENTORIES.map(|(inventory, weight)| vec![inventory; weight]).concat();
    let mut at_ms = 0;
    while at_ms + OVERHEAD_MS < plan.phases.fault_ms {
        // Replacing a master takes over a minute, so the traffic would end during a later episode.
        let starts_with_stores = at_ms == 0 && nodes.len() == 2 && rng.chance(0.4);
        let mistake = if starts_with_stores { Mistake::Stores } else { pick(&inventories, rng) };
        let lasts_ms = match mistake {
            Mistake::Devices => DEVICE_MS,
            _ => 3_000 + rng.below(pick(&[8_000, 15_000, 45_000], rng)),
        };
        plan.strikes.push(draw(mistake, at_ms, lasts_ms));
        at_ms += lasts_ms + OVERHEAD_MS;
    }
    if rng.chance(0.5) {
        // A single broker trusts its clock for retention only after ten minutes.
        plan.strikes.push(draw(Mistake::Restore, at_ms, 640_000));
        plan.tier = Some(TierPlan {
            default_retention_ms: None,
            upload_interval_ms: pick(&[1_000, 3_000], rng),
            delete_delay_ms: pick(&[10_000, 60_000], rng),
            cache_bytes: 16 << 20,
            drills_ms: Vec::new(),
            takes_over: rng.chance(0.5),
            faults: Vec::new(),
        });
    }
    // A consumer that rejoins its group forgets the offsets that a mistake has made stale.
    for traffic in &mut plan.traffic {
        if let Traffic::Consume(consume) = traffic
            && rng.chance(0.7)
        {
            let members = consume.groups.iter_mut().flat_map(|group| &mut group.members);
            members.for_each(|member| member.stays.clear());
        }
    }
    plan.stay_dead.clear();
    plan.cut_off.clear();
    plan.skips = true;
    plan.starts_directly = true;
}
