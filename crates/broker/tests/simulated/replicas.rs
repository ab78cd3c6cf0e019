//! Master-slave replication: the durability of acknowledged messages when one broker fails, and
//! failover.

use std::collections::BTreeMap;
use std::time::Duration;

use broker::{BrokerConfig, Role};
use protocol::body::TransactionList;
use protocol::header::{
    DeleteTopicRequestHeader, ListTransactionsRequestHeader, PullMessageRequestHeader,
    PullMessageResponseHeader, QueryConsumerOffsetRequestHeader, QueryConsumerOffsetResponseHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, ClientConfig, Handles};
use sim::{Control, Node, World};
use store::FlushMode;
use tokio::io::AsyncWriteExt;

use crate::scene::{
    Pulled, SECOND, Sent, TOPIC, commit_header, config, header_of, pull_header, send_header,
    send_request, spawn_broker,
};
use crate::transactions::{COMMIT, ending, half_header};

/// A master, its slave and a client.
pub(crate) struct Pair {
    pub(crate) control: Control,
    pub(crate) nodes: [Node; 2],
    client: Node,
    remoting: Client,
    flush: FlushMode,
    role: Role,
}

const ADDRESSES: [&str; 2] = ["one:10911", "two:10911"];

pub(crate) fn run<F: Future<Output = ()>>(
    seed: u64,
    (flush, role): (FlushMode, Role),
    scenario: impl FnOnce(Pair) -> F,
) {
    let world = World::new(seed);
    let nodes = [world.node("one"), world.node("two")];
    let client = world.node("client");
    let handles = Handles::from(&world.runtime(&client));
    let remoting = Client::new(handles, None, ClientConfig::default());
    let pair = Pair { control: world.control(), nodes, client, remoting, flush, role };
    world.block_on(async {
        pair.start(0);
        pair.start(1);
        scenario(pair).await;
    });
}

impl Pair {
    pub(crate) fn config(&self, at: usize) -> BrokerConfig {
        let names = ["one", "two"];
        BrokerConfig {
            listen: ADDRESSES[at].to_owned(),
            namesrv: Vec::new(),
            id: at as i64,
            configured_id: at as i64,
            role: if at == 0 { self.role } else { Role::Slave },
            ha_listen: Some(format!("{}:10912", names[at])),
            ha_optional: false,
            ha_master: (at == 1).then(|| "one:10912".to_owned()),
            ha_heartbeat_ms: 500,
            ha_silence_ms_max: 5_000,
            ..config(self.flush)
        }
    }

    /// Runs a broker and restarts it whenever its role changes.
    fn start(&self, at: usize) {
        self.start_as(at, self.config(at));
    }

    fn start_as(&self, at: usize, config: BrokerConfig) {
        spawn_broker(&self.control, &self.nodes[at], config);
    }

    pub(crate) fn end(&self, at: usize, power: bool) {
        match power {
            true => self.control.power_fail(&self.nodes[at]),
            false => self.control.kill(&self.nodes[at]),
        }
        self.remoting.close_connection(ADDRESSES[at]);
    }

    pub(crate) fn revive(&self, at: usize) {
        self.control.restart(&self.nodes[at]);
        self.remoting.close_connection(ADDRESSES[at]);
        self.start(at);
    }

    pub(crate) async fn ask(&self, at: usize, request: RemotingCommand) -> Option<RemotingCommand> {
        self.ask_address(ADDRESSES[at], request).await
    }

    async fn ask_address(
        &self,
        address: &'static str,
        request: RemotingCommand,
    ) -> Option<RemotingCommand> {
        let remoting = self.remoting.clone();
        let asking = async move { remoting.request(address, request, 10 * SECOND).await.ok() };
        self.control.on(&self.client, asking).await.flatten()
    }

    pub(crate) async fn send(&self, at: usize, body: &str) -> Option<Sent> {
        self.ask(at, send_request(&send_header(""), body)).await.map(Sent::of)
    }

    async fn status(&self, at: usize) -> Option<serde_json::Value> {
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
        let answer = self.ask(at, request).await?;
        serde_json::from_slice(&answer.body).ok()
    }

    /// Waits until the broker is the master and has `count` in-sync slaves.
    pub(crate) async fn until_in_sync(&self, at: usize, count: u64) {
        for _ in 0..200 {
            let status = self.status(at).await;
            if status.is_some_and(|it| it["master"] == true && it["inSyncSlaveNums"] == count) {
                return;
            }
            self.control.sleep(Duration::from_millis(200)).await;
        }
        panic!("{:?} has no {count} slaves: {:?}", ADDRESSES[at], self.status(at).await);
    }

    /// Returns the reason why the slave is not replicating.
    async fn trouble(&self) -> String {
        self.control.sleep(2 * SECOND).await;
        let status = self.status(1).await.expect("the server responds");
        status["hotfire"]["trouble"].as_str().unwrap_or_default().to_owned()
    }

    async fn promote(&self, at: usize) {
        let request = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        let answer = self.ask(at, request).await.expect("the server responds");
        assert_eq!(answer.response_code(), ResponseCode::SUCCESS, "{:?}", answer.remark);
        self.until_in_sync(at, 0).await;
    }

