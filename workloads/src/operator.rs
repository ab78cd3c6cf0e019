//! An operator who replaces a lost master, as `hotfire promote` does, and one who takes members in and
//! out, as `hotfire group` does.

use std::time::Duration;

use hotfire_client::{Client, ClientConfig, MemberChange};
use runtime::sync::Stop;
use serde::Deserialize;

use crate::stage::Stage;

/// How long the operator tries: slaves may be down, too.
const TRY_FOR: Duration = Duration::from_secs(10);
/// Between two tries.
const PAUSE: Duration = Duration::from_millis(500);

/// What GET_BROKER_HA_STATUS says of a member, as far as it matters here.
#[derive(Debug, Deserialize)]
struct Answer {
    hotfire: Status,
}

#[derive(Debug, Deserialize)]
struct Status {
    leads: bool,
    epoch: u64,
    end: u64,
    members: Vec<Member>,
    number: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct Member {
    id: u64,
    standing: Option<String>,
}

fn start(stage: &Stage) -> Client {
    let instance_name = format!("operator.{}", stage.runtime.clock.monotonic().0.as_nanos());
    let config = ClientConfig { instance_name, ..ClientConfig::new(stage.namesrv.clone()) };
    Client::start(&stage.runtime, config)
}

/// What the members that answer say of themselves.
async fn ask<'a>(client: &Client, members: &'a [String]) -> Vec<(Status, &'a String)> {
    let mut found = Vec::new();
    for member in members {
        let Ok(body) = client.copies(member).await else { continue };
        let Ok(answer) = serde_json::from_slice::<Answer>(&body) else { continue };
        found.push((answer.hotfire, member));
    }
    found
}

/// Takes member `number` out of those at `brokers`, and in again with its `address` once `back` returns.
/// Whether it was out meanwhile. Returns when faults have ended and it counts again.
pub async fn leave_until(
    stage: &Stage,
    brokers: &[String],
    (number, address): (u64, String),
    (back, healed): (impl Future<Output = ()>, &Stop),
) -> bool {
    let (clock, client) = (&stage.runtime.clock, start(stage));
    let learn = MemberChange::Add { number, address: address.clone(), learner: true };
    let add = MemberChange::Add { number, address, learner: false };
    // The leader knows who counts. Others may lead, too, who have not heard that they do not.
    let counts = async || {
        let found = ask(&client, brokers).await;
        let leader = found.iter().filter(|(it, _)| it.leads).max_by_key(|(it, _)| it.epoch)?;
        let standing = leader.0.members.iter().find(|member| member.id == number);
        let standing = standing.and_then(|member| member.standing.clone());
        Some(leader.0.number == Some(number) || standing.as_deref() == Some("member"))
    };
    let leaving = async {
        while counts().await != Some(false) {
            for broker in brokers {
                // Refused by those that do not know who leads, and where too few would be left.
                let _ = client.change_members(broker, &MemberChange::Remove { number }).await;
            }
            clock.sleep(PAUSE).await;
        }
    };
    let was_out = clock.timeout(TRY_FOR, leaving).await.is_ok();
    // Every second one is a learner meanwhile: it copies on, and must not count.
    if was_out && number.is_multiple_of(2) {
        for broker in brokers {
            let _ = client.change_members(broker, &learn).await;
        }
    }
    back.await;
    for is_last in [false, true] {
        if is_last {
            // A broker that was paused or cut off carries a removal out long after it was asked for.
            healed.stopped().await;
            clock.sleep(TRY_FOR).await;
        }
        while counts().await != Some(true) {
            for broker in brokers {
                let _ = client.change_members(broker, &add).await;
            }
            clock.sleep(PAUSE).await;
        }
    }
    client.shutdown().await;
    was_out
}

/// Makes the member with the longest log of the newest epoch the master, unless one that leads
/// answers. The address of the new one.
pub async fn promote(stage: &Stage, members: &[String]) -> Option<String> {
    let clock = &stage.runtime.clock;
    let client = start(stage);
    let trying = async {
        loop {
            let found = ask(&client, members).await;
            if found.iter().any(|(status, _)| status.leads) {
                return None;
            }
            let longest = found.iter().max_by_key(|(status, _)| (status.epoch, status.end));
            if let Some((_, member)) = longest
                && client.promote(member).await.is_ok()
            {
                return Some((*member).clone());
            }
            clock.sleep(PAUSE).await;
        }
    };
    let promoted = clock.timeout(TRY_FOR, trying).await.ok().flatten();
    client.shutdown().await;
    promoted
}
