//! Operator actions for replicated brokers, like `hotfire promote` and `hotfire replica`: promoting
//! a slave, changing the members of a replica group, and accepting the loss of a majority.

use std::time::Duration;

use hotfire_client::health::Survey;
use hotfire_client::{Client, MemberChange};
use runtime::sync::Stop;
use serde::Deserialize;

use crate::stage::Stage;

/// How long the operator keeps retrying, because the slaves may also be down.
const TRY_FOR: Duration = Duration::from_secs(10);
/// The interval between retries.
const PAUSE: Duration = Duration::from_millis(500);

/// The fields of a `GET_BROKER_HA_STATUS` response that the operator uses.
#[derive(Debug, Deserialize)]
struct StatusResponse {
    hotfire: Status,
}

#[derive(Debug, Deserialize)]
struct Status {
    address: String,
    leads: bool,
    epoch: u64,
    end: u64,
    members: Vec<Member>,
    number: Option<u64>,
    trouble: Option<String>,
    defect: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Member {
    id: u64,
    address: String,
    standing: Option<String>,
}

fn start(stage: &Stage) -> Client {
    let instance_name = format!("operator.{}", stage.runtime.clock.monotonic().0.as_nanos());
    stage.client(instance_name)
}

/// Returns the replication status of each member that responds.
async fn query_status<'a>(client: &Client, members: &'a [String]) -> Vec<(Status, &'a String)> {
    let mut found = Vec::new();
    for member in members {
        let Ok(body) = client.copies(member).await else { continue };
        let Ok(answer) = serde_json::from_slice::<StatusResponse>(&body) else { continue };
        found.push((answer.hotfire, member));
    }
    found
}