    /// Flips a bit in the stored message with this body.
    fn corrupt(&self, at: usize, body: &str) {
        let node = &self.nodes[at];
        let files = self.control.disk_image(node).cache;
        let (path, log) = files.iter().find(|(path, _)| path.contains("commitlog/")).unwrap();
        let offset = log.windows(body.len()).position(|it| it == body.as_bytes()).unwrap();
        assert!(sim::fault::bit_rot::flip(&self.control, node, path, (offset as u64, 3)));
    }

    async fn pull(&self, at: usize, offset: i64) -> RemotingCommand {
        let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(offset));
        self.ask(at, request).await.expect("the server responds")
    }

    /// Returns the body of every message in queue 0, by offset.
    async fn everything(&self, at: usize) -> BTreeMap<i64, String> {
        self.everything_from(at, 0).await
    }

    async fn everything_from(&self, at: usize, first: i64) -> BTreeMap<i64, String> {
        let mut found = BTreeMap::<i64, String>::new();
        loop {
            let next = found.keys().next_back().map_or(first, |last| last + 1);
            let pulled = Pulled::of(self.pull(at, next).await);
            if pulled.messages.is_empty() {
                return found;
            }
            let offsets = pulled.messages.iter().map(|message| message.queue_offset.0 as i64);
            found.extend(offsets.zip(pulled.bodies()));
        }
    }
}

#[test]
fn send_response_reports_whether_a_slave_has_the_message() {
    for flush in [FlushMode::Async, FlushMode::Sync] {
        run(1, (flush, Role::SyncMaster), async |pair| {
            pair.control.sleep(SECOND).await;
            assert_eq!(pair.send(0, "made").await.unwrap().code, ResponseCode::SUCCESS);
            pair.until_in_sync(0, 1).await;
            assert_eq!(pair.send(0, "held by both").await.unwrap().code, ResponseCode::SUCCESS);
            pair.end(1, false);
            pair.control.sleep(SECOND).await;
            let alone = pair.send(0, "held by one").await.unwrap();
            assert_eq!(alone.code, ResponseCode::SLAVE_NOT_AVAILABLE);
            assert_eq!(pair.everything(0).await.len(), 3, "it can be read all the same");
            let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, &crate::pop::header());
            let leased = crate::pop::popped(&pair.ask(0, pop).await.unwrap());
            let ack = RemotingCommand::request(RequestCode::ACK_MESSAGE, &leased[0].ack());
            assert_eq!(pair.ask(0, ack).await.unwrap().response_code(), ResponseCode::SUCCESS);
            pair.revive(1);
            pair.until_in_sync(0, 1).await;
            assert_eq!(pair.send(0, "held again").await.unwrap().code, ResponseCode::SUCCESS);
            let refused = pair.send(1, "to the slave").await.unwrap();
            assert_eq!(refused.code, ResponseCode::SERVICE_NOT_AVAILABLE);
        });
    }
}

#[test]
fn transaction_commit_is_confirmed_once_replicated() {
    run(4, (FlushMode::Async, Role::SyncMaster), async |pair| {
        pair.control.sleep(SECOND).await;
        pair.until_in_sync(0, 1).await;
        let mut halves = Vec::new();
        for unique_key in ["U", "V"] {
            let more = format!("\u{2}UNIQ_KEY\u{1}{unique_key}");
            let request = send_request(&half_header(&more), unique_key);
            halves.push(Sent::of(pair.ask(0, request).await.unwrap()));
        }
        let end = async |half| {
            let request =
                RemotingCommand::request(RequestCode::END_TRANSACTION, &ending(half, COMMIT));
            pair.ask(0, request).await.unwrap().response_code()
        };
        assert_eq!(end(&halves[0]).await, ResponseCode::SUCCESS);
        pair.end(1, false);
        pair.control.sleep(SECOND).await;
        assert_eq!(end(&halves[1]).await, ResponseCode::SLAVE_NOT_AVAILABLE);
        assert_eq!(
            end(&halves[1]).await,
            ResponseCode::SLAVE_NOT_AVAILABLE,
            "the decision remains"
        );
        assert_eq!(pair.everything(0).await.len(), 2);
        pair.revive(1);
        pair.until_in_sync(0, 1).await;
        assert_eq!(end(&halves[1]).await, ResponseCode::SUCCESS);
    });
}

#[test]
fn a_slave_flushes_a_commit_before_it_persists_the_transaction_progress() {
    for seed in 0..8 {
        run(seed, (FlushMode::Async, Role::SyncMaster), async |pair| {
            pair.control.sleep(SECOND).await;
            pair.end(1, false);
            pair.control.restart(&pair.nodes[1]);
            let mut rarely_flushing = pair.config(1);
            rarely_flushing.store.flush_thorough_ms = 3_600_000;
            pair.start_as(1, rarely_flushing);
            pair.control.sleep(SECOND).await;
            pair.until_in_sync(0, 1).await;
            let request = send_request(&half_header("\u{2}UNIQ_KEY\u{1}U"), "committed");
            let half = Sent::of(pair.ask(0, request).await.unwrap());
            // This message is large enough to make the slave flush the half message.
            pair.send(0, &"x".repeat(20_000)).await.unwrap();
            pair.control.sleep(2 * SECOND).await;
            let commit =
                RemotingCommand::request(RequestCode::END_TRANSACTION, &ending(&half, COMMIT));
            assert_eq!(pair.ask(0, commit).await.unwrap().response_code(), ResponseCode::SUCCESS);
            // The master flushes the commit and replicates its progress, which the slave persists.
            pair.control.sleep(30 * SECOND).await;
            pair.end(0, true);
            pair.end(1, true);
            pair.revive(1);
            pair.control.sleep(SECOND).await;
            pair.promote(1).await;
            let bodies = pair.everything(1).await;
            assert!(bodies.values().any(|body| body == "committed"), "seed {seed}");
        });
    }
}

