//! The action that breaks the standby or its link, while a probe sends to the active site.

use std::time::Duration;

use hotfire_client::{Client, Message, Producer, ProducerConfig, SendStatus};
use invariants::fault_free::Faults;
use invariants::ledger::Fault;
use invariants::site_events::StandbyProbe;
use protocol::body::TopicConfig;
use runtime::Clock;
use sim::fault::slow_disk;
use sim_capsule::Feature;

use super::group::Group;
use crate::seed::config::NAMESRV_PORT;
use crate::seed::operator::{Attempt, Operator, Step};

const TOPIC: &str = "standby-probe";
const SEND_INTERVAL: Duration = Duration::from_millis(400);
/// The time without faults before the outage. A preferred leader returns within that time.
const CALM_TIME: Duration = Duration::from_secs(20);
/// The longest wait for such a period.
const WAIT_MAX: Duration = Duration::from_secs(90);
const SLOW_LINK: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy)]
enum Outage {
    CutLink,
    SlowLink,
    Killed,
    HungDisks,
}

/// Holds back the other faults, because only then can a failed send be attributed to the standby.
pub(in crate::seed) async fn run(operator: &Operator<'_>) -> Step {
    let group = Group::of(operator);
    operator.director().is_converging = true;
    let mut result = Ok(());
    if await_calm(&group).await {
        operator.director().disarm_crashes();
        result = probe_outage(&group).await;
    }
    operator.director().is_converging = false;
    result
}

/// Returns true once the servers have had no fault for a while.
async fn await_calm(group: &Group<'_, '_>) -> bool {
    let operator = group.operator;
    let deadline = operator.control.elapsed() + WAIT_MAX;
    while operator.control.elapsed() < deadline && group.is_exact() {
        operator.sleep(Duration::from_secs(1)).await;
        let now_ms = operator.control.now_true_ms();
        if is_calm_since(operator, now_ms - CALM_TIME.as_millis() as u64) {
            return true;
        }
    }
    false
}

fn is_calm_since(operator: &Operator<'_>, from_ms: u64) -> bool {
    let director = operator.director();
    let period = (from_ms, operator.control.now_true_ms());
    director.is_fault_free()
        && director.observer.watch().world().is_fault_free(Faults::ExceptClocks, period)
        && director.find_wrong_route().is_none()
}

async fn probe_outage(group: &Group<'_, '_>) -> Step {
    let operator = group.operator;
    let control = &operator.control;
    // `hotfire chaos` fails sends on purpose, and an operator's workload can close a topic or a broker.
    let is_probed = !operator.plan.has(Feature::Chaos)
        && probe(group, Duration::ZERO).await.is_ok_and(|sends| sends.iter().all(Result::is_ok));
    let outage =
        operator.pick(&[Outage::CutLink, Outage::SlowLink, Outage::Killed, Outage::HungDisks]);
    let lasts = operator.strike.lasts;
    let fault = match outage {
        Outage::CutLink => {
            group.cut_link();
            "the link was cut"
        }
        Outage::SlowLink => {
            group.delay_link(SLOW_LINK);
            "the link became slow"
        }
        Outage::Killed => {
            group.standby.iter().for_each(|node| operator.director().switch_off(node));
            "the standby was killed"
        }
        Outage::HungDisks => {
            for node in &group.standby {
                slow_disk::stall(control, node);
                let for_ms = (2 * lasts).as_millis() as u64;
                operator.director().observer.fault(node.name(), Fault::Stall { for_ms });
            }
            "the standby's disks hung"
        }
    };
    operator.report(&group.standby[0], "standby_outage", fault);
    let probing = async {
        if is_probed {
            return probe(group, lasts).await;
        }
        operator.sleep(lasts).await;
        Ok(Vec::new())
    };
    let sends = group.record_during("Partition", probing).await;
    match outage {
        Outage::CutLink => group.heal_link(),
        Outage::SlowLink => group.slow_down_link(),
        Outage::Killed => {
            group.standby.iter().for_each(|node| operator.director().switch_on(node, None))
        }
        Outage::HungDisks => {
            group.standby.iter().for_each(|node| slow_disk::release(control, node))
        }
    }
    let sends = sends.unwrap_or_else(|error| vec![Err(error)]);
    let probes = sends.into_iter().map(|result| StandbyProbe::new(fault, result));
    operator.director().observer.sites_mut().probes.extend(probes);
    group.record_during("Partition", group.await_sync(&group.standby)).await
}

/// Sends for `duration` with the routes of the name servers outside the standby, and returns the
/// duration of each send in ms, or its error.
async fn probe(group: &Group<'_, '_>, duration: Duration) -> Step<Vec<Step<u64>>> {
    let operator = group.operator;
    let mut namesrv = operator.director().namesrv.clone();
    namesrv.retain(|address| {
        group.standby.iter().all(|node| *address != format!("{}:{NAMESRV_PORT}", node.ip()))
    });
    let broker = operator.broker(&operator.node).name();
    operator
        .run_at(namesrv, &|client| {
            let clock = operator.control.runtime(&operator.terminal()).clock;
            Box::pin(send_for(client, clock, broker.to_owned(), duration))
        })
        .await
}

/// Sends to each name in the route in turn, without retries. The first call creates the topic.
async fn send_for(
    client: Client,
    clock: Clock,
    broker: String,
    duration: Duration,
) -> Attempt<Vec<Step<u64>>> {
    if duration.is_zero() {
        let masters = client.admin().masters().await?;
        let master =
            masters.iter().find(|master| master.name == broker).ok_or("no leader is registered")?;
        let config = TopicConfig {
            topic_name: TOPIC.to_owned(),
            read_queue_nums: 1,
            write_queue_nums: 1,
            ..TopicConfig::default()
        };
        client.admin().put_topic_at(&master.address, &config).await?;
    }
    let producer = Producer::start(&client, "standby-probe", ProducerConfig::default())?;
    let queues = producer.queues(TOPIC).await?;
    let end = clock.monotonic() + duration;
    let mut results = Vec::new();
    for queue in queues.iter().cycle() {
        let began = clock.monotonic();
        if began >= end && results.len() >= queues.len() {
            break;
        }
        results.push(match producer.send_to(queue, Message::new(TOPIC, "probe")).await {
            Ok(sent) if sent.status == SendStatus::Ok => {
                Ok(clock.monotonic().since(began).as_millis() as u64)
            }
            Ok(sent) => Err(format!("the status is {:?}", sent.status)),
            Err(error) => Err(error.to_string()),
        });
        clock.sleep(SEND_INTERVAL).await;
    }
    Ok(results)
}
