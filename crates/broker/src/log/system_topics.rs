//! The topics that each broker derives from its own configuration.

use message::{permission, topic};
use protocol::body::TopicConfig;
use serde::{Deserialize, Serialize};
use state::topics::plain;

use crate::base::BrokerConfig;

/// The names after which some system topics are named.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Names {
    cluster: String,
    broker: String,
}

impl Names {
    pub(crate) fn of(config: &BrokerConfig) -> Self {
        Self { cluster: config.cluster.clone(), broker: config.name.clone() }
    }

    pub(crate) fn topics(&self) -> Vec<TopicConfig> {
        let read_write = permission::READ | permission::WRITE;
        vec![
            plain(&topic::reply(&self.cluster), 1, read_write),
            plain(&self.cluster, 16, read_write | permission::INHERIT),
            plain(&self.broker, 1, read_write | permission::INHERIT),
        ]
    }
}

/// Returns the topics that a RocketMQ 4.9.8 broker creates at startup.
pub(crate) fn system_topics(config: &BrokerConfig) -> Vec<TopicConfig> {
    let read_write = permission::READ | permission::WRITE;
    let inherited = read_write | permission::INHERIT;
    let mut topics = vec![
        plain(topic::SELF_TEST, 1, read_write),
        plain(topic::BENCHMARK, 1024, read_write),
        plain(topic::OFFSET_MOVED_EVENT, 1, read_write),
        plain(topic::SCHEDULE, config.store.delay_levels.max().max(18), read_write),
    ];
    topics.extend(Names::of(config).topics());
    if config.auto_create_topic {
        topics.push(plain(topic::AUTO_CREATE, config.default_topic_queue_nums, inherited));
    }
    if config.trace_topic {
        topics.push(plain(topic::TRACE, 1, read_write));
    }
    topics
}

#[cfg(test)]
mod tests {
    use state::Topics;
    use store::StoreConfig;

    use super::*;

    fn config() -> BrokerConfig {
        BrokerConfig::new("b", StoreConfig::default())
    }

    #[test]
    fn a_new_broker_has_the_template_and_its_own_topics() {
        let topics = Topics::default().with_defaults(system_topics(&config()), 5);
        assert_eq!(topics.get("TBW102").map(|t| (t.write_queue_nums, t.perm)), Some((8, 7)));
        assert!(topics.get("DefaultCluster_REPLY_TOPIC").is_some());
        let again = topics.clone().with_defaults(system_topics(&config()), 6);
        assert_eq!(topics, again);
    }

    #[test]
    fn only_unchanged_defaults_are_removed() {
        let changed = plain("b", 4, permission::READ);
        let topics = Topics::default().with_defaults(vec![changed], 5);
        let defaults = Names::of(&config()).topics();
        let topics = topics.with_defaults(defaults.clone(), 6).without_defaults(defaults, 7);
        assert_eq!(Vec::from_iter(topics.names()), ["b"]);
    }

    #[test]
    fn without_auto_creation_there_is_no_template() {
        let config = BrokerConfig { auto_create_topic: false, ..config() };
        let topics = Topics::default().with_defaults(system_topics(&config), 5);
        assert_eq!(topics.derive("T", "TBW102", 4), None);
    }

    #[test]
    fn a_derived_topic_has_the_lesser_number_of_queues_and_does_not_inherit() {
        let topics = Topics::default().with_defaults(system_topics(&config()), 5);
        for (requested, given) in [(4, 4), (100, 8), (0, 1), (-3, 1)] {
            let derived =
                topics.derive("T", "TBW102", requested).expect("the template is inherited");
            assert_eq!((derived.write_queue_nums, derived.read_queue_nums), (given, given));
            assert_eq!(derived.perm, 6);
        }
        assert_eq!(topics.derive("T", "BenchmarkTest", 4), None);
        assert_eq!(topics.derive("T", "unknown", 4), None);
    }

    #[test]
    fn file_round_trips() {
        let topics = Topics::default().with_defaults(system_topics(&config()), 5);
        let json = topics.to_wrapper().encode();
        assert_eq!(Topics::from_json(&json).expect("the output parses"), topics);
    }
}
