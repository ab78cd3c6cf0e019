//! Strategies that assign a topic's queues to the consumers of a group.
//!
//! The strategies are pure functions of the queue list and the consumer list, so each consumer
//! computes its own share without coordination. RocketMQ consumers that use the same strategy
//! compute the same assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use md5::{Digest, Md5};
use message::MessageQueue;

/// Maps brokers and consumers to machine rooms (data centers) for [`Allocation::Nearby`].
pub trait MachineRooms: Send + Sync + 'static {
    /// Returns the machine room of the queue's broker.
    fn of_queue(&self, queue: &MessageQueue) -> String;
    /// Returns the machine room of the consumer with the given client ID.
    fn of_client(&self, client_id: &str) -> String;
}

/// A strategy for assigning queues to consumers. The variants correspond to RocketMQ's six
/// strategies.
///
/// All consumers in a group must use the same strategy.
#[derive(Clone, Default)]
pub enum Allocation {
    /// Assigns each consumer a contiguous range of queues of nearly equal size. See [`averagely`].
    #[default]
    Averagely,
    /// Assigns queues to consumers in round-robin order.
    ByCircle,
    /// Assigns queues by consistent hashing, so that few queues move when a consumer joins or
    /// leaves.
    ConsistentHash {
        /// The number of virtual nodes per consumer on the hash ring. More nodes give a more even
        /// distribution. RocketMQ's default is 10.
        virtual_nodes: u32,
    },
    /// Evenly assigns only the queues of brokers in these machine rooms. The brokers must be named
    /// `ROOM@NAME`.
    MachineRoom(BTreeSet<String>),
    /// Assigns queues to consumers in the same machine room. The queues of a room without consumers
    /// are shared among all consumers.
    Nearby {
        /// Resolves the machine rooms of brokers and consumers.
        rooms: Arc<dyn MachineRooms>,
        /// The strategy that assigns the queues of each room.
        within: Box<Allocation>,
    },
    /// Assigns exactly these queues, regardless of the other consumers. Topics with no queue in the
    /// list, such as the group's retry topic, use [`Allocation::Averagely`].
    Configured(Vec<MessageQueue>),
}

impl Allocation {
    /// Returns the sorted queues assigned to the client ID `me`. The result is empty if `me` is not
    /// in `clients`.
    pub fn allocate(
        &self,
        queues: &[MessageQueue],
        clients: &[String],
        me: &str,
    ) -> Vec<MessageQueue> {
        let queues = &*sorted(queues);
        let clients = &*sorted(clients);
        let Ok(mine) = clients.binary_search_by(|client| client.as_str().cmp(me)) else {
            return Vec::new();
        };
        match self {
            Self::Averagely => averagely(queues, clients, me),
            Self::ByCircle => queues.iter().skip(mine).step_by(clients.len()).cloned().collect(),
            Self::ConsistentHash { virtual_nodes } => {
                let ring = ring(clients, *virtual_nodes);
                let owner = |queue: &&MessageQueue| owner(&ring, queue) == Some(me);
                queues.iter().filter(owner).cloned().collect()
            }
            Self::MachineRoom(rooms) => {
                let is_near = |queue: &&MessageQueue| {
                    let room = queue.broker_name.split_once('@').map(|(room, _)| room);
                    room.is_some_and(|room| rooms.contains(room))
                };
                let near: Vec<MessageQueue> = queues.iter().filter(is_near).cloned().collect();
                averagely(&near, clients, me)
            }
            Self::Nearby { rooms, within } => nearby(&**rooms, within, queues, clients, me),
            Self::Configured(all) => {
                let topics: BTreeSet<&str> = all.iter().map(|queue| queue.topic.as_str()).collect();
                let (named, others): (Vec<MessageQueue>, Vec<MessageQueue>) =
                    queues.iter().cloned().partition(|queue| topics.contains(&*queue.topic));
                let mut mine = averagely(&others, clients, me);
                mine.extend(named.into_iter().filter(|queue| all.contains(queue)));
                mine.sort();
                mine
            }
        }
    }
}

fn sorted<T: Clone + Ord>(all: &[T]) -> Vec<T> {
    Vec::from_iter(all.iter().cloned().collect::<BTreeSet<T>>())
}

