//! `hotfire drill lose-site`: kills the active site of a replica group, and lets its standby take over.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use clap::Args;
use hotfire_client::sites::{SiteError, SiteSwitch};
use hotfire_client::{Producer, ProducerConfig};
use message::Message;
use runtime::sync::{Either, Mutex, race};
use serde_json::json;

use super::cluster::{Cluster, NAME, READY_MAX, SEND_INTERVAL, STEADY_PERIOD, TOPIC, missing};
use crate::cmd::common::tool::Tool;
use crate::cmd::replica::{self, NewMember};
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// The members at the two sites.
const MAIN: Range<usize> = 0..3;
const WEST: Range<usize> = 3..6;

/// Arguments of `drill lose-site`.
#[derive(Debug, Args)]
pub(crate) struct LoseSiteArgs {
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// The results of the producer.
#[derive(Default)]
struct Traffic {
    /// The wall time of each acknowledgement in ms, by body.
    acknowledged: BTreeMap<String, u64>,
    failed: usize,
    longest_gap: Duration,
}

/// Runs the drill. Fails if a message is missing that was acknowledged before the reported time, or
/// after the takeover.
pub(super) async fn run(args: &LoseSiteArgs) -> Result<(), Failure> {
    output::status("starting a name server and two sites of 3 brokers on this machine");
    let mut cluster = Cluster::start(MAIN.len(), WEST.len())?;
    let tool = Tool::start(Some(cluster.namesrv.clone()))?;
    add_standby(&cluster, &tool).await?;
    let producer = Producer::start(&tool.client, "drill", ProducerConfig::default())
        .map_err(|error| tool.failed("failed to start the producer", &error))?;
    let traffic = Mutex::default();
    let sending = keep_sending(&tool, &producer, &traffic);
    let (Either::Left(result) | Either::Right(result)) =
        race(sending, lose_and_take_over(&mut cluster, &tool, &traffic)).await;
    let unreplicated_ms = result?;
    let Traffic { acknowledged, failed, longest_gap } = std::mem::take(&mut *traffic.lock());

    MAIN.into_iter().try_for_each(|member| cluster.start_member(member))?;
    cluster.leader(&tool, MAIN.len() + WEST.len() - 1).await?;
    output::status("restarted main, which is now the standby");
    let lost = missing(&tool, &BTreeSet::from_iter(acknowledged.keys().cloned())).await?;
    producer.shutdown().await;
    tool.client.shutdown().await;

    let gap_ms = longest_gap.as_millis() as u64;
    let object = json!({
        "acknowledged": acknowledged.len(),
        "failed": failed,
        "lost": lost.len(),
        "longestGapMs": gap_ms,
    });
    let row =
        [acknowledged.len(), failed, lost.len(), gap_ms as usize].map(|count| count.to_string());
    let text = table(&["ACKNOWLEDGED", "FAILED", "LOST", "LONGEST GAP MS"], [row.to_vec()]);
    output::write(if args.json { format!("{object}\n") } else { text }.as_bytes())?;
    match lost.iter().filter(|body| !unreplicated_ms.contains(&acknowledged[*body])).count() {
        0 => Ok(()),
        count => Err(Failure::new(format!("{count} replicated messages are missing"))),
    }
}

async fn add_standby(cluster: &Cluster, tool: &Tool) -> Result<(), Failure> {
    cluster.leader(tool, MAIN.len() - 1).await?;
    for member in WEST {
        let address = &cluster.peer_address(member);
        let learner =
            NewMember { number: member as u64 + 1, address, replaced: None, is_learner: true };
        replica::add_member(tool, NAME, &learner).await?;
        replica::await_member(tool, NAME, &learner, READY_MAX).await?;
    }
    output::status("main is active, and west is the standby");
    Ok(())
}

/// Returns the wall times, in ms, of the acknowledgements that the takeover may have lost.
async fn lose_and_take_over(
    cluster: &mut Cluster,
    tool: &Tool,
    traffic: &Mutex<Traffic>,
) -> Result<Range<u64>, Failure> {
    let clock = &tool.runtime.clock;
    await_steady_sends(tool, traffic).await;
    cluster.kill(MAIN)?;
    output::status("killed the 3 brokers of main with SIGKILL");
    let mut switch = SiteSwitch::new(&tool.client);
    for member in MAIN.chain(WEST) {
        switch.add_member(NAME, member as u64 + 1, cluster.address(member), WEST.contains(&member));
    }
    let failed = |error: SiteError| Failure::from_error("failed to take over", &error);
    let plans = switch.plan_takeover().await.map_err(failed)?;
    let last_record_ms = plans.iter().find_map(|plan| plan.survivor.as_ref()?.last_record_ms);
    let last_record_ms =
        last_record_ms.ok_or_else(|| Failure::new("the standby reports no last record"))?;
    let time = text::utc(last_record_ms);
    output::status(&format!("west has all messages that were acknowledged before {time}"));
    let unreplicated_ms = last_record_ms..clock.now_ms() + 1;
    switch.run(&plans, READY_MAX, &|_, step| output::status(step)).await.map_err(failed)?;
    output::status("west is active");
    await_steady_sends(tool, traffic).await;
    Ok(unreplicated_ms)
}

/// Waits for a successful send, and then for the steady period.
async fn await_steady_sends(tool: &Tool, traffic: &Mutex<Traffic>) {
    let count = traffic.lock().acknowledged.len();
    while traffic.lock().acknowledged.len() == count {
        tool.runtime.clock.sleep(SEND_INTERVAL).await;
    }
    tool.runtime.clock.sleep(STEADY_PERIOD).await;
}

/// Sends until no send has succeeded for a minute.
async fn keep_sending<T>(
    tool: &Tool,
    producer: &Producer,
    traffic: &Mutex<Traffic>,
) -> Result<T, Failure> {
    let clock = &tool.runtime.clock;
    let mut last = clock.monotonic();
    let mut count = 0_u64;
    while clock.monotonic().since(last) < READY_MAX {
        count += 1;
        let body = count.to_string();
        let is_sent = producer.send(Message::new(TOPIC, body.clone().into_bytes())).await.is_ok();
        if is_sent {
            let mut traffic = traffic.lock();
            traffic.acknowledged.insert(body, clock.now_ms());
            let gap = clock.monotonic().since(std::mem::replace(&mut last, clock.monotonic()));
            traffic.longest_gap = traffic.longest_gap.max(gap);
        } else {
            traffic.lock().failed += 1;
        }
        clock.sleep(SEND_INTERVAL).await;
    }
    Err(Failure::new("no send succeeded for a minute"))
}
