//! Stores that run at new addresses: copies beside their originals, and moved replicas.

use std::collections::BTreeMap;

use broker::BrokerConfig;
use bytes::Bytes;
use protocol::header::ChangeMembersRequestHeader;
use protocol::replication::Status;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::Node;
use sim::fault::partition;
use store::FlushMode;

use crate::failover::{Cluster, run};
use crate::scene::{Pulled, SECOND, pull_header, spawn_broker};

const ELECTION: &str = "store/election.json";
const REPLICA_STATE: &str = "store/replication.json";

/// A second site with its own name server, which can reach the machines of `production`.
struct Rehearsal<'a> {
    production: &'a Cluster,
    nodes: [Node; 3],
}

impl<'a> Rehearsal<'a> {
    fn new(production: &'a Cluster) -> Self {
        let control = &production.control;
        let node = control.node("rehearsal");
        let runtime = control.runtime(&node);
        control.spawn_on(&node, async move {
            let config =
                namesrv::NamesrvConfig { listen: "rehearsal:9876".into(), ..Default::default() };
            let _namesrv = namesrv::Namesrv::start(&runtime, config).await.expect("it starts");
            std::future::pending::<()>().await;
        });
        Self { production, nodes: ["copy0", "copy1", "copy2"].map(|name| control.node(name)) }
    }

    fn peer_address(&self, at: usize) -> String {
        format!("{}:20000", self.nodes[at].ip())
    }

    fn copy(&self, at: usize, files: &BTreeMap<String, Bytes>, is_snapshot: bool) {
        let mut files = files.clone();
        if is_snapshot {
            // Simulated file identities differ between nodes, so this store must record none.
            let path = if files.contains_key(ELECTION) { ELECTION } else { REPLICA_STATE };
            remove_key(&mut files, path, "", "identity");
        }
        let control = &self.production.control;
        for (path, bytes) in &files {
            control.lay_file(&self.nodes[at], path, bytes).expect("the path is from a disk");
        }
    }

    /// Returns `config` without any address of production.
    fn adapt(&self, at: usize, mut config: BrokerConfig) -> BrokerConfig {
        config.listen = format!("{}:10911", self.nodes[at].ip());
        config.ha_listen = Some(self.peer_address(at));
        config.ha_master = None;
        config.namesrv = vec!["rehearsal:9876".into()];
        if let Some(peers) = &mut config.peers {
            peers.addresses = (1..).zip((0..3).map(|at| self.peer_address(at))).collect();
        }
        config
    }

    fn start(&self, at: usize, config: BrokerConfig) {
        spawn_broker(&self.production.control, &self.nodes[at], config);
    }

    async fn request(&self, at: usize, request: RemotingCommand) -> RemotingCommand {
        let address = format!("{}:10911", self.nodes[at].ip());
        let response = self.production.request_to(address, request, 3 * SECOND).await;
        let response = response.expect("a response");
        assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{response:?}");
        response
    }

    /// Checks that replica 0 leads this many `followers`, and has only the message of the backup.
    async fn assert_restored(&self, followers: usize) {
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
        let status = Status::read(&self.request(0, request).await.body).expect("it is a status");
        assert!(status.leads && status.replicas.len() == followers, "{status:?}");
        let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
        assert_eq!(Pulled::of(self.request(0, pull).await).bodies(), ["old"]);
    }
}

fn change_members(change: &str, address: Option<&str>) -> RemotingCommand {
    let address = address.map(str::to_owned);
    let header = ChangeMembersRequestHeader { change: change.into(), member: 4, address };
    RemotingCommand::request(RequestCode::CHANGE_MEMBERS, &header)
}

/// Starts a pair or a group whose stores contain the addresses of their peers and name servers.
async fn start_production(cluster: &Cluster, count: usize) {
    for at in 0..count {
        cluster.start(at, if count == 3 { cluster.member(at) } else { cluster.replica(at) });
    }
    cluster.lead(0).await;
    cluster.send(0, "old").await;
    for at in 0..count {
        let update = RemotingCommand::request_without_header(RequestCode::UPDATE_BROKER_CONFIG);
        let update = update.with_body("namesrvAddr=namesrv:9876");
        assert_eq!(cluster.code(at, update).await, Some(ResponseCode::SUCCESS));
    }
    if count == 3 {
        // The rehearsal's configuration lacks this member.
        let add = change_members("add", Some("client:20000"));
        assert_eq!(cluster.code(0, add).await, Some(ResponseCode::SUCCESS));
    }
    cluster.control.sleep(5 * SECOND).await;
}