/// Builds the hash ring. If two virtual nodes collide, the later client wins.
fn ring(clients: &[String], virtual_nodes: u32) -> BTreeMap<u32, &str> {
    let places = |client| (0..virtual_nodes).map(move |number| (client, number));
    let place = |(client, number): (&'_ String, u32)| hash(&format!("{client}-{number}"));
    clients.iter().flat_map(places).map(|at| (place(at), at.0.as_str())).collect()
}

/// Returns the first client on the ring at or after the queue's hash.
fn owner<'a>(ring: &BTreeMap<u32, &'a str>, queue: &MessageQueue) -> Option<&'a str> {
    // Hash the same string as Java's `MessageQueue.toString()`.
    let MessageQueue { topic, broker_name, queue_id } = queue;
    let name =
        format!("MessageQueue [topic={topic}, brokerName={broker_name}, queueId={queue_id}]");
    let next = ring.range(hash(&name)..).next().or_else(|| ring.first_key_value());
    next.map(|(_, client)| *client)
}

/// Returns the first four bytes of the MD5 digest as a big-endian integer.
fn hash(text: &str) -> u32 {
    let [first, second, third, fourth, ..] = Md5::digest(text.as_bytes()).0;
    u32::from_be_bytes([first, second, third, fourth])
}

fn nearby(
    rooms: &dyn MachineRooms,
    within: &Allocation,
    queues: &[MessageQueue],
    clients: &[String],
    me: &str,
) -> Vec<MessageQueue> {
    let mut queues_of: BTreeMap<String, Vec<MessageQueue>> = BTreeMap::new();
    for queue in queues {
        queues_of.entry(rooms.of_queue(queue)).or_default().push(queue.clone());
    }
    let mut clients_of: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for client in clients {
        clients_of.entry(rooms.of_client(client)).or_default().push(client.clone());
    }
    let here = rooms.of_client(me);
    let mut mine = Vec::new();
    for (room, queues) in queues_of {
        match clients_of.get(&room) {
            Some(clients) if room == here => mine.extend(within.allocate(&queues, clients, me)),
            Some(_) => {}
            None => mine.extend(within.allocate(&queues, clients, me)),
        }
    }
    mine.sort();
    mine
}

