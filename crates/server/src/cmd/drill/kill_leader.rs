//! `hotfire drill kill-leader`: measures the failovers of a replica group.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use hotfire_client::{Producer, ProducerConfig};
use message::Message;

use super::cluster::{Cluster, READY_MAX, SEND_INTERVAL, STEADY_PERIOD, TOPIC, missing};
use crate::cmd::common::args::group_size;
use crate::cmd::common::tool::Tool;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// Arguments of `drill kill-leader`.
#[derive(Debug, Args)]
pub(crate) struct DrillArgs {
    /// Start this many brokers: 3 or 5
    #[arg(long, value_name = "COUNT", default_value = "3", value_parser = group_size)]
    pub(crate) members: u16,
    /// Kill the leader this many times
    #[arg(long, value_name = "COUNT", default_value_t = 3,
          value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) rounds: u32,
}

/// The results of one failover.
struct Round {
    killed: usize,
    leader: usize,
    sent: usize,
    failed: usize,
    gap: Duration,
}

/// Kills the leader repeatedly while sending messages, then verifies that no acknowledged message
/// was lost.
pub(super) async fn run(args: DrillArgs) -> Result<(), Failure> {
    let members = usize::from(args.members);
    let mut cluster = Cluster::start(members, 0)?;
    output::status(&format!("starting a name server and {members} brokers on this machine"));
    let tool = Tool::start(Some(cluster.namesrv.clone()))?;
    let (mut rounds, mut acknowledged) = (Vec::new(), BTreeSet::new());
    let producer = Producer::start(&tool.client, "drill", ProducerConfig::default())
        .map_err(|error| tool.failed("failed to start the producer", &error))?;
    for _ in 0..args.rounds {
        let leader = cluster.leader(&tool, members - 1).await?;
        let round = round(&mut cluster, &tool, &producer, (leader, &mut acknowledged)).await?;
        output::status(&format!(
            "killed n{} with SIGKILL; n{} is the new leader; {} ms without a successful send",
            round.killed,
            round.leader,
            round.gap.as_millis()
        ));
        cluster.start_member(leader)?;
        rounds.push(round);
    }
    let missing = missing(&tool, &acknowledged).await?;
    producer.shutdown().await;
    tool.client.shutdown().await;
    let rows = rounds.iter().map(|round| {
        let Round { killed, leader, sent, failed, gap } = round;
        vec![
            format!("n{killed}"),
            format!("n{leader}"),
            sent.to_string(),
            failed.to_string(),
            gap.as_millis().to_string(),
        ]
    });
    let text = table(&["KILLED", "NEW LEADER", "SENT", "FAILED", "LONGEST GAP MS"], rows);
    output::write(text.as_bytes())?;
    let lost = missing.len();
    output::write(
        format!("{} messages acknowledged, {lost} lost\n", acknowledged.len()).as_bytes(),
    )?;
    match lost {
        0 => Ok(()),
        _ => Err(Failure::new(format!("{lost} acknowledged messages are missing"))),
    }
}

async fn round(
    cluster: &mut Cluster,
    tool: &Tool,
    producer: &Producer,
    (leader, acknowledged): (usize, &mut BTreeSet<String>),
) -> Result<Round, Failure> {
    let clock = &tool.runtime.clock;
    let begun = clock.monotonic();
    let (mut last, mut gap) = (begun, Duration::ZERO);
    let (mut sent, mut failed) = (0, 0);
    let (mut killed_at, mut recovered_at) = (None, None);
    while recovered_at.is_none_or(|again| clock.monotonic().since(again) < STEADY_PERIOD) {
        if killed_at.is_none() && clock.monotonic().since(begun) >= STEADY_PERIOD {
            cluster.kill(leader..leader + 1)?;
            killed_at = Some(clock.monotonic());
        }
        let body = format!("{}-{sent}", begun.0.as_nanos());
        sent += 1;
        match producer.send(Message::new(TOPIC, body.clone().into_bytes())).await {
            Ok(_) => {
                acknowledged.insert(body);
                let now = clock.monotonic();
                (gap, last) = (gap.max(now.since(last)), now);
                recovered_at = recovered_at.or(killed_at.map(|_| now));
            }
            Err(error) => {
                failed += 1;
                output::status(&format!("failed to send: {error}"));
            }
        }
        if clock.monotonic().since(last) > READY_MAX {
            return Err(Failure::new("no send succeeded for a minute"));
        }
        clock.sleep(SEND_INTERVAL).await;
    }
    let now_leads = cluster.leader(tool, 1).await?;
    Ok(Round { killed: leader, leader: now_leads, sent, failed, gap })
}
