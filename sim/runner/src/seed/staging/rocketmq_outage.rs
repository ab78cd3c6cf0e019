//! Ends a migration by stopping the simulated RocketMQ master, possibly after its slave has fallen
//! behind. The slave must report a gap if and only if it has one.

use std::time::Duration;

use broker::BrokerConfig;
use protocol::replication::FullStatus;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Rng;
use sim::Node;

use super::cluster::Staging;
use crate::seed::operator::{Operator, Step};

/// The time in which a slave polls its master once.
const POLL_TIME: Duration = Duration::from_secs(12);
/// The time in which a slave notices a closed connection.
const NOTICE_TIME: Duration = Duration::from_secs(1);
/// The number of status requests, a second apart, after which a starting slave has failed.
const ATTEMPTS_MAX: u32 = 60;

/// The behaviour of the master before it stops.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Outage {
    /// The slave has the whole log.
    #[default]
    None,
    /// The master enables a feature that stops replication.
    UnsupportedFeature,
    /// The master reports log that it does not send.
    UnsentLog,
    /// The master denies the requests of the restarted slave.
    Denial,
}

impl Outage {
    pub(super) fn draw(rng: &Rng) -> Self {
        let all = [Self::None, Self::UnsupportedFeature, Self::UnsentLog, Self::Denial];
        all[rng.below(all.len() as u64) as usize]
    }
}

/// Runs the slave of `staging` again, calls `begin` to start the `outage`, and stops the master.
pub(super) async fn run(
    operator: &Operator<'_>,
    staging: &Staging,
    slave: BrokerConfig,
    outage: Outage,
    begin: impl FnOnce(),
) -> Step {
    let node = &staging.machines[1];
    let restart = || {
        operator.control.restart(node);
        staging.spawn_broker(node, slave.clone());
    };
    let is_following = |status: &FullStatus| status.master.as_ref().is_some_and(|master| master.1);
    restart();
    wait_for(operator, node, &slave.listen, is_following).await?;
    begin();
    match outage {
        Outage::None => {}
        Outage::UnsupportedFeature | Outage::UnsentLog => operator.sleep(POLL_TIME).await,
        Outage::Denial => {
            restart();
            let names_denial = |status: &FullStatus| {
                status.trouble.as_ref().is_some_and(|cause| cause.contains("white list"))
            };
            wait_for(operator, node, &slave.listen, names_denial).await?;
        }
    }
    operator.control.kill(&staging.machines[0]);
    wait_for(operator, node, &slave.listen, |status| !is_following(status)).await?;
    // The gap must also survive a restart.
    restart();
    let status = wait_for(operator, node, &slave.listen, |_| true).await?;
    if outage == Outage::None {
        return status
            .defect
            .map_or(Ok(()), |defect| Err(format!("a whole slave reports: {defect}")));
    }
    runtime::sometimes!("runner: a slave of RocketMQ had a gap");
    let response = request(operator, node, &slave.listen, RequestCode::PROMOTE_BROKER).await?;
    if response.response_code() == ResponseCode::SUCCESS {
        return Err(format!("a slave of RocketMQ was promoted after the outage {outage:?}"));
    }
    Ok(())
}

/// Returns the first status of the slave for which `is_expected` returns true.
async fn wait_for(
    operator: &Operator<'_>,
    node: &Node,
    address: &str,
    is_expected: impl Fn(&FullStatus) -> bool,
) -> Step<FullStatus> {
    let mut last = Err(String::new());
    for _ in 0..ATTEMPTS_MAX {
        operator.sleep(NOTICE_TIME).await;
        let response = request(operator, node, address, RequestCode::GET_BROKER_HA_STATUS).await;
        last = response.and_then(|response| FullStatus::read(&response.body));
        if last.as_ref().is_ok_and(&is_expected) {
            return last;
        }
    }
    Err(format!("the slave of RocketMQ has an unexpected status: {last:?}"))
}

async fn request(
    operator: &Operator<'_>,
    node: &Node,
    address: &str,
    code: RequestCode,
) -> Step<RemotingCommand> {
    let runtime = operator.control.runtime(node);
    let address = address.to_owned();
    let exchange = async move {
        let client = remoting::Client::new((&runtime).into(), None, Default::default());
        let request = RemotingCommand::request_without_header(code);
        let response = client.request(&address, request, POLL_TIME).await;
        client.shutdown().await;
        response.map_err(|error| error.to_string())
    };
    operator.control.on(node, exchange).await.ok_or("the slave has stopped")?
}