/// Returns the queues assigned to the client ID `me` by RocketMQ's `AVG` strategy. The result is
/// empty if `me` is not in `clients`.
///
/// Both lists are sorted, and each client receives a contiguous range of queues. The first `queues
/// % clients` clients receive one extra queue.
pub fn averagely(queues: &[MessageQueue], clients: &[String], me: &str) -> Vec<MessageQueue> {
    let mut queues = queues.to_vec();
    queues.sort();
    queues.dedup();
    let mut clients: Vec<&str> = clients.iter().map(String::as_str).collect();
    clients.sort_unstable();
    clients.dedup();
    let Ok(mine) = clients.binary_search(&me) else {
        return Vec::new();
    };
    let (each, rest) = (queues.len() / clients.len(), queues.len() % clients.len());
    let start = mine * each + mine.min(rest);
    let len = each + usize::from(mine < rest);
    queues[start..start + len].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(count: u32) -> Vec<MessageQueue> {
        (0..count).map(|id| queue("a", id)).collect()
    }

    fn queue(broker: &str, queue_id: u32) -> MessageQueue {
        MessageQueue { topic: "T".into(), broker_name: broker.into(), queue_id }
    }

    fn clients(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("client-{number:02}")).collect()
    }

    #[test]
    fn every_queue_has_exactly_one_owner_and_shares_differ_by_at_most_one() {
        for queue_count in 0..12 {
            for client_count in 1..14 {
                let (all, members) = (queues(queue_count), clients(client_count));
                let shares: Vec<Vec<MessageQueue>> =
                    members.iter().map(|me| averagely(&all, &members, me)).collect();
                let sizes: Vec<usize> = shares.iter().map(Vec::len).collect();
                assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1);
                assert_eq!(shares.concat(), all, "each queue is assigned once, in order");
            }
        }
    }

    #[test]
    fn the_order_of_the_lists_changes_nothing() {
        let (mut all, mut members) = (queues(7), clients(3));
        let before = averagely(&all, &members, "client-01");
        all.reverse();
        members.rotate_left(2);
        assert_eq!(averagely(&all, &members, "client-01"), before);
        assert_eq!(before, [queue("a", 3), queue("a", 4)]);
    }

    fn shares(allocation: &Allocation, all: &[MessageQueue], members: &[&str]) -> Vec<String> {
        let members: Vec<String> = members.iter().map(|id| (*id).to_owned()).collect();
        let name = |queue: MessageQueue| format!("{}{}", queue.broker_name, queue.queue_id);
        let share = |me: &String| allocation.allocate(all, &members, me).into_iter().map(name);
        members.iter().map(|me| Vec::from_iter(share(me)).join(" ")).collect()
    }

    fn two_brokers() -> Vec<MessageQueue> {
        ["a", "b"].iter().flat_map(|broker| (0..8).map(|id| queue(broker, id))).collect()
    }

    #[test]
    fn circle_and_hash_match_rocketmq_4_9_7() {
        let members = ["10.0.0.1@1", "10.0.0.1@2", "10.0.0.2@1"];
        let hash = Allocation::ConsistentHash { virtual_nodes: 10 };
        let expected = ["a3 b4", "a1 a2 a4 a5 a6 b0 b1 b3 b5 b7", "a0 a7 b2 b6"];
        assert_eq!(shares(&hash, &two_brokers(), &members), expected);
        let expected = ["a0 a3 a6 b1 b4 b7", "a1 a4 a7 b2 b5", "a2 a5 b0 b3 b6"];
        assert_eq!(shares(&Allocation::ByCircle, &two_brokers(), &members), expected);
    }

    /// Uses the broker name as a queue's room, and the prefix before the first `-` as a client's
    /// room.
    struct ByName;

    impl MachineRooms for ByName {
        fn of_queue(&self, queue: &MessageQueue) -> String {
            queue.broker_name.clone()
        }

        fn of_client(&self, client_id: &str) -> String {
            client_id.split('-').next().unwrap_or_default().to_owned()
        }
    }

    #[test]
    fn queues_stay_in_their_machine_room_if_it_has_a_consumer() {
        let nearby =
            Allocation::Nearby { rooms: Arc::new(ByName), within: Box::new(Allocation::Averagely) };
        let all = [queue("a", 0), queue("a", 1), queue("b", 0), queue("b", 1)];
        assert_eq!(shares(&nearby, &all, &["a-1", "a-2", "b-1"]), ["a0", "a1", "b0 b1"]);
        assert_eq!(shares(&nearby, &all, &["a-1", "a-2"]), ["a0 b0", "a1 b1"]);
        let all = [queue("r@a", 0), queue("r@a", 1), queue("s@b", 0), queue("c", 0)];
        let one_room = Allocation::MachineRoom(BTreeSet::from(["r".to_owned()]));
        assert_eq!(shares(&one_room, &all, &["x", "y"]), ["r@a0", "r@a1"]);
    }

    #[test]
    fn configured_queues_go_to_every_consumer_and_other_topics_are_balanced() {
        let retry = |id| MessageQueue::new("%RETRY%g", "a", id);
        let all = [queue("a", 0), queue("a", 1), retry(0), retry(1)];
        let configured = Allocation::Configured(vec![queue("a", 1), queue("gone", 0)]);
        let members = ["x".to_owned(), "y".to_owned()];
        assert_eq!(configured.allocate(&all, &members, "x"), [retry(0), queue("a", 1)]);
        assert_eq!(configured.allocate(&all, &members, "y"), [retry(1), queue("a", 1)]);
        assert_eq!(configured.allocate(&all, &members, "stranger"), []);
    }

    #[test]
    fn unknown_or_surplus_consumer_gets_no_queues() {
        assert_eq!(averagely(&queues(4), &clients(2), "stranger"), []);
        assert_eq!(averagely(&queues(4), &[], "stranger"), []);
        assert_eq!(averagely(&queues(1), &clients(2), "client-01"), []);
    }
}
