//! Adds the standby to a running group, as `hotfire cluster add-standby` does.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::BrokerConfig;
use hotfire_client::{Client, MemberChange};
use runtime::Boxed;
use sim_capsule::{BrokerPlan, Plan, Strike};
use workloads::scenario::NemesisKind;

use super::group::Group;
use crate::seed::config::{BROKER_PORT, SLAVES_PORT};
use crate::seed::director::Director;
use crate::seed::operator::{Attempt, Operator, Step, share};

/// The time limit for adding the standby without faults.
const SETUP_MAX: Duration = Duration::from_secs(120);
/// The interval at which a membership change is submitted.
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);

/// Names the site of a broker whose group has a standby.
pub(in crate::seed) fn configure(config: &mut BrokerConfig, plan: &Plan, broker: &BrokerPlan) {
    if plan.brokers.iter().any(|other| other.is_standby && other.name() == broker.name()) {
        config.site = if broker.is_standby { "west" } else { "main" }.to_owned();
    }
}

/// Makes the second site's brokers learners, and then lists them in the files of the first site.
pub(in crate::seed) async fn add_standby(director: &mut Director, plan: &Plan) -> Step {
    let second = Vec::from_iter(plan.brokers.iter().filter(|broker| broker.is_standby));
    let Some(first) = second.first() else { return Ok(()) };
    let nodes = Vec::from_iter(second.iter().map(|broker| broker.node.clone()));
    director.observer.add_standby(first.name(), nodes);
    let strike =
        Strike::new(Duration::ZERO, NemesisKind::SwitchSite, first.node.clone(), Duration::ZERO);
    let operator = Operator::new(share(director), plan, None, strike);
    let group = Group::of(&operator);
    group.slow_down_link();
    let peer =
        |node: &sim::Node| (operator.broker(node).id + 1, format!("{}:{SLAVES_PORT}", node.ip()));
    let voter = format!("{}:{BROKER_PORT}", group.active[0].ip());
    let learners = BTreeMap::from_iter(group.standby.iter().map(peer));
    let prepare = group.switch_to(&group.standby);
    let command = |client: Client| -> Boxed<'static, Attempt> {
        let (switch, voter, learners) = (prepare(&client), voter.clone(), learners.clone());
        let clock = operator.control.runtime(&operator.terminal()).clock;
        Box::pin(async move {
            let deadline = clock.monotonic() + SETUP_MAX;
            while let Err(error) = switch.plan().await {
                if clock.monotonic() >= deadline {
                    return Err(error.into());
                }
                for (number, address) in learners.clone() {
                    let add = MemberChange::Add { number, address, learner: true };
                    // The group may have no leader yet.
                    let _ = client.change_members(&voter, &add).await;
                }
                clock.sleep(CHANGE_INTERVAL).await;
            }
            Ok(())
        })
    };
    let added = operator.perform(group.record_during("Transfer", operator.run(&command))).await;
    added.map_err(|error| format!("the standby was not added: {error}"))?;
    let all = BTreeMap::from_iter(group.members().iter().map(peer));
    group.active.iter().for_each(|node| operator.director().set_peers(node, all.clone()));
    Ok(())
}