#[test]
fn send_times_out_on_an_unresponsive_slave() {
    run(2, (FlushMode::Async, Role::SyncMaster), async |pair| {
        pair.control.sleep(SECOND).await;
        pair.send(0, "made").await.unwrap();
        pair.until_in_sync(0, 1).await;
        let [one, two] = &pair.nodes;
        sim::fault::partition::both_ways(&pair.control, one, two);
        let begun = pair.control.elapsed();
        let late = pair.send(0, "late").await.unwrap();
        assert_eq!(late.code, ResponseCode::FLUSH_SLAVE_TIMEOUT);
        let took = pair.control.elapsed() - begun;
        assert!(took >= 3 * SECOND && took < 4 * SECOND, "it took {took:?}");
        pair.control.sleep(5 * SECOND).await;
        assert_eq!(pair.send(0, "alone").await.unwrap().code, ResponseCode::SLAVE_NOT_AVAILABLE);
    });
}

/// In RocketMQ #3015, any eight bytes sent to the replication port were accepted as a slave's
/// acknowledgement.
#[test]
fn acknowledgements_without_a_handshake_are_ignored() {
    run(2, (FlushMode::Async, Role::SyncMaster), async |pair| {
        pair.control.sleep(SECOND).await;
        pair.send(0, "made").await.unwrap();
        pair.until_in_sync(0, 1).await;
        let [one, two] = &pair.nodes;
        sim::fault::partition::both_ways(&pair.control, one, two);
        let runtime = pair.control.runtime(&pair.client);
        pair.control.spawn_on(&pair.client, async move {
            runtime.clock.sleep(SECOND).await;
            // Acknowledge every plausible log end, both in RocketMQ's format and as a hotfire
            // frame.
            for end in (0..600_u64).map(u64::to_be_bytes) {
                for bytes in [end.to_vec(), [&[9, 0, 0, 0, 16], &end[..], &end[..]].concat()] {
                    let net = runtime.net.clone();
                    runtime.tasks.detach("stranger", async move {
                        if let Ok(mut stream) = net.connect("one:10912", SECOND).await {
                            let _ = stream.write_all(&bytes).await;
                        }
                    });
                }
                runtime.clock.sleep(Duration::from_millis(1)).await;
            }
        });
        assert_eq!(pair.send(0, "late").await.unwrap().code, ResponseCode::FLUSH_SLAVE_TIMEOUT);
    });
}

/// Whenever and however the master fails, the promoted slave has every acknowledged message at its
/// original offset, and the old master returns as its slave.
#[test]
fn a_promoted_slave_has_everything_that_was_acknowledged() {
    for seed in sim::test_seeds(0..30) {
        let flush = if seed % 2 == 0 { FlushMode::Async } else { FlushMode::Sync };
        run(100 + seed, (flush, Role::SyncMaster), async |pair| {
            pair.control.sleep(SECOND).await;
            pair.send(0, "made").await.unwrap();
            pair.until_in_sync(0, 1).await;
            let mut acknowledged = BTreeMap::new();
            let (mut master, mut number) = (0, 0);
            for round in 0..3 {
                let moment = Duration::from_millis(50 + 137 * (seed + round) % 400);
                let (control, node) = (pair.control.clone(), pair.nodes[master].clone());
                let power = (seed + round) % 3 != 0;
                pair.control.spawn_on(&pair.client, async move {
                    control.sleep(moment).await;
                    if power { control.power_fail(&node) } else { control.kill(&node) }
                });
                let down = pair.control.elapsed() + moment;
                while pair.control.elapsed() < down {
                    number += 1;
                    let body = format!("{round}/{number}");
                    if let Some(sent) = pair.send(master, &body).await
                        && sent.code == ResponseCode::SUCCESS
                    {
                        acknowledged.insert(sent.queue_offset(), body);
                    }
                }
                pair.end(master, power);
                let slave = 1 - master;
                pair.promote(slave).await;
                let found = pair.everything(slave).await;
                for (offset, body) in &acknowledged {
                    assert_eq!(found.get(offset), Some(body), "seed {seed}, round {round}");
                }
                pair.revive(master);
                master = slave;
                pair.until_in_sync(master, 1).await;
                // Messages that consumers have seen must also survive the next failover.
                acknowledged = found;
            }
        });
    }
}

