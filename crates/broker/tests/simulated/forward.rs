//! Sends that a follower of a DLedger group forwards to the leader.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use broker::{BrokerConfig, Peers};
use futures_util::future::join_all;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, ClientConfig, Handles};
use runtime::sync::Mutex;
use runtime::{Boxed, Runtime, TaskBackend, Tasks};
use sim::fault::slow_disk;
use sim::{Control, Node, World};
use store::FlushMode;
use tokio::io::AsyncWriteExt;

use crate::scene::{SECOND, Sent, config, send_header, send_request, spawn_broker};

const HOSTS: [&str; 3] = ["one", "two", "three"];

/// A DLedger group of three brokers, and a client.
pub(crate) struct Group {
    pub(crate) control: Control,
    pub(crate) nodes: [Node; 3],
    pub(crate) client_node: Node,
    client: Client,
}

pub(crate) fn run<F: Future<Output = ()>>(seed: u64, scenario: impl FnOnce(Group) -> F) {
    let world = World::new(seed);
    let (nodes, client_node) = (HOSTS.map(|host| world.node(host)), world.node("client"));
    let handles = Handles::from(&world.runtime(&client_node));
    let client = Client::new(handles, None, ClientConfig::default());
    let group = Group { control: world.control(), nodes, client_node, client };
    world.block_on(async {
        (0..HOSTS.len()).for_each(|index| group.start(index));
        scenario(group).await;
    });
}

pub(crate) fn address(index: usize) -> String {
    format!("{}:10911", HOSTS[index])
}

impl Group {
    fn start(&self, index: usize) {
        let peers = Peers {
            group: "broker-a".to_owned(),
            own: index as u64 + 1,
            addresses: (1..).zip(HOSTS.map(|host| format!("{host}:10912"))).collect(),
            preferred: None,
            write_names: true,
            tick_ms: 100,
        };
        let config = BrokerConfig {
            listen: address(index),
            namesrv: Vec::new(),
            ha_listen: Some(format!("{}:10912", HOSTS[index])),
            ha_optional: false,
            peers: Some(peers),
            ..config(FlushMode::Sync)
        };
        spawn_broker(&self.control, &self.nodes[index], config);
    }

    /// Waits for a leader with two in-sync followers, creates the topic, and returns the leader's
    /// index.
    pub(crate) async fn await_leader(&self) -> usize {
        for index in (0..HOSTS.len()).cycle().take(600) {
            self.control.sleep(Duration::from_millis(100)).await;
            let client = self.client.clone();
            let request =
                RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
            let status = async move { client.request(&address(index), request, SECOND).await.ok() };
            let Some(Some(status)) = self.control.on(&self.client_node, status).await else {
                continue;
            };
            let status: serde_json::Value = serde_json::from_slice(&status.body).expect("JSON");
            if status["master"] == true && status["inSyncSlaveNums"] == 2 {
                assert_eq!(self.pipeline(index, 0..1).await[0].code, ResponseCode::SUCCESS);
                return index;
            }
        }
        panic!("no leader was elected");
    }

    /// Writes one send for each number to a single connection before reading any response.
    async fn pipeline(&self, index: usize, numbers: Range<u32>) -> Vec<Sent> {
        let client = self.client.clone();
        let sending = async move {
            let connection = client.connection(&address(index)).await.expect("a connection");
            let mut responses = Vec::new();
            for number in numbers {
                let request = send_request(&send_header(""), &number.to_string());
                let mut response = Box::pin(connection.request(request, 10 * SECOND));
                let first = std::future::poll_fn(|cx| Poll::Ready(response.as_mut().poll(cx)));
                assert!(first.await.is_pending());
                responses.push(response);
            }
            let mut results = Vec::new();
            for response in responses {
                results.push(Sent::of(response.await.expect("a response")));
            }
            results
        };
        self.control.on(&self.client_node, sending).await.expect("the client is running")
    }
}

/// Asserts that the acknowledged sends were stored in order, and returns their number.
fn assert_ordered(results: &[Sent], seed: u64) -> usize {
    let stored = results.iter().filter(|sent| sent.code == ResponseCode::SUCCESS);
    let offsets: Vec<i64> = stored.map(Sent::queue_offset).collect();
    assert!(offsets.is_sorted(), "seed {seed}: {offsets:?}");
    offsets.len()
}

#[test]
fn pipelined_sends_through_a_follower_keep_their_order() {
    for seed in 0..3 {
        run(seed, async |group| {
            let follower = (group.await_leader().await + 1) % HOSTS.len();
            assert_eq!(assert_ordered(&group.pipeline(follower, 1..60).await, seed), 59);
        });
    }
}