/// Removes member `number` from the replica group at `brokers`, and adds it again at `address` when
/// `back` completes. Returns after faults have ended and the member is a voter again. The result is
/// true if the removal was confirmed.
pub async fn leave_until(
    stage: &Stage,
    brokers: &[String],
    (number, address): (u64, String),
    (back, healed): (impl Future<Output = ()>, &Stop),
) -> bool {
    let (clock, client) = (&stage.runtime.clock, start(stage));
    let learn = MemberChange::Add { number, address: address.clone(), learner: true };
    let add = MemberChange::Add { number, address, learner: false };
    // Only the leader knows the current voters. A deposed leader may still claim to lead, so use
    // the highest epoch.
    let counts = async || {
        let found = query_status(&client, brokers).await;
        let leader = found.iter().filter(|(it, _)| it.leads).max_by_key(|(it, _)| it.epoch)?;
        let standing = leader.0.members.iter().find(|member| member.id == number);
        let standing = standing.and_then(|member| member.standing.clone());
        Some(leader.0.number == Some(number) || standing.as_deref() == Some("member"))
    };
    let leaving = async {
        while counts().await != Some(false) {
            for broker in brokers {
                // A broker rejects the request if it knows no leader or if too few voters would
                // remain.
                let _ = client.change_members(broker, &MemberChange::Remove { number }).await;
            }
            clock.sleep(PAUSE).await;
        }
    };
    let was_out = clock.timeout(TRY_FOR, leaving).await.is_ok();
    // Even-numbered members rejoin as learners for now. A learner replicates but must not be part
    // of a quorum.
    if was_out && number.is_multiple_of(2) {
        for broker in brokers {
            let _ = client.change_members(broker, &learn).await;
        }
    }
    back.await;
    for is_last in [false, true] {
        if is_last {
            // A paused or partitioned broker can execute a removal long after it was requested.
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

/// Runs the promotion that `cluster check` prints for the pair of `members`, until the pair has a master.
pub async fn ensure_master(stage: &Stage, members: &[String]) {
    let client = start(stage);
    loop {
        let found = query_status(&client, members).await;
        if found.iter().any(|(status, _)| status.leads) {
            break;
        }
        if let Ok(survey) = client.admin().survey().await
            && follow_promotion(&client, &survey, &found, members.len()).await
        {
            break;
        }
        stage.runtime.clock.sleep(PAUSE).await;
    }
    client.shutdown().await;
}

/// Runs the promotion in the findings of `survey`, for a pair in which `found` of `count` slaves respond.
/// Returns true if the pair has a master.
async fn follow_promotion(
    client: &Client,
    survey: &Survey,
    found: &[(Status, &String)],
    count: usize,
) -> bool {
    let status_at = |address: &str| {
        let replica = survey.replicas.iter().find(|it| it.address == address)?;
        Some((&replica.broker, replica.status.as_ref()?))
    };
    // A slave that has just started must register before the finding can name it.
    let listed: Option<Vec<_>> = found.iter().map(|(it, _)| status_at(&it.address)).collect();
    let Some(&[(broker, _), ..]) = listed.as_deref() else { return false };
    if survey.replicas_of(broker).iter().any(|it| it.status.as_ref().is_some_and(|it| it.leads)) {
        return true;
    }
    let command = format!("`hotfire replica promote {broker} --replica ");
    let findings = survey.findings();
    let printed = findings.iter().find_map(|it| it.fix.split_once(&command)?.1.split_once('`'));
    let Some((address, _)) = printed else { return false };
    let Err(error) = client.promote(address).await else { return true };
    // The error permits a loss only if no better replica is left, and a stopped slave may be better.
    found.len() == count
        && error.to_string().contains("--accept-loss")
        && status_at(address).is_some_and(|(_, status)| status.defect.is_some())
        && client.promote_accepting_loss(address).await.is_ok()
}

/// Adds member `number` at its new `address` to the replica group at `brokers`. Returns once the
/// leader reports the member as a voter at that address.
pub async fn change_address(stage: &Stage, brokers: &[String], (number, address): (u64, String)) {
    let client = start(stage);
    let add = MemberChange::Add { number, address: address.clone(), learner: false };
    loop {
        let found = query_status(&client, brokers).await;
        let leader = found.iter().filter(|(it, _)| it.leads).max_by_key(|(it, _)| it.epoch);
        let is_added = |member: &Member| {
            (member.id, &member.address) == (number, &address)
                && member.standing.as_deref() == Some("member")
        };
        if let Some((status, broker)) = leader {
            if status.number == Some(number) || status.members.iter().any(is_added) {
                break;
            }
            // The leader rejects the request while another change is in progress.
            let _ = client.change_members(broker, &add).await;
        }
        stage.runtime.clock.sleep(PAUSE).await;
    }
    client.shutdown().await;
}

/// Makes the member at `survivor` continue alone after the others have lost their disks. Returns
/// false if the group has a quorum again without that.
pub async fn accept_loss(stage: &Stage, survivor: &String) -> bool {
    let client = start(stage);
    let accepted = loop {
        // The member rejects the request while it still believes that the group has a quorum.
        stage.runtime.clock.sleep(TRY_FOR).await;
        if client.change_members(survivor, &MemberChange::AcceptLoss).await.is_ok() {
            break true;
        }
        let found = query_status(&client, std::slice::from_ref(survivor)).await;
        if found.iter().any(|(status, _)| status.trouble.is_none()) {
            break false;
        }
    };
    client.shutdown().await;
    accepted
}

/// Runs `accept-loss` on the member with the best log if the group has no leader, and the status of
/// a member names that command.
pub async fn follow_status(stage: &Stage, members: &[String]) {
    let client = start(stage);
    let found = query_status(&client, members).await;
    let names_command =
        |status: &Status| status.trouble.as_ref().is_some_and(|it| it.contains("accept-loss"));
    if found.iter().all(|(status, _)| !status.leads)
        && found.iter().any(|(status, _)| names_command(status))
    {
        let position = |status: &Status| (status.epoch, status.end);
        let best = found.iter().map(|(status, _)| position(status)).max();
        // A member with a new disk refuses. The caller repeats the attempt while there is no leader.
        for (_, member) in found.iter().rev().filter(|(status, _)| Some(position(status)) == best) {
            if client.change_members(member, &MemberChange::AcceptLoss).await.is_ok() {
                break;
            }
        }
    }
    client.shutdown().await;
}

/// Promotes the member with the longest log in the newest epoch, and returns its address. Returns
/// `None` if a master responds or no promotion succeeds in time.
pub async fn promote(stage: &Stage, members: &[String]) -> Option<String> {
    let clock = &stage.runtime.clock;
    let client = start(stage);
    let trying = async {
        loop {
            let found = query_status(&client, members).await;
            if found.iter().any(|(status, _)| status.leads) {
                return None;
            }
            let longest =
                found.iter().max_by_key(|(it, _)| (it.defect.is_none(), it.epoch, it.end));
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

/// Requests that the replica at `member` becomes the leader of its group.
pub async fn transfer(stage: &Stage, member: &str) {
    let client = start(stage);
    // The member can be down, or have no quorum.
    let _ = client.promote(member).await;
    client.shutdown().await;
}