#[test]
fn topic_deletion_survives_failover() {
    run(140, (FlushMode::Async, Role::SyncMaster), async |pair| {
        pair.control.sleep(SECOND).await;
        for body in ["a", "b"] {
            pair.send(0, body).await.unwrap();
        }
        pair.until_in_sync(0, 1).await;
        let header = DeleteTopicRequestHeader { topic: TOPIC.to_owned() };
        let request = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, &header);
        let deleted = pair.ask(0, request).await.expect("the server responds");
        assert_eq!(deleted.response_code(), ResponseCode::SUCCESS, "{:?}", deleted.remark);
        pair.control.sleep(SECOND).await;
        pair.end(0, true);
        pair.promote(1).await;
        assert_eq!(pair.send(1, "c").await.unwrap().queue_offset(), 2);
        let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
        let pulled = Pulled::of(pair.ask(1, request).await.expect("the server responds"));
        assert_eq!((pulled.code, pulled.header.min_offset), (ResponseCode::PULL_OFFSET_MOVED, 2));
        assert_eq!(pair.everything_from(1, 2).await, BTreeMap::from([(2, "c".to_owned())]));
    });
}

/// After a power failure, a master lacks acknowledged messages and recovers them from its slave.
#[test]
fn master_recovers_lost_messages_from_its_slave() {
    for seed in 0..20 {
        run(200 + seed, (FlushMode::Async, Role::SyncMaster), async |pair| {
            pair.control.sleep(SECOND).await;
            pair.send(0, "made").await.unwrap();
            pair.until_in_sync(0, 1).await;
            let mut acknowledged = Vec::new();
            for number in 0..40 {
                let sent = pair.send(0, &format!("{number}")).await.unwrap();
                assert_eq!(sent.code, ResponseCode::SUCCESS);
                acknowledged.push((sent.queue_offset(), format!("{number}")));
            }
            pair.end(0, true);
            pair.control.sleep(Duration::from_millis(seed * 100)).await;
            pair.revive(0);
            pair.until_in_sync(0, 1).await;
            let found = pair.everything(0).await;
            for (offset, body) in &acknowledged {
                assert_eq!(found.get(offset), Some(body), "seed {seed}");
            }
            let sent = pair.send(0, "next").await.unwrap();
            assert_eq!(sent.queue_offset(), found.len() as i64);
        });
    }
}

#[test]
fn half_message_that_a_master_recovers_from_its_slave_can_be_committed() {
    for seed in 0..8 {
        run(seed, (FlushMode::Async, Role::SyncMaster), async |pair| {
            pair.control.sleep(SECOND).await;
            pair.until_in_sync(0, 1).await;
            let request = send_request(&half_header("\u{2}UNIQ_KEY\u{1}U"), "committed");
            let half = Sent::of(pair.ask(0, request).await.unwrap());
            pair.end(0, true);
            pair.revive(0);
            pair.until_in_sync(0, 1).await;
            pair.control.sleep(SECOND).await;
            let commit =
                RemotingCommand::request(RequestCode::END_TRANSACTION, &ending(&half, COMMIT));
            assert_eq!(pair.ask(0, commit).await.unwrap().response_code(), ResponseCode::SUCCESS);
            let bodies = pair.everything(0).await;
            assert!(bodies.values().any(|body| body == "committed"), "seed {seed}");
        });
    }
}

/// The promoted slave and the old master start concurrently, and each probes the other.
#[test]
fn master_that_restarts_during_a_promotion_becomes_a_slave() {
    for seed in 0..20 {
        run(300 + seed, (FlushMode::Async, Role::SyncMaster), async |pair| {
            pair.control.sleep(SECOND).await;
            pair.send(0, "made").await.unwrap();
            pair.until_in_sync(0, 1).await;
            for number in 0..10 {
                pair.send(0, &format!("{number}")).await.unwrap();
            }
            pair.end(0, true);
            let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
            pair.ask(1, promote).await.expect("the server responds");
            pair.control.sleep(Duration::from_millis(seed * 50)).await;
            pair.revive(0);
            for _ in 0..30 {
                let status = pair.status(0).await;
                assert!(status.is_none_or(|it| it["master"] != true), "seed {seed}: two masters");
                pair.control.sleep(Duration::from_millis(100)).await;
            }
            pair.until_in_sync(1, 1).await;
            assert_eq!(pair.everything(1).await.len(), 11);
        });
    }
}

#[test]
fn offsets_committed_on_either_broker_survive_failover() {
    run(3, (FlushMode::Async, Role::AsyncMaster), async |pair| {
        pair.control.sleep(SECOND).await;
        for number in 0..9 {
            pair.send(0, &number.to_string()).await.unwrap();
        }
        pair.until_in_sync(0, 1).await;
        let commit = |group, offset| {
            let header = commit_header(group, offset);
            RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &header)
        };
        pair.ask(0, commit("at the master", 7)).await.unwrap();
        pair.ask(1, commit("at the slave", 5)).await.unwrap();
        pair.control.sleep(SECOND).await;
        let committed = async |at, group: &str| {
            let header = QueryConsumerOffsetRequestHeader {
                consumer_group: group.into(),
                topic: TOPIC.into(),
                ..QueryConsumerOffsetRequestHeader::default()
            };
            let request = RemotingCommand::request(RequestCode::QUERY_CONSUMER_OFFSET, &header);
            let answer = pair.ask(at, request).await.unwrap();
            header_of::<QueryConsumerOffsetResponseHeader>(&answer).offset
        };
        assert_eq!(committed(0, "at the slave").await, 5);
        pair.ask(1, commit("at the master", 3)).await.unwrap();
        assert_eq!(committed(1, "at the master").await, 7, "a slave ignores a stale commit");
        pair.end(0, true);
        pair.promote(1).await;
        assert_eq!(committed(1, "at the master").await, 7);
        assert_eq!(committed(1, "at the slave").await, 5);
    });
}