#[test]
fn sends_that_wait_for_the_next_segment_keep_their_order() {
    for (seed, distance) in [(0, 0), (1, 1), (2, 0), (3, 1)] {
        run(seed, async |group| {
            let leader = group.await_leader().await;
            // This delays the creation of the third segment. The second is already prepared.
            let delay = Duration::from_millis(100);
            let third = format!("commitlog/{:020}", 128 << 10);
            slow_disk::files(&group.control, &group.nodes[leader], &third, delay);
            let index = (leader + distance) % HOSTS.len();
            let mut bursts = Vec::new();
            for burst in 0..60 {
                let group = &group;
                bursts.push(async move {
                    group.control.sleep(Duration::from_millis(2) * burst).await;
                    group.pipeline(index, 0..20).await
                });
            }
            let results = Vec::from_iter(join_all(bursts).await.into_iter().flatten());
            assert_eq!(assert_ordered(&results, seed), 1_200);
        });
    }
}

#[test]
fn sends_that_wait_for_an_election_keep_their_order() {
    let mut stored = 0;
    for seed in 0..4 {
        run(seed, async |group| {
            let leader = group.await_leader().await;
            group.control.kill(&group.nodes[leader]);
            group.control.sleep(Duration::from_millis(20)).await;
            let results = group.pipeline((leader + 1) % HOSTS.len(), 1..40).await;
            stored += assert_ordered(&results, seed);
        });
    }
    assert!(stored >= 39, "only {stored} sends survived a failover");
}

#[test]
fn sends_are_rejected_before_the_client_times_out_if_no_leader_is_elected() {
    run(1, async |group| {
        let leader = group.await_leader().await;
        group.control.kill(&group.nodes[leader]);
        group.control.kill(&group.nodes[(leader + 1) % HOSTS.len()]);
        group.control.sleep(SECOND).await;
        let clock = group.control.runtime(&group.client_node).clock;
        let started = clock.monotonic();
        let results = group.pipeline((leader + 2) % HOSTS.len(), 1..40).await;
        assert!(results.iter().all(|sent| sent.code == ResponseCode::SERVICE_NOT_AVAILABLE));
        assert!(clock.monotonic().since(started) < 3 * SECOND);
    });
}

#[test]
fn follower_forwards_the_sends_of_a_closed_connection() {
    run(1, async |group| {
        let leader = group.await_leader().await;
        let net = group.control.runtime(&group.client_node).net;
        let sending = group.control.on(&group.client_node, async move {
            let mut bytes = bytes::BytesMut::new();
            for _ in 0..3 {
                send_request(&send_header(""), "last").encode(&mut bytes);
            }
            let follower = address((leader + 1) % HOSTS.len());
            let mut stream = net.connect(&follower, SECOND).await.expect("a connection");
            stream.write_all(&bytes).await.expect("the follower reads");
        });
        sending.await.expect("the client is running");
        group.control.sleep(3 * SECOND).await;
        assert_eq!(group.pipeline(leader, 0..1).await[0].queue_offset(), 4);
    });
}

#[test]
fn a_follower_acknowledges_each_synchronous_send_once() {
    run(1, async |group| {
        let leader = group.await_leader().await;
        let follower = group.nodes[(leader + 1) % 3].clone();
        let writes = Arc::new(Mutex::new(BTreeMap::<u64, u32>::new()));
        let by_connection = writes.clone();
        group.control.trace().watch(move |event| {
            if event.what == "send" && event.node == Some(&follower) {
                *by_connection.lock().entry(event.numbers[0]).or_default() += 1;
            }
        });
        for number in 0..100 {
            group.pipeline(leader, number..number + 1).await;
            group.control.sleep(Duration::from_millis(20)).await;
        }
        let acks = writes.lock().values().copied().max().unwrap_or(0);
        assert!((90..=130).contains(&acks), "{acks} acknowledgements");
    });
}

/// Records the names of the grouped tasks.
struct GroupRecorder {
    tasks: Tasks,
    names: Arc<Mutex<Vec<&'static str>>>,
}

impl TaskBackend for GroupRecorder {
    fn spawn(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.tasks.detach(name, task);
    }

    fn spawn_grouped(&self, name: &'static str, task: Boxed<'static, ()>) {
        self.names.lock().push(name);
        self.spawn(name, task);
    }
}

#[test]
fn replication_runs_in_the_task_group() {
    run(1, async |group| {
        let names = Arc::new(Mutex::new(Vec::new()));
        let recorded = names.clone();
        group.control.wrap_runtimes(move |_, _, runtime| {
            let recorder = GroupRecorder { tasks: runtime.tasks.clone(), names: recorded.clone() };
            Runtime { tasks: Tasks::new(recorder), ..runtime }
        });
        for (index, node) in group.nodes.iter().enumerate() {
            group.control.kill(node);
            group.control.restart(node);
            group.start(index);
        }
        group.await_leader().await;
        for name in ["ha.follow", "ha.agree", "ha.election.read"] {
            assert!(names.lock().contains(&name), "{name}");
        }
    });
}
