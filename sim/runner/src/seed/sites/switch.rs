//! The action that moves the group to its other site, while the other faults continue.

use std::time::Duration;

use protocol::replication::{FullStatus, Standing};
use sim::Node;

use super::group::{Group, is_trimmed};
use crate::seed::config::BROKER_PORT;
use crate::seed::operator::{Operator, Step};

pub(in crate::seed) const CLAIM: (&str, &str) =
    ("ST1", "A planned switch leaves all voters at one site.");

/// The timeouts of one command, in seconds. The short ones interrupt the switch.
const TIMEOUTS_S: [u64; 4] = [2, 6, 60, 60];

/// Switches to the standby. A single host survives no failure, so the group then returns at once.
pub(in crate::seed) async fn run(operator: &Operator<'_>) -> Step {
    move_to_standby(operator).await?;
    return_from_single_host(operator).await
}

pub(super) async fn return_from_single_host(operator: &Operator<'_>) -> Step {
    if Group::of(operator).active.len() == 1 { move_to_standby(operator).await } else { Ok(()) }
}

async fn move_to_standby(operator: &Operator<'_>) -> Step {
    let group = Group::of(operator);
    group.slow_down_link();
    operator.report(&group.standby[0], "site_switch", "");
    let began_ms = operator.control.now_true_ms();
    operator.director().observer.sites_mut().switches.push((began_ms, u64::MAX));
    match move_to(&group, &group.standby).await {
        // An interrupted command may have promoted some learners.
        Err(error) if is_trimmed(&error) => move_to(&group, &group.active).await?,
        result => {
            result?;
            operator.director().has_switched ^= true;
            operator.log(&group.standby[0], "is at the active site");
        }
    }
    let ended_ms = operator.control.now_true_ms();
    if let Some(period) = operator.director().observer.sites_mut().switches.last_mut() {
        period.1 = ended_ms;
    }
    check_voters(&Group::of(operator)).await
}

/// Repeats the command until the site of the `targets` is active.
async fn move_to(group: &Group<'_, '_>, targets: &[Node]) -> Step {
    let operator = group.operator;
    let prepare = group.switch_to(targets);
    let attempt = async || {
        let timeout = Duration::from_secs(operator.pick(&TIMEOUTS_S));
        operator
            .run(&|client| {
                let switch = prepare(&client);
                Box::pin(async move {
                    let plans = switch.plan().await?;
                    Ok(switch.run(&plans, timeout, &|_, _| {}).await.map(drop)?)
                })
            })
            .await
    };
    group.record_during("Transfer", group.repeat(attempt)).await
}

/// Fails unless the newest membership has exactly the active site's members as voters.
pub(super) async fn check_voters(group: &Group<'_, '_>) -> Step {
    let operator = group.operator;
    let addresses =
        Vec::from_iter(group.active.iter().map(|node| format!("{}:{BROKER_PORT}", node.ip())));
    let statuses = operator
        .run(&|client| {
            let addresses = addresses.clone();
            Box::pin(async move {
                let mut statuses = Vec::new();
                for address in addresses {
                    let body = client.copies(&address).await.ok();
                    statuses.extend(body.and_then(|body| FullStatus::read(&body).ok()));
                }
                Ok(statuses)
            })
        })
        .await?;
    let leaders = statuses.iter().filter(|status| status.has_quorum() == Some(true));
    let Some(leader) = leaders.max_by_key(|status| status.epoch).filter(|_| group.is_exact())
    else {
        return Ok(());
    };
    for node in &group.standby {
        let number = operator.broker(node).id + 1;
        let standing = leader
            .members
            .iter()
            .find(|member| member.id == number)
            .and_then(|member| member.standing);
        if standing != Some(Standing::Learner) {
            return Err(format!("{node} is at the standby site, but its role is {standing:?}"));
        }
    }
    Ok(())
}