#[test]
fn incompatible_slave_is_rejected_with_a_reason() {
    run(5, (FlushMode::Async, Role::AsyncMaster), async |pair| {
        pair.control.sleep(SECOND).await;
        pair.send(0, "held by both").await.unwrap();
        pair.until_in_sync(0, 1).await;
        // An asynchronous slave is in sync before it has the last message.
        pair.control.sleep(SECOND).await;
        let again = |config: BrokerConfig| {
            pair.control.restart(&pair.nodes[1]);
            pair.start_as(1, config);
        };
        pair.end(1, false);
        again(BrokerConfig { cluster: "another".into(), ..pair.config(1) });
        let trouble = pair.trouble().await;
        assert!(trouble.contains("and not") && trouble.contains("of another"), "{trouble}");
        pair.control.sleep(30 * SECOND).await;
        // Delete the file that identifies the slave's log history.
        let (node, is_memory) =
            (&pair.nodes[1], |path: &&String| path.ends_with("replication.json"));
        let files = pair.control.disk_image(node).cache;
        let path = files.keys().find(is_memory).expect("a slave has it").clone();
        let disk = pair.control.runtime(node).disk;
        pair.control.on(node, async move { disk.remove_file(&path).await }).await.unwrap().unwrap();
        pair.end(1, false);
        again(pair.config(1));
        let trouble = pair.trouble().await;
        assert!(trouble.contains("another history") && trouble.contains("aside"), "{trouble}");
        assert_eq!(pair.everything(0).await.len(), 1);
        let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        let remark = pair.ask(1, promote).await.unwrap().remark.unwrap_or_default();
        assert!(remark.contains("replication.json is lost"), "{remark}");
        // Start with an empty store, as the error message advises.
        pair.end(1, false);
        sim::fault::wiped_disk::wipe(&pair.control, node);
        let mut other = pair.config(1);
        other.store.segment_size *= 2;
        again(other);
        let trouble = pair.trouble().await;
        assert!(trouble.contains("mappedFileSizeCommitLog"), "{trouble}");
        pair.end(1, false);
        sim::fault::wiped_disk::wipe(&pair.control, node);
        again(pair.config(1));
        pair.until_in_sync(0, 1).await;
    });
}

#[test]
fn a_slave_catches_up_no_faster_than_flow_control_allows() {
    run(77, (FlushMode::Async, Role::AsyncMaster), async |pair| {
        pair.until_in_sync(0, 1).await;
        (0..2).for_each(|at| pair.end(at, false));
        pair.control.restart(&pair.nodes[0]);
        pair.start_as(0, BrokerConfig { slave_catch_up_rate: Some(200_000), ..pair.config(0) });
        pair.control.sleep(10 * SECOND).await;
        for _ in 0..100 {
            pair.send(0, &"x".repeat(30_000)).await.expect("the master responds");
        }
        pair.revive(1);
        let end = async |at| pair.status(at).await.and_then(|it| it["hotfire"]["end"].as_u64());
        pair.control.sleep(10 * SECOND).await;
        let copied = end(1).await.expect("the slave responds");
        assert!((1_000_000..2_100_000).contains(&copied), "{copied}");
        // The rate limiter does not accumulate credit while the master is paused.
        pair.control.pause(&pair.nodes[0]);
        pair.control.sleep(3 * SECOND).await;
        pair.control.resume(&pair.nodes[0]);
        pair.control.sleep(SECOND).await;
        let more = end(1).await.expect("the slave responds") - copied;
        assert!(more < 300_000, "{more}");
        pair.control.sleep(10 * SECOND).await;
        assert_eq!(end(1).await, end(0).await);
    });
}

#[test]
fn flow_control_does_not_throttle_a_slave_that_sends_wait_for() {
    run(77, (FlushMode::Async, Role::SyncMaster), async |pair| {
        pair.until_in_sync(0, 1).await;
        (0..2).for_each(|at| pair.end(at, false));
        pair.control.restart(&pair.nodes[0]);
        pair.start_as(0, BrokerConfig { slave_catch_up_rate: Some(10_000), ..pair.config(0) });
        pair.control.sleep(10 * SECOND).await;
        for _ in 0..20 {
            pair.send(0, &"x".repeat(30_000)).await.expect("the master responds");
        }
        pair.revive(1);
        pair.until_in_sync(0, 1).await;
        let sent = pair.send(0, "next").await.expect("the master responds");
        assert_eq!(sent.code, ResponseCode::SUCCESS);
    });
}

#[test]
fn corrupt_message_is_repaired_from_an_intact_replica() {
    run(1, (FlushMode::Sync, Role::SyncMaster), |pair| async move {
        pair.until_in_sync(0, 1).await;
        for body in ["<first>", "<second>", "<third>", "<fourth>"] {
            assert_eq!(pair.send(0, body).await.unwrap().code, ResponseCode::SUCCESS);
        }
        pair.control.sleep(SECOND).await;
        for (at, body) in [(0, "<first>"), (0, "<third>"), (1, "<third>")] {
            pair.corrupt(at, body);
        }
        // The second reader waits while the first reader's repair is in progress.
        let (one, other) = tokio::join!(pair.everything(0), pair.everything(0));
        assert_eq!(one.values().collect::<Vec<_>>(), ["<first>", "<second>", "<fourth>"]);
        assert_eq!(one, other);
    });
}

