//! Converts a topic's route data into writable queues, readable queues and broker addresses.
//! Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

use message::{MessageQueue, permission};

use crate::body::{QueueData, TopicRouteData};

/// The broker ID of a master.
pub const MASTER_ID: i64 = 0;

/// The remark of a consumer's request that a gateway sends to a follower, because it cannot reach the
/// leader. A header field would invalidate the request's signature.
pub const GATEWAY_FALLBACK: &str = "the gateway cannot reach the leader";

/// The field of a follower's response to the forwarding handshake with its connected leader's address.
pub const FORWARDS_TO_FIELD: &str = "forwardsTo";

/// The remark with which a gateway rejects name server requests. Tools recognize a gateway by it.
pub const GATEWAY_REJECTION: &str =
    "the gateway does not relay this request; connect admin tools directly to a name server";

/// The number of write names of a replica group. It does not depend on the number of members,
/// because clients select the queue of a key by its position among all writable queues.
pub const WRITE_NAMES: usize = 2;

/// Removes the write names from `route`, and lists their write-only queues under the real names.
///
/// A tool then visits each broker once. RocketMQ's producers list every entry, so each position in
/// their list still refers to the same queue, and no key moves. [`Route`] would merge the entries.
pub fn fold_write_names(route: &mut TopicRouteData) {
    let names = BTreeSet::from_iter(route.broker_datas.iter().map(|it| it.broker_name.clone()));
    let real_name = |name: &str| names.get(name.rsplit_once('#')?.0);
    route.broker_datas.retain(|broker| real_name(&broker.broker_name).is_none());
    for queues in &mut route.queue_datas {
        if let Some(real) = real_name(&queues.broker_name) {
            queues.broker_name.clone_from(real);
        }
    }
}

/// The queues and broker addresses of one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The writable queues: those with write permission on a broker that has a master.
    pub publish: Vec<MessageQueue>,
    /// The readable queues: those with read permission, whether or not the broker has a master.
    pub subscribe: Vec<MessageQueue>,
    /// The broker addresses, keyed by broker name and then by broker ID.
    pub brokers: BTreeMap<String, BTreeMap<i64, String>>,
}

impl Route {
    /// Builds the route of `topic` from a name server's response.
    pub fn new(topic: &str, data: &TopicRouteData) -> Self {
        let brokers: BTreeMap<String, BTreeMap<i64, String>> = data
            .broker_datas
            .iter()
            .map(|broker| (broker.broker_name.clone(), broker.broker_addrs.clone()))
            .collect();
        let writable = |queue: &&QueueData| {
            permits(queue, permission::WRITE)
                && brokers.get(&queue.broker_name).is_some_and(|at| at.contains_key(&MASTER_ID))
        };
        let write = data.queue_datas.iter().filter(writable);
        let read = data.queue_datas.iter().filter(|queue| permits(queue, permission::READ));
        Self {
            publish: queues_of(topic, write.map(|at| (&at.broker_name, at.write_queue_nums))),
            subscribe: queues_of(topic, read.map(|at| (&at.broker_name, at.read_queue_nums))),
            brokers,
        }
    }

    /// Builds the route for a topic that does not exist yet, from the route of the auto-create
    /// template topic.
    ///
    /// Each of the template's brokers creates the topic on the first send, with at most
    /// `queues_max` queues. The route has no readable queues.
    pub fn from_template(topic: &str, template: &TopicRouteData, queues_max: u32) -> Self {
        let mut data = template.clone();
        for queue in &mut data.queue_datas {
            let at_most = queues_max.min(queue.read_queue_nums);
            queue.write_queue_nums = at_most;
            queue.read_queue_nums = 0;
        }
        Self::new(topic, &data)
    }

    /// Returns `NAME` for the write name `NAME#1`, and any other name unchanged. A write name
    /// points to a follower of a DLedger group, which forwards sends to the leader.
    pub fn real_name<'a>(&self, broker_name: &'a str) -> &'a str {
        let real = broker_name.rsplit_once('#').map(|(real, _)| real);
        real.filter(|real| self.brokers.contains_key(*real)).unwrap_or(broker_name)
    }

    /// Returns true if `broker_name` is a write name of another broker in this route.
    pub fn is_write_name(&self, broker_name: &str) -> bool {
        self.real_name(broker_name) != broker_name
    }

    /// Returns the sorted broker names without write names. Use this to visit each broker once.
    pub fn broker_names(&self) -> impl Iterator<Item = &str> {
        self.brokers.keys().map(String::as_str).filter(|name| !self.is_write_name(name))
    }

    /// Returns the address of the master named `broker_name`.
    pub fn master(&self, broker_name: &str) -> Option<&str> {
        let addresses = self.brokers.get(broker_name)?;
        let master = addresses.get(&MASTER_ID)?;
        // A follower that has id 0 during an election is also listed under its own id.
        (addresses.values().filter(|it| *it == master).count() == 1).then_some(master.as_str())
    }

    /// Returns the address that accepts sends for `broker_name`. While a replica group has no
    /// leader, this is a follower, which forwards the sends after the election.
    pub fn writer(&self, broker_name: &str) -> Option<&str> {
        self.brokers.get(broker_name)?.get(&MASTER_ID).map(String::as_str)
    }

    /// Returns the address to read from. Prefers the broker with `suggested_id`, then the next ID,
    /// and then any broker with that name.
    pub fn reader(&self, broker_name: &str, suggested_id: i64) -> Option<&str> {
        let at = self.brokers.get(broker_name)?;
        at.get(&suggested_id)
            .or_else(|| at.get(&(suggested_id + 1)))
            .or_else(|| at.values().next())
            .map(String::as_str)
    }

    /// Returns all broker addresses, ordered by broker name and ID.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.brokers.values().flat_map(|at| at.values().map(String::as_str))
    }
}

