//! Compares the report of a new broker with the observations of a correct application.
//!
//! The workloads of the run abandon leases and transactions on purpose, and cannot distinguish an
//! injected fault from a crash. The model also expects undivided delays and no early check.

use broker::chaos::{Chaos, Plan};
use broker::{Broker, BrokerConfig};
use runtime::Runtime;
use sim::World;
use store::StoreConfig;

use super::application::{Application, DELAY_MS};
use crate::outcome::BrokenInvariant;
use crate::seed::config::BROKER_PORT;
use crate::seed::notes;

pub(crate) const CLAIM: (&str, &str) = (
    "CHAOS",
    "The report lists each injected fault once and no finding for a correct application, and no \
     message arrives before its divided delay.",
);

const FAULTS: &str = "duplicate,unknown-outcome=15,lost-response=10,weak-ack=20,lost-commit,early-check=50,lost-ack=50,rejected-send=50";
const SPEEDS: [u32; 4] = [300, 1_000, 7_000, Plan::SPEED_MAX];
const MESSAGES: u64 = 18;
/// The event limit of the phase, which ends a loop that never sleeps.
const EVENTS_MAX: u64 = 20_000_000;
const HOUR_MS: u64 = 3_600_000;

/// Stops all nodes of the run, runs the phase, and returns its violation.
pub(crate) async fn check(world: &World) -> Option<BrokenInvariant> {
    let control = world.control();
    notes::phase(&control, "chaos");
    control.trace().allow(EVENTS_MAX);
    control.nodes().iter().for_each(|node| control.kill(node));
    // Every error must come from the plan.
    world.probes().set_buggify(false);
    let speed = SPEEDS[control.stream("chaos").below(SPEEDS.len() as u64) as usize];
    let plan = Plan::new(world.seed()).with_faults(FAULTS.parse().expect("the list is valid"));
    let plan = plan.with_speed(speed).expect("the speed is valid");
    let node = control.node("broker-chaos");
    let address = format!("{}:{BROKER_PORT}", node.ip());
    let result = control.on(&node, run(control.runtime(&node), address, plan)).await;
    let problem = result.expect("the node is running").err()?;
    Some(BrokenInvariant {
        id: CLAIM.0.to_owned(),
        sentence: CLAIM.1.to_owned(),
        details: format!("at speed {speed}, {problem}"),
        events: Vec::new(),
    })
}

async fn run(runtime: Runtime, address: String, plan: Plan) -> Result<(), String> {
    let speed = u64::from(plan.speed());
    let chaos = Chaos::new(plan);
    let store = StoreConfig {
        index_slots: 16,
        index_entries: 100,
        segment_size: 256 << 10,
        queue_segment_entries: 64,
        ..StoreConfig::default()
    };
    let config = BrokerConfig {
        listen: address.clone(),
        chaos: Some(chaos.clone()),
        // Every check is then an injected fault.
        transaction_timeout_ms: HOUR_MS * speed,
        ..BrokerConfig::new("broker-chaos", store)
    };
    let _broker = Broker::start(&runtime, config).await.map_err(|error| error.to_string())?;
    let observed = Application::new(&runtime, address, speed).run(MESSAGES).await?;
    let report = chaos.finish().await;
    let mut reported =
        Vec::from_iter(report.faults.iter().map(|fault| (fault.number, fault.fault)));
    reported.sort_unstable();
    if reported != observed {
        return Err(format!(
            "the report lists {reported:?}, but the application observed {observed:?}"
        ));
    }
    if observed.first().is_none_or(|(number, _)| *number != 0) {
        return Err("the first message had no fault".to_owned());
    }
    let delays = report.shortened_delays.iter().map(|delay| (delay.requested_ms, delay.applied_ms));
    if !delays.eq([(DELAY_MS, DELAY_MS.div_ceil(speed))]) {
        return Err(format!("the report lists the wrong delays: {:?}", report.shortened_delays));
    }
    if !report.is_complete || !report.findings.is_empty() {
        return Err(format!("the report is incomplete or has findings: {:?}", report.findings));
    }
    Ok(())
}