#[test]
fn quarantined_message_is_skipped_only_while_its_replica_is_unreachable() {
    run(1, (FlushMode::Sync, Role::SyncMaster), |pair| async move {
        pair.until_in_sync(0, 1).await;
        for body in ["<first>", "<second>", "<third>"] {
            assert_eq!(pair.send(0, body).await.unwrap().code, ResponseCode::SUCCESS);
        }
        pair.control.sleep(SECOND).await;
        sim::fault::partition::both_ways(&pair.control, &pair.nodes[0], &pair.nodes[1]);
        pair.corrupt(0, "<second>");
        // The first pull quarantines the message, and the second requests a repair in vain.
        for _ in 0..2 {
            assert_eq!(Pulled::of(pair.pull(0, 1).await).bodies(), ["<third>"]);
            // The backoff between periodic attempts grows to a minute.
            pair.control.sleep(100 * SECOND).await;
        }
        sim::fault::partition::heal_all(&pair.control);
        let bodies = pair.everything(0).await.into_values();
        assert_eq!(bodies.collect::<Vec<_>>(), ["<first>", "<second>", "<third>"]);
    });
}

#[test]
fn a_slave_does_not_skip_a_corrupt_message_until_it_is_promoted() {
    for master_returns in [true, false] {
        run(1, (FlushMode::Sync, Role::SyncMaster), |pair| async move {
            pair.until_in_sync(0, 1).await;
            for body in ["<first>", "<second>", "<third>"] {
                assert_eq!(pair.send(0, body).await.unwrap().code, ResponseCode::SUCCESS);
            }
            pair.control.sleep(2 * SECOND).await;
            pair.end(0, false);
            pair.control.sleep(10 * SECOND).await;
            pair.corrupt(1, "<second>");
            assert_eq!(Pulled::of(pair.pull(1, 0).await).bodies(), ["<first>"]);
            let blocked = pair.pull(1, 1).await;
            assert_eq!(blocked.response_code(), ResponseCode::SYSTEM_ERROR);
            assert!(blocked.remark.unwrap().contains("corrupt on this slave"));
            if master_returns {
                pair.revive(0);
                pair.until_in_sync(0, 1).await;
                assert_eq!(Pulled::of(pair.pull(0, 1).await).bodies(), ["<second>", "<third>"]);
            } else {
                pair.promote(1).await;
                assert_eq!(Pulled::of(pair.pull(1, 1).await).bodies(), ["<third>"]);
            }
        });
    }
}

#[test]
fn a_slave_redirects_the_pull_of_a_corrupt_message_to_its_master() {
    run(1, (FlushMode::Sync, Role::SyncMaster), |pair| async move {
        pair.end(1, false);
        pair.control.restart(&pair.nodes[1]);
        pair.start_as(1, BrokerConfig { slave_read: true, ..pair.config(1) });
        pair.until_in_sync(0, 1).await;
        for body in ["<first>", "<second>"] {
            assert_eq!(pair.send(0, body).await.unwrap().code, ResponseCode::SUCCESS);
        }
        pair.control.sleep(2 * SECOND).await;
        (0..2).for_each(|at| pair.corrupt(at, "<first>"));
        let redirected = pair.pull(1, 0).await;
        assert_eq!(redirected.response_code(), ResponseCode::PULL_RETRY_IMMEDIATELY);
        let header: PullMessageResponseHeader = redirected.header().unwrap();
        assert_eq!((header.suggest_which_broker_id, header.next_begin_offset), (0, 0));
        assert_eq!(Pulled::of(pair.pull(0, 0).await).bodies(), ["<second>"]);
    });
}

#[test]
fn a_redirected_pull_keeps_its_offset_and_a_long_poll_is_delayed() {
    run(1, (FlushMode::Sync, Role::SyncMaster), |pair| async move {
        pair.until_in_sync(0, 1).await;
        for body in ["<first>", "<second>"] {
            assert_eq!(pair.send(0, body).await.unwrap().code, ResponseCode::SUCCESS);
        }
        pair.control.sleep(2 * SECOND).await;
        let clock = pair.control.runtime(&pair.client).clock;
        // The slave may not have replicated the consumer's offset or queue yet.
        for (queue_id, from, sys_flag, max) in [(0, 1, 4, 2), (0, 7, 6, 7), (99, 7, 6, 7)] {
            let header = PullMessageRequestHeader { queue_id, sys_flag, ..pull_header(from) };
            let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
            let began = clock.monotonic();
            let response = pair.ask(1, request).await.unwrap();
            let is_delayed = clock.monotonic().since(began) >= Duration::from_millis(100);
            assert_eq!(is_delayed, sys_flag == 6);
            assert_eq!(response.response_code(), ResponseCode::PULL_RETRY_IMMEDIATELY);
            let header: PullMessageResponseHeader = header_of(&response);
            assert_eq!(header.suggest_which_broker_id, 0);
            assert_eq!((header.next_begin_offset, header.max_offset), (from, max));
        }
    });
}

