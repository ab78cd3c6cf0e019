//! Finds the topics whose retention a request shortens, which deletes messages as a purge does.

use std::collections::BTreeMap;

use protocol::attributes::check_topic;
use protocol::body::{CreateTopicListRequestBody, TopicConfig};
use protocol::{RemotingCommand, RequestCode};

use crate::handlers::attributes;
use crate::handlers::retention::consent;
use crate::log::Replica;
use crate::services::holds::change::Consent;

type Attributes = BTreeMap<String, String>;

/// Returns the existing topics that would keep their messages for a shorter time after `request`.
pub(crate) fn shortened_topics(replica: &Replica, request: &RemotingCommand) -> Vec<String> {
    // The handler rejects invalid attributes.
    let shortens = |topic: &str, alter: &dyn Fn(&Attributes) -> Result<Attributes, String>| {
        let Some(known) = replica.state().topics.get(topic) else { return false };
        alter(&known.attributes).is_ok_and(|attributes| {
            let next = TopicConfig { attributes, ..TopicConfig::default() }.retention();
            // An update that repeats a postponed retention deletes nothing, unless it confirms it.
            let applies = next != known.retention() || consent(request) == Consent::Confirmed;
            applies && next.unwrap_or(replica.default_retention()) < replica.retention_of(topic)
        })
    };
    match request.request_code() {
        RequestCode::UPDATE_AND_CREATE_TOPIC => {
            let [topic, changes] =
                ["topic", "attributes"].map(|name| request.ext_fields.get(name).unwrap_or(""));
            let is_shortened = shortens(topic, &|current| attributes::alter(current, changes));
            Vec::from_iter(is_shortened.then(|| topic.to_owned()))
        }
        RequestCode::UPDATE_AND_CREATE_TOPIC_LIST => {
            let list = CreateTopicListRequestBody::decode(&request.body).into_iter();
            let shortened = list.flat_map(|it| it.topic_config_list).filter(|it| {
                shortens(&it.topic_name, &|current| {
                    attributes::alter_listed(current, &it.attributes, check_topic)
                })
            });
            shortened.map(|it| it.topic_name).collect()
        }
        _ => Vec::new(),
    }
}