async fn assert_unharmed(cluster: &Cluster, before: &Status) {
    let status = cluster.status(0).await;
    assert!(status.leads && status.epoch == before.epoch, "{status:?}");
    let followers = |status: &Status| -> BTreeMap<String, i64> {
        status.replicas.iter().map(|replica| (replica.address.clone(), replica.id)).collect()
    };
    assert_eq!(followers(&status), followers(before));
    cluster.send(0, "last").await;
    assert_eq!(cluster.read(0, 0).await, ["old", "new", "last"]);
}

/// Removes a key and the checksum from the JSON file at `path`.
fn remove_key(files: &mut BTreeMap<String, Bytes>, path: &str, parent: &str, key: &str) {
    let mut file: serde_json::Value = serde_json::from_slice(&files[path]).expect("it is JSON");
    let object = file.pointer_mut(parent).and_then(serde_json::Value::as_object_mut);
    object.and_then(|object| object.remove(key)).expect("the key exists");
    file.as_object_mut().expect("it is an object").remove("fileChecksum");
    files.insert(path.to_owned(), file.to_string().into());
}

#[test]
fn a_group_is_restored_beside_its_original() {
    for (copies, is_snapshot) in [(1, false), (1, true), (3, true)] {
        run(1, async |cluster| {
            start_production(&cluster, 3).await;
            let rehearsal = Rehearsal::new(&cluster);
            (0..copies).for_each(|at| rehearsal.copy(at, &cluster.files(at), is_snapshot));
            cluster.send(0, "new").await;
            let before = cluster.status(0).await;
            (0..3).for_each(|at| rehearsal.start(at, rehearsal.adapt(at, cluster.member(at))));
            if copies == 1 && is_snapshot {
                cluster.control.sleep(10 * SECOND).await;
                rehearsal.request(0, change_members("acceptLoss", None)).await;
            }
            cluster.control.sleep(30 * SECOND).await;
            rehearsal.assert_restored(2).await;
            assert_unharmed(&cluster, &before).await;
        });
    }
}

#[test]
fn a_group_refuses_a_copy_whose_configuration_names_its_members() {
    run(2, async |cluster| {
        start_production(&cluster, 3).await;
        let rehearsal = Rehearsal::new(&cluster);
        rehearsal.copy(0, &cluster.files(0), false);
        cluster.send(0, "new").await;
        let before = cluster.status(0).await;
        let mut peers = cluster.member(0).peers.expect("a member has peers");
        peers.addresses.insert(1, rehearsal.peer_address(0));
        let config = rehearsal.adapt(0, cluster.member(0));
        rehearsal.start(0, BrokerConfig { peers: Some(peers), ..config });
        cluster.control.sleep(10 * SECOND).await;
        rehearsal.request(0, change_members("acceptLoss", None)).await;
        cluster.control.sleep(10 * SECOND).await;
        assert_unharmed(&cluster, &before).await;
        // The copy is no duplicate now, and its heartbeats must not prevent an election.
        cluster.control.kill(&cluster.node(0));
        cluster.lead(1).await;
        assert_eq!(cluster.read(1, 0).await, ["old", "new", "last"]);
    });
}

#[test]
fn a_pair_is_restored_beside_its_original() {
    for is_older_file_copy in [false, true] {
        run(3, async |cluster| {
            start_production(&cluster, 2).await;
            let rehearsal = Rehearsal::new(&cluster);
            for at in 0..2 {
                let mut files = cluster.files(at);
                if is_older_file_copy {
                    remove_key(&mut files, REPLICA_STATE, "", "address");
                    let settings = "store/config/changedSettings.json";
                    remove_key(&mut files, settings, "/table", "overriddenNamesrvAddr");
                }
                rehearsal.copy(at, &files, !is_older_file_copy);
            }
            cluster.send(0, "new").await;
            let before = cluster.status(0).await;
            // The second startup is at the address that the stores have recorded.
            for _ in 0..2 {
                for (at, node) in rehearsal.nodes.iter().enumerate().take(2) {
                    cluster.control.kill(node);
                    cluster.control.restart(node);
                    rehearsal.start(at, rehearsal.adapt(at, cluster.replica(at)));
                }
                cluster.control.sleep(15 * SECOND).await;
                rehearsal.assert_restored(1).await;
            }
            assert_unharmed(&cluster, &before).await;
        });
    }
}