fn permits(queue: &QueueData, wanted: u32) -> bool {
    queue.perm & wanted == wanted
}

/// Expands per-broker queue counts into a sorted list, so that all clients with the same route see
/// the same order.
fn queues_of<'a>(
    topic: &str,
    counts: impl Iterator<Item = (&'a String, u32)>,
) -> Vec<MessageQueue> {
    let mut queues: Vec<MessageQueue> = counts
        .flat_map(|(broker_name, count)| {
            (0..count).map(|queue_id| MessageQueue::new(topic, broker_name.as_str(), queue_id))
        })
        .collect();
    queues.sort();
    queues.dedup();
    queues
}

#[cfg(test)]
mod tests {

    use crate::body::BrokerData;

    use super::*;

    fn broker(name: &str, ids: &[i64]) -> BrokerData {
        let address = |id: &i64| (*id, format!("{name}:{id}"));
        BrokerData {
            broker_name: name.into(),
            broker_addrs: ids.iter().map(address).collect(),
            ..BrokerData::default()
        }
    }

    fn queues(broker_name: &str, perm: u32, write: u32, read: u32) -> QueueData {
        QueueData {
            broker_name: broker_name.into(),
            perm,
            write_queue_nums: write,
            read_queue_nums: read,
            ..QueueData::default()
        }
    }

    fn ids(queues: &[MessageQueue]) -> Vec<String> {
        queues.iter().map(|queue| format!("{}{}", queue.broker_name, queue.queue_id)).collect()
    }

    #[test]
    fn broker_without_a_master_is_readable_but_not_writable() {
        let data = TopicRouteData {
            queue_datas: vec![queues("b", 6, 2, 1), queues("a", 6, 1, 1), queues("c", 4, 1, 1)],
            broker_datas: vec![broker("a", &[0, 1]), broker("b", &[1]), broker("c", &[0])],
            ..TopicRouteData::default()
        };
        let route = Route::new("T", &data);
        assert_eq!(ids(&route.publish), ["a0"]);
        assert_eq!(ids(&route.subscribe), ["a0", "b0", "c0"]);
        assert_eq!((route.master("a"), route.master("b")), (Some("a:0"), None));
    }

    #[test]
    fn write_names_can_be_sent_to_but_are_not_listed_as_brokers() {
        let data = TopicRouteData {
            queue_datas: vec![queues("a", 6, 1, 1), queues("a#1", 2, 1, 1), queues("b#1", 6, 1, 1)],
            broker_datas: vec![broker("a", &[0, 1]), broker("a#1", &[0]), broker("b#1", &[0])],
            ..TopicRouteData::default()
        };
        let route = Route::new("T", &data);
        assert_eq!(ids(&route.publish), ["a0", "a#10", "b#10"]);
        assert_eq!(route.broker_names().collect::<Vec<_>>(), ["a", "b#1"]);
    }

    #[test]
    fn folding_keeps_each_entry_of_a_write_name_in_its_position() {
        let mut data = TopicRouteData {
            queue_datas: vec![queues("a", 6, 1, 1), queues("b#1", 6, 1, 1), queues("a#1", 2, 1, 0)],
            broker_datas: vec![broker("a", &[0, 1]), broker("b#1", &[0]), broker("a#1", &[0])],
            ..TopicRouteData::default()
        };
        fold_write_names(&mut data);
        assert_eq!(data.broker_datas, [broker("a", &[0, 1]), broker("b#1", &[0])]);
        let expected = [queues("a", 6, 1, 1), queues("b#1", 6, 1, 1), queues("a", 2, 1, 0)];
        assert_eq!(data.queue_datas, expected);
    }

    #[test]
    fn reader_prefers_the_suggested_id_then_the_next_id_then_any() {
        let data = TopicRouteData {
            broker_datas: vec![broker("a", &[0, 1]), broker("b", &[1]), broker("c", &[7])],
            ..TopicRouteData::default()
        };
        let route = Route::new("T", &data);
        assert_eq!(route.reader("a", 1), Some("a:1"));
        assert_eq!(route.reader("b", 0), Some("b:1"));
        assert_eq!(route.reader("c", 0), Some("c:7"));
        assert_eq!(route.reader("d", 0), None);
    }

    #[test]
    fn template_route_has_only_writable_queues() {
        let template = TopicRouteData {
            queue_datas: vec![queues("a", 7, 8, 8), queues("b", 7, 8, 2)],
            broker_datas: vec![broker("a", &[0]), broker("b", &[0])],
            ..TopicRouteData::default()
        };
        let route = Route::from_template("T", &template, 4);
        assert_eq!(ids(&route.publish), ["a0", "a1", "a2", "a3", "b0", "b1"]);
        assert!(route.publish.iter().all(|queue| queue.topic == "T"));
        assert!(route.subscribe.is_empty());
    }
}
