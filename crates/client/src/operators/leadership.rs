//! The steps before and after [`Client::promote`]: choosing a successor, and waiting for it to lead.

use std::time::Duration;

use protocol::replication::{FullStatus, Standing};
use protocol::route::MASTER_ID;

use crate::client::Client;

/// The interval between status polls.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the voting follower with the number `wanted`, or else the best successor of the leader.
/// `statuses` are those of the reachable members of one replica group.
pub fn choose_successor(statuses: &[FullStatus], wanted: Option<u64>) -> Option<&FullStatus> {
    let is_voter = |number: u64| {
        // Only its peers report a member's standing, and the leader has the newest membership.
        let views = statuses.iter().filter_map(|peer| {
            let member = peer.members.iter().find(|member| member.id == number)?;
            Some(((peer.leads, peer.epoch), member.standing))
        });
        views.max_by_key(|(rank, _)| *rank).and_then(|(_, it)| it) == Some(Standing::Member)
    };
    let followers = statuses.iter().filter(|it| !it.leads && it.number.is_some_and(is_voter));
    let candidates = followers.filter(|it| wanted.is_none() || it.number == wanted);
    candidates.max_by_key(|it| (it.defect.is_none(), it.epoch, it.end))
}

impl Client {
    /// Waits until the broker called `name` accepts sends at an address for which `is_wanted`
    /// returns true. Returns that address, or `None` after `timeout`.
    pub async fn wait_for_master(
        &self,
        name: &str,
        is_wanted: impl Fn(&str) -> bool,
        timeout: Duration,
    ) -> Option<String> {
        let clock = &self.0.clock;
        let polling = async {
            loop {
                let brokers = self.brokers().await.unwrap_or_default();
                let master = brokers.into_iter().find(|it| it.name == name && it.id == MASTER_ID);
                if let Some(master) = master.filter(|it| is_wanted(&it.address))
                    && let Ok(body) = self.copies(&master.address).await
                    && FullStatus::read(&body).is_ok_and(|it| it.leads && it.trouble.is_none())
                {
                    return master.address;
                }
                clock.sleep(POLL_INTERVAL).await;
            }
        };
        clock.timeout(timeout, polling).await.ok()
    }
}
