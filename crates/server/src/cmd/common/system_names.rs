//! Distinguishes the topics and consumer groups that users create from those that brokers create.

use std::collections::BTreeSet;

pub(crate) use hotfire_client::health::{is_user_group, is_user_topic};
use hotfire_client::{Admin, ClientError};

/// Returns the names of the users' topics, or of their consumer groups.
pub(crate) async fn user_names(
    admin: Admin,
    wants_topics: bool,
) -> Result<BTreeSet<String>, ClientError> {
    let masters = admin.masters().await?;
    if wants_topics {
        let topics = admin.topic_names().await?.into_iter();
        return Ok(topics.filter(|name| is_user_topic(name, &masters)).collect());
    }
    let mut groups = BTreeSet::new();
    for master in &masters {
        groups.extend(admin.groups_at(&master.address).await.unwrap_or_default().into_keys());
    }
    groups.retain(|name| is_user_group(name));
    Ok(groups)
}