#[test]
fn former_master_truncates_only_its_divergent_messages() {
    run(1, (FlushMode::Sync, Role::SyncMaster), async |pair| {
        pair.until_in_sync(0, 1).await;
        assert_eq!(pair.send(0, "<shared>").await.unwrap().code, ResponseCode::SUCCESS);
        pair.end(1, false);
        pair.send(0, "<divergent>").await.unwrap();
        pair.end(0, false);
        pair.revive(1);
        pair.control.sleep(SECOND).await;
        pair.promote(1).await;
        pair.revive(0);
        pair.until_in_sync(1, 1).await;
        let mut files = pair.control.disk_image(&pair.nodes[0]).cache;
        files.retain(|path, _| path.starts_with("store/cut/"));
        let removed: String = files.values().map(|it| String::from_utf8_lossy(it)).collect();
        assert!(removed.contains("<divergent>"));
        assert!(!removed.contains("<shared>"));
    });
}

/// Replicates one message, stops the slave, and makes the master delete the topic.
async fn delete_without_the_slave(pair: &Pair) {
    pair.send(0, "shared").await.unwrap();
    pair.control.sleep(SECOND).await;
    pair.end(1, false);
    for _ in 0..3 {
        pair.send(0, "divergent").await.unwrap();
    }
    let header = DeleteTopicRequestHeader { topic: TOPIC.to_owned() };
    let request = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, &header);
    assert_eq!(pair.ask(0, request).await.unwrap().response_code(), ResponseCode::SUCCESS);
    pair.control.sleep(SECOND).await;
}

/// Stops the master, and starts and promotes the stopped slave.
async fn promote_the_slave(pair: &Pair) {
    pair.end(0, false);
    pair.revive(1);
    pair.control.sleep(SECOND).await;
    pair.promote(1).await;
}

/// Makes the master delete the topic without its slave, promotes the slave, and restarts the former
/// master. Returns when the former master knows the topic again.
async fn return_after_an_unreplicated_deletion(pair: &Pair) {
    pair.until_in_sync(0, 1).await;
    delete_without_the_slave(pair).await;
    promote_the_slave(pair).await;
    // The snapshot for the former master is then ahead of its log for four seconds.
    for _ in 0..20 {
        pair.send(1, &"x".repeat(20_000)).await.unwrap();
    }
    sim::fault::bandwidth::one_way(&pair.control, &pair.nodes[1], &pair.nodes[0], Some(100_000));
    pair.control.sleep(10 * SECOND).await;
    pair.control.restart(&pair.nodes[0]);
    pair.start_as(0, BrokerConfig { slave_read: true, ..pair.config(0) });
    for _ in 0..20_000 {
        let code = first_pull_code(pair).await;
        if code.is_some_and(|code| code != ResponseCode::TOPIC_NOT_EXIST) {
            return assert_ne!(code, Some(ResponseCode::PULL_OFFSET_MOVED));
        }
    }
    panic!("the former master has not installed a snapshot");
}

/// Pulls the first message from the former master, after a short wait. Returns `None` until that broker
/// has reached its successor.
async fn first_pull_code(pair: &Pair) -> Option<ResponseCode> {
    pair.control.sleep(Duration::from_micros(200)).await;
    let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
    let response = pair.ask(0, request).await?;
    let is_waiting = response.remark.as_ref().is_some_and(|it| it.contains("replaced master"));
    (!is_waiting).then(|| response.response_code())
}

#[test]
fn former_master_moves_no_consumer_past_the_messages_of_a_truncated_deletion() {
    for seed in 0..5 {
        run(seed, (FlushMode::Sync, Role::AsyncMaster), async |pair| {
            return_after_an_unreplicated_deletion(&pair).await;
            for _ in 0..20_000 {
                match first_pull_code(&pair).await {
                    Some(ResponseCode::SUCCESS) => return,
                    code => assert_ne!(code, Some(ResponseCode::PULL_OFFSET_MOVED)),
                }
            }
            panic!("the message was not restored");
        });
    }
}

#[test]
fn slave_moves_no_consumer_past_the_messages_of_a_truncated_deletion() {
    for seed in 0..5 {
        run(seed, (FlushMode::Sync, Role::AsyncMaster), async |pair| {
            let (node, address) = (pair.control.node("three"), "three:10911");
            let config = BrokerConfig {
                listen: address.to_owned(),
                id: 2,
                configured_id: 2,
                ha_listen: Some("three:10912".to_owned()),
                slave_read: true,
                ..pair.config(1)
            };
            pair.until_in_sync(0, 1).await;
            spawn_broker(&pair.control, &node, config.clone());
            pair.until_in_sync(0, 2).await;
            delete_without_the_slave(&pair).await;
            pair.control.kill(&node);
            promote_the_slave(&pair).await;
            pair.control.restart(&node);
            spawn_broker(&pair.control, &node, config);
            for _ in 0..100_000 {
                pair.control.sleep(Duration::from_micros(200)).await;
                let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
                match pair.ask_address(address, pull).await.map(|it| it.response_code()) {
                    Some(ResponseCode::SUCCESS) => return,
                    code => assert_ne!(code, Some(ResponseCode::PULL_OFFSET_MOVED)),
                }
            }
            panic!("the message was not restored");
        });
    }
}