#[test]
fn a_pair_refuses_the_disk_snapshot_of_an_older_version() {
    for source in 0..2 {
        run(4, async |cluster| {
            start_production(&cluster, 2).await;
            let rehearsal = Rehearsal::new(&cluster);
            let mut files = cluster.files(source);
            remove_key(&mut files, REPLICA_STATE, "", "address");
            rehearsal.copy(source, &files, true);
            cluster.send(0, "new").await;
            let before = cluster.status(0).await;
            rehearsal.start(source, rehearsal.adapt(source, cluster.replica(source)));
            cluster.control.sleep(10 * SECOND).await;
            if source == 1 {
                let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
                rehearsal.request(source, promote).await;
            }
            cluster.reconfigure(1, cluster.replica(1));
            cluster.control.sleep(20 * SECOND).await;
            assert_unharmed(&cluster, &before).await;
        });
    }
}

fn on_new_port(cluster: &Cluster, at: usize) -> BrokerConfig {
    let ha_listen = Some(format!("{}:20001", cluster.node(at).ip()));
    BrokerConfig { ha_listen, ..cluster.replica(at) }
}

#[test]
fn a_moved_master_recovers_its_log_tail_from_a_registered_slave() {
    run(5, async |cluster| {
        start_production(&cluster, 2).await;
        let without_tail = cluster.files(0);
        cluster.send(0, "new").await;
        cluster.restore(0, &without_tail, "nothing", on_new_port(&cluster, 0));
        cluster.control.sleep(15 * SECOND).await;
        cluster.send(0, "last").await;
        assert_eq!(cluster.read(0, 0).await, ["old", "new", "last"]);
    });
}

#[test]
fn a_pair_restarts_and_its_slave_moves_while_the_name_server_is_down() {
    run(6, async |cluster| {
        start_production(&cluster, 2).await;
        cluster.control.kill(&cluster.control.node("namesrv"));
        let unmoved = BrokerConfig { ha_master: None, ..cluster.replica(1) };
        for slave in [unmoved, on_new_port(&cluster, 1)] {
            cluster.reconfigure(0, cluster.replica(0));
            cluster.reconfigure(1, slave);
            cluster.control.sleep(30 * SECOND).await;
            cluster.send(0, "replicated").await;
        }
    });
}

#[test]
fn a_master_that_moves_after_a_power_loss_recovers_its_tail_when_the_name_server_returns() {
    for has_slave_moved in [false, true] {
        run(7, async |cluster| {
            let control = &cluster.control;
            let mut master = cluster.replica(0);
            master.store.flush = FlushMode::Async;
            cluster.start(0, master);
            cluster.start(1, cluster.replica(1));
            cluster.lead(0).await;
            cluster.send(0, "old").await;
            let without_tail = cluster.files(0);
            cluster.send(0, "new").await;

            control.power_fail(&cluster.node(0));
            if has_slave_moved {
                cluster.reconfigure(1, on_new_port(&cluster, 1));
            }
            partition::split(control, &[control.node("namesrv")]);
            cluster.restore(0, &without_tail, "nothing", on_new_port(&cluster, 0));
            control.sleep(150 * SECOND).await;
            partition::heal_all(control);
            control.sleep(90 * SECOND).await;
            assert!(cluster.status(0).await.leads);
            assert_eq!(cluster.read(0, 0).await, ["old", "new"]);
            cluster.send(0, "replicated").await;
        });
    }
}

#[test]
fn a_moved_group_commits_no_member_without_an_address() {
    run(8, async |cluster| {
        start_production(&cluster, 3).await;
        let rehearsal = Rehearsal::new(&cluster);
        for at in 0..3 {
            rehearsal.copy(at, &cluster.files(at), true);
            rehearsal.start(at, rehearsal.adapt(at, cluster.member(at)));
        }
        cluster.control.sleep(30 * SECOND).await;
        let mut add = change_members("learn", Some("client:20001"));
        add.ext_fields.insert("member", "5");
        let leader = format!("{}:10911", rehearsal.nodes[0].ip());
        let response = cluster.request_to(leader, add.clone(), 3 * SECOND).await;
        let remark = response.expect("a response").remark.unwrap_or_default();
        assert!(remark.contains("n3 has no address"), "{remark}");

        for change in [change_members("remove", None), add] {
            rehearsal.request(0, change).await;
            cluster.control.sleep(10 * SECOND).await;
        }
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
        let status = Status::read(&rehearsal.request(0, request).await.body).expect("a status");
        let addresses = Vec::from_iter(status.members.into_iter().map(|member| member.address));
        let expected =
            [rehearsal.peer_address(1), rehearsal.peer_address(2), "client:20001".into()];
        assert_eq!(addresses, expected);
    });
}
