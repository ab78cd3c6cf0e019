//! Finds a leader among the replicas that a name server lists.

use std::time::Duration;

use hotfire_client::Client;

use crate::admin::session::Session;
use crate::stage::Stage;

/// The time limit for finding a leader, and for querying the role of one replica.
pub(crate) const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const ROLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to a leader of the last broker name, which has the leader faults.
/// Also returns the address of another replica.
pub(crate) async fn find_leader(
    stage: &Stage,
    client: &Client,
    session_name: &str,
) -> Option<(Session, Option<String>)> {
    let brokers = client.admin().clusters().await.ok()?.broker_addr_table;
    // A name with `#` is a write name, which is an alias of a replica group.
    let (name, broker) = brokers.into_iter().rfind(|(name, _)| !name.contains('#'))?;
    let addresses: Vec<String> = broker.broker_addrs.into_values().collect();
    for address in &addresses {
        let leader = async {
            let mut session =
                Session::connect(stage, &name, address.clone(), session_name.to_owned()).await?;
            if session.read_role().await.is_ok() && session.is_leader {
                return Some(session);
            }
            session.close().await;
            None
        };
        if let Ok(Some(session)) = stage.runtime.clock.timeout(ROLE_TIMEOUT, leader).await {
            return Some((session, addresses.iter().find(|other| *other != address).cloned()));
        }
    }
    None
}