#[test]
fn former_master_that_is_promoted_during_its_catch_up_restores_a_truncated_deletion() {
    for seed in 0..5 {
        run(seed, (FlushMode::Sync, Role::AsyncMaster), async |pair| {
            return_after_an_unreplicated_deletion(&pair).await;
            pair.end(1, true);
            pair.control.sleep(10 * SECOND).await;
            let mut promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
            promote.ext_fields.insert(protocol::replication::ACCEPT_LOSS_FIELD, "true");
            assert_eq!(pair.ask(0, promote).await.unwrap().response_code(), ResponseCode::SUCCESS);
            pair.until_in_sync(0, 0).await;
            let stored = pair.everything(0).await;
            assert_eq!(stored.get(&0).map(String::as_str), Some("shared"));
            assert!(stored.len() < 21, "the catch-up has ended before the promotion");
            assert_eq!(pair.send(0, "new").await.unwrap().queue_offset(), stored.len() as i64);
        });
    }
}

/// Restarts the master alone after a power loss has removed two messages that its slave has.
async fn lose_a_replicated_tail(pair: &Pair) {
    pair.until_in_sync(0, 1).await;
    pair.send(0, "shared").await.unwrap();
    pair.control.sleep(30 * SECOND).await;
    for body in ["first", "second"] {
        pair.send(0, body).await.unwrap();
    }
    pair.control.sleep(SECOND / 10).await;
    pair.end(1, false);
    pair.end(0, true);
    pair.revive(0);
    pair.until_in_sync(0, 0).await;
}

#[test]
fn master_that_stored_no_message_after_its_lost_tail_moves_no_consumer_back() {
    run(1, (FlushMode::Async, Role::AsyncMaster), async |pair| {
        lose_a_replicated_tail(&pair).await;
        pair.control.sleep(SECOND).await;
        assert_eq!(pair.everything(0).await.len(), 1);
        promote_the_slave(&pair).await;
        assert_eq!(pair.everything(1).await.len(), 3);
        pair.revive(0);
        pair.until_in_sync(1, 1).await;
        assert_eq!(pair.pull(1, 3).await.response_code(), ResponseCode::PULL_NOT_FOUND);
    });
}

#[test]
fn consumer_skips_no_message_of_a_lost_tail_that_a_promotion_has_brought_back() {
    run(1, (FlushMode::Async, Role::AsyncMaster), async |pair| {
        lose_a_replicated_tail(&pair).await;
        assert_eq!(pair.send(0, "replacement").await.unwrap().queue_offset(), 1);
        assert_eq!(Pulled::of(pair.pull(0, 1).await).bodies(), ["replacement"]);
        promote_the_slave(&pair).await;
        assert_eq!(Pulled::of(pair.pull(1, 2).await).bodies(), ["second"]);
        sim::fault::slow_disk::files(&pair.control, &pair.nodes[1], "commitlog", 8 * SECOND);
        pair.revive(0);
        pair.control.sleep(6 * SECOND).await;
        let files = pair.control.disk_image(&pair.nodes[0]).cache;
        let is_truncated = files.keys().any(|path| path.starts_with("store/cut/"));
        assert!(!is_truncated, "the slave has removed the evidence of an unrecorded fork");
        sim::fault::slow_disk::files(&pair.control, &pair.nodes[1], "commitlog", Duration::ZERO);
        pair.until_in_sync(1, 1).await;
        let moved = pair.pull(1, 3).await;
        assert_eq!(moved.response_code(), ResponseCode::PULL_OFFSET_MOVED);
        assert_eq!(header_of::<PullMessageResponseHeader>(&moved).next_begin_offset, 1);
    });
}

#[test]
fn half_message_that_was_corrupt_at_startup_is_pending_after_its_repair() {
    run(1, (FlushMode::Sync, Role::SyncMaster), async |pair| {
        let pending = async || {
            let header = ListTransactionsRequestHeader::default();
            let request = RemotingCommand::request(RequestCode::LIST_TRANSACTIONS, &header);
            TransactionList::decode(&pair.ask(0, request).await.unwrap().body).unwrap().total
        };
        pair.until_in_sync(0, 1).await;
        for body in ["<corrupt>", "<intact>"] {
            pair.ask(0, send_request(&half_header(""), body)).await.unwrap();
        }
        pair.control.sleep(30 * SECOND).await;
        (0..2).for_each(|at| pair.end(at, false));
        pair.corrupt(0, "<corrupt>");
        pair.revive(0);
        pair.control.sleep(30 * SECOND).await;
        assert_eq!(pending().await, 1);
        pair.revive(1);
        pair.control.sleep(100 * SECOND).await;
        assert_eq!(pending().await, 2);
    });
}

#[test]
fn replaced_master_confirms_no_commit_that_its_successor_lacks() {
    run(6, (FlushMode::Async, Role::SyncMaster), async |pair| {
        pair.until_in_sync(0, 1).await;
        pair.send(0, "a").await.unwrap();
        pair.ask(1, RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER))
            .await
            .unwrap();
        pair.until_in_sync(1, 1).await;
        pair.end(1, false);
        // After a route refresh, clients know that they commit on a slave.
        for expected in [ResponseCode::SYSTEM_ERROR, ResponseCode::SUCCESS] {
            let commit = RemotingCommand::request(
                RequestCode::UPDATE_CONSUMER_OFFSET,
                &commit_header("CG", 1),
            );
            assert_eq!(pair.ask(0, commit).await.unwrap().response_code(), expected);
            pair.control.sleep(30 * SECOND).await;
        }
    });
}
