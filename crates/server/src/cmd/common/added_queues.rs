//! Prepares existing consumer groups for a topic that spreads to another broker.

use hotfire_client::{Admin, Master};
use protocol::body::TopicConfig;

use crate::term::output;

/// Copies the groups of those `topics` that `master` lacks. A failure is only a warning, so that a
/// topic can be created on RocketMQ's brokers, and while another broker is down.
pub(crate) async fn prepare(admin: &Admin, master: &Master, topics: &[TopicConfig]) {
    if topics.is_empty() {
        return;
    }
    let name = &master.name;
    match admin.prepare_added_queues(&master.address, topics).await {
        Ok(groups) if groups.is_empty() => {}
        Ok(groups) => output::status(&format!(
            "these groups start the new queues of {name} at the first message: {}",
            Vec::from_iter(groups).join(", ")
        )),
        Err(error) => output::warn(&format!(
            "failed to prepare the consumer groups on {name}: {error}; existing groups may skip \
             the first messages there"
        )),
    }
}
