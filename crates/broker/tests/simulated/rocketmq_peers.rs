//! A pair in which the master or the slave is a mock of RocketMQ.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hotfire_client::health::Kind;
use hotfire_client::{Admin, Client, ClientConfig};
use message::record::{Fields, body_crc};
use message::{PhysicalOffset, QueueOffset, SysFlag};
use namesrv::NamesrvConfig;
use protocol::body::RegisterBrokerBody;
use protocol::header::{RegisterBrokerRequestHeader, UnregisterBrokerRequestHeader};
use protocol::replication::{ACCEPT_LOSS_FIELD, FullStatus};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply, Server, Service};
use runtime::{Boxed, Runtime, Stream};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::deployment::{Deployment, run};
use crate::scene::SECOND;

const NAMESRV: &str = "namesrv:9876";
const ACL_1_DENIAL: &str = "org.apache.rocketmq.acl.common.AclException: No accessKey is \
    configured, org.apache.rocketmq.acl.plain.PlainPermissionManager.validate(Plain.java:663)";

/// The state of the mock, which a test changes while the mock runs.
#[derive(Default)]
struct Behaviour {
    log: Vec<u8>,
    /// The number of bytes at the end of the log that the mock reports but does not send.
    withheld: usize,
    settings: &'static str,
    denies_requests: bool,
}

/// The parts of a RocketMQ 4.9 broker that a slave and `cluster check` use.
#[derive(Default)]
struct RocketMq(Mutex<Behaviour>);

impl RocketMq {
    fn change(&self, change: impl FnOnce(&mut Behaviour)) {
        change(&mut self.0.lock().unwrap());
    }

    /// Appends the first message of `topic`, and returns the length of its record.
    fn append(&self, topic: &str) -> usize {
        let log = &mut self.0.lock().unwrap().log;
        let host = ([10, 0, 0, 1], 10_911).into();
        let fields = Fields {
            queue_id: 0,
            flag: 0,
            queue_offset: QueueOffset(0),
            physical_offset: PhysicalOffset(log.len() as u64),
            sys_flag: SysFlag(0),
            born_timestamp: 1,
            born_host: host,
            store_timestamp: 2,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body_crc: body_crc(b"body"),
            body: b"body",
            topic,
            properties: &[],
        };
        let record = fields.encode();
        log.extend(&record[..]);
        record.len()
    }

    /// Sends new log bytes, or else a heartbeat, every second.
    async fn send_log(&self, mut stream: Stream, runtime: &Runtime) -> std::io::Result<()> {
        let mut at = stream.read_u64().await? as usize;
        loop {
            let data = {
                let state = self.0.lock().unwrap();
                state.log.get(at..state.log.len() - state.withheld).unwrap_or_default().to_vec()
            };
            stream.write_u64(at as u64).await?;
            stream.write_u32(data.len() as u32).await?;
            stream.write_all(&data).await?;
            at += data.len();
            runtime.clock.sleep(SECOND).await;
        }
    }
}

impl Service for RocketMq {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let state = self.0.lock().unwrap();
        let respond = |code| RemotingCommand::response_to(&request, code);
        let success = |body: Bytes| respond(ResponseCode::SUCCESS).with_body(body);
        let response = match request.request_code() {
            _ if state.denies_requests => {
                respond(ResponseCode::SYSTEM_ERROR).with_remark(ACL_1_DENIAL)
            }
            RequestCode::GET_BROKER_RUNTIME_INFO => {
                let table = json!({
                    "brokerVersionDesc": "V4_9_7",
                    "commitLogMinOffset": "0",
                    "commitLogMaxOffset": state.log.len().to_string(),
                });
                success(json!({ "table": table }).to_string().into())
            }
            RequestCode::GET_BROKER_CONFIG => success(state.settings.into()),
            RequestCode::GET_ALL_TOPIC_CONFIG
            | RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG
            | RequestCode::GET_ALL_CONSUMER_OFFSET => success("{}".into()),
            RequestCode::GET_ALL_DELAY_OFFSET => success(Bytes::new()),
            _ => respond(ResponseCode::REQUEST_CODE_NOT_SUPPORTED),
        };
        Box::pin(std::future::ready(Some(response.into())))
    }
}

/// Registers the machine `at` as RocketMQ does, with the broker id `id`.
async fn register(cluster: &Deployment, at: usize, id: i64) -> RemotingCommand {
    let config = cluster.replica(at);
    let header = RegisterBrokerRequestHeader {
        broker_name: config.name,
        cluster_name: config.cluster,
        broker_addr: cluster.address(at, 10911),
        ha_server_addr: cluster.address(at, 10912),
        broker_id: id,
        ..Default::default()
    };
    let request = RemotingCommand::request(RequestCode::REGISTER_BROKER, &header);
    cluster.request(NAMESRV, request.with_body(RegisterBrokerBody::default().encode())).await
}

/// Starts and registers a mock with one message on the machine `at`, which is also its broker id.
async fn start_rocketmq(cluster: &Deployment, at: usize) -> Arc<RocketMq> {
    let rocketmq = Arc::new(RocketMq::default());
    rocketmq.append("First");
    let mock = rocketmq.clone();
    let runtime = cluster.control.runtime(&cluster.node(at));
    let address = cluster.address(at, 10911);
    let ha_address = cluster.address(at, 10912);
    cluster.control.spawn_on(&cluster.node(at), async move {
        let server = Server::start((&runtime).into(), &address, mock.clone(), Default::default());
        let _server = server.await.expect("the port is free");
        let listener = runtime.net.listen(&ha_address).await.expect("the port is free");
        while let Ok(stream) = listener.accept().await {
            // The slave reconnects after an error.
            let _ = mock.send_log(stream, &runtime).await;
        }
    });
    assert_eq!(register(cluster, at, at as i64).await.response_code(), ResponseCode::SUCCESS);
    rocketmq
}

/// Starts a mock master on machine 0 and a slave on machine 1, and lets the slave catch up.
async fn start_migration(cluster: &Deployment) -> Arc<RocketMq> {
    cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
    let master = start_rocketmq(cluster, 0).await;
    cluster.start(1, cluster.replica(1));
    cluster.sleep(5).await;
    assert_eq!(cluster.readiness(1).await, Ok(()));
    master
}

async fn stop_master(cluster: &Deployment) {
    cluster.control.kill(&cluster.node(0));
    let config = cluster.replica(0);
    let header = UnregisterBrokerRequestHeader {
        broker_name: config.name,
        cluster_name: config.cluster,
        broker_addr: cluster.address(0, 10911),
        broker_id: 0,
    };
    let request = RemotingCommand::request(RequestCode::UNREGISTER_BROKER, &header);
    cluster.request(NAMESRV, request).await;
    cluster.sleep(2).await;
}

/// Promotes the slave on machine 1, and returns the remark of a refusal.
async fn promote(cluster: &Deployment, accepts_loss: bool) -> Result<(), String> {
    let mut request = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
    request.ext_fields.insert(ACCEPT_LOSS_FIELD, accepts_loss.to_string());
    let response = cluster.request(&cluster.address(1, 10911), request).await;
    if response.response_code() != ResponseCode::SUCCESS {
        return Err(response.remark.unwrap_or_default());
    }
    cluster.sleep(3).await;
    assert!(cluster.status(1).await.leads);
    assert_eq!(defect(cluster).await, None);
    Ok(())
}

async fn defect(cluster: &Deployment) -> Option<String> {
    let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS);
    let response = cluster.request(&cluster.address(1, 10911), request).await;
    FullStatus::read(&response.body).expect("the body is a status").defect
}

/// Checks that only `--accept-loss` promotes the slave, even after its restart.
async fn assert_gap(cluster: &Deployment, expected: &str) {
    stop_master(cluster).await;
    let refusal = promote(cluster, false).await.expect_err("the slave has a gap");
    assert!(refusal.contains(expected) && refusal.contains("--accept-loss"), "{refusal}");
    cluster.start(1, cluster.replica(1));
    cluster.sleep(3).await;
    assert!(promote(cluster, false).await.is_err(), "the restart has erased the gap");
    assert_eq!(promote(cluster, true).await, Ok(()));
}

fn admin(cluster: &Deployment) -> Admin {
    let runtime = cluster.control.runtime(&cluster.control.node("client"));
    Client::start(&runtime, ClientConfig::new(vec![NAMESRV.to_owned()])).admin()
}

#[test]
fn a_slave_that_keeps_up_with_a_busy_rocketmq_master_has_no_gap() {
    run(1, async |cluster| {
        let master = start_migration(&cluster).await;
        for number in 0..35 {
            // The master is always one record ahead.
            let len = master.append(&format!("Topic{number}"));
            master.change(|state| state.withheld = len);
            cluster.sleep(1).await;
            assert_eq!(defect(&cluster).await, None);
        }
        master.change(|state| state.withheld = 0);
        cluster.sleep(2).await;
        stop_master(&cluster).await;
        assert_eq!(promote(&cluster, false).await, Ok(()));
    });
}

#[test]
fn a_slave_of_rocketmq_with_a_new_broker_role_records_a_lost_tail() {
    run(1, async |cluster| {
        start_migration(&cluster).await;
        stop_master(&cluster).await;
        let mut master = cluster.replica(1);
        (master.role, master.id, master.ha_master) = (broker::Role::AsyncMaster, 0, None);
        cluster.start(1, master);
        cluster.sleep(10).await;
        let findings = admin(&cluster).check_cluster().await.unwrap().findings;
        assert!(findings.iter().any(|finding| finding.kind == Kind::LostTail), "{findings:?}");
    });
}

#[test]
fn a_slave_that_has_stopped_following_rocketmq_needs_accept_loss() {
    run(2, async |cluster| {
        let master = start_migration(&cluster).await;
        master.change(|state| state.settings = "enableLmq=true\n");
        cluster.sleep(12).await;
        assert_gap(&cluster, "stopped replicating").await;
    });
}

#[test]
fn a_slave_that_resumes_following_rocketmq_has_no_gap() {
    run(3, async |cluster| {
        let master = start_migration(&cluster).await;
        master.change(|state| state.settings = "enableLmq=true\n");
        cluster.sleep(12).await;
        master.append("Second");
        assert!(defect(&cluster).await.is_some());
        master.change(|state| state.settings = "");
        cluster.sleep(8).await;
        stop_master(&cluster).await;
        assert_eq!(promote(&cluster, false).await, Ok(()));
    });
}

#[test]
fn a_slave_that_lags_behind_rocketmq_needs_accept_loss() {
    for seconds in [11, 25] {
        run(4, async |cluster| {
            let master = start_migration(&cluster).await;
            let len = master.append("Second");
            master.change(|state| state.withheld = len);
            cluster.sleep(seconds).await;
            assert_eq!(defect(&cluster).await.is_some(), seconds > 20);
            assert_gap(&cluster, "its master has reached").await;
        });
    }
}

#[test]
fn a_slave_names_the_denial_of_rocketmq_4_and_needs_accept_loss() {
    run(5, async |cluster| {
        let master = start_migration(&cluster).await;
        master.change(|state| state.denies_requests = true);
        cluster.start(1, cluster.replica(1));
        cluster.sleep(5).await;
        let cause = "(No accessKey is configured); add this host to the white list";
        cluster.assert_not_ready(1, cause).await;
        assert_gap(&cluster, "stopped replicating").await;
    });
}

#[test]
fn a_slave_that_is_still_connected_to_rocketmq_needs_accept_loss_for_a_reported_gap() {
    run(11, async |cluster| {
        let master = start_migration(&cluster).await;
        let len = master.append("Second");
        master.change(|state| state.withheld = len);
        cluster.sleep(11).await;
        let refusal = promote(&cluster, false).await.expect_err("the slave has a gap");
        assert!(refusal.contains("its master has reached"), "{refusal}");
    });
}

#[test]
fn a_denial_of_a_connected_slave_is_a_gap_until_it_ends() {
    run(12, async |cluster| {
        let master = start_migration(&cluster).await;
        for denies_requests in [true, false] {
            master.change(|state| state.denies_requests = denies_requests);
            cluster.sleep(12).await;
            assert_eq!(defect(&cluster).await.is_some(), denies_requests);
        }
    });
}

#[test]
fn a_slave_with_the_pop_state_of_rocketmq_needs_accept_loss() {
    run(6, async |cluster| {
        let master = start_migration(&cluster).await;
        master.append("rmq_sys_REVIVE_LOG_DefaultCluster");
        cluster.sleep(2).await;
        assert_gap(&cluster, "POP consumers").await;
    });
}

#[test]
fn a_replaced_rocketmq_master_is_rejected_until_its_broker_is_forgotten() {
    run(7, async |cluster| {
        let is_accepted = async |at| register(&cluster, at, 0).await.code == 0;
        start_migration(&cluster).await;
        stop_master(&cluster).await;
        assert_eq!(promote(&cluster, false).await, Ok(()));
        assert_eq!(cluster.registered("namesrv").await, [cluster.address(1, 10911)]);

        // A hotfire slave at the old master's address does not lift the rejection.
        let mut slave = cluster.replica(0);
        slave.role = cluster.replica(1).role;
        slave.id = 2;
        slave.configured_id = 2;
        cluster.start(0, slave);
        cluster.sleep(5).await;
        cluster.control.kill(&cluster.node(0));

        cluster.control.kill(&cluster.node(1));
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        cluster.sleep(1).await;
        let rejection = register(&cluster, 0, 0).await.remark.unwrap_or_default();
        assert!(rejection.contains("`hotfire broker forget broker-a`"), "{rejection}");
        assert!(cluster.registered("namesrv").await.is_empty());

        assert!(admin(&cluster).forget_broker("broker-a").await.unwrap());
        assert!(is_accepted(0).await);
    });
}

#[test]
fn a_new_name_server_rejects_rocketmq_only_beside_a_promoted_master() {
    run(8, async |cluster| {
        start_migration(&cluster).await;
        stop_master(&cluster).await;
        assert_eq!(promote(&cluster, false).await, Ok(()));
        let config = NamesrvConfig { kv_config_path: "new.json".into(), ..Default::default() };
        cluster.start_namesrv("namesrv", config).await;
        cluster.sleep(8).await;
        assert_eq!(register(&cluster, 0, 0).await.response_code(), ResponseCode::SYSTEM_ERROR);
        assert_eq!(cluster.registered("namesrv").await, [cluster.address(1, 10911)]);

        // A rollback starts RocketMQ on the store of the promoted master.
        cluster.control.kill(&cluster.node(1));
        cluster.sleep(1).await;
        assert_eq!(register(&cluster, 1, 0).await.response_code(), ResponseCode::SUCCESS);
    });
}

#[test]
fn a_hotfire_master_that_takes_a_name_by_mistake_does_not_lock_rocketmq_out() {
    run(9, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        start_rocketmq(&cluster, 1).await;
        assert_eq!(register(&cluster, 1, 0).await.response_code(), ResponseCode::SUCCESS);
        cluster.start(0, cluster.replica(0));
        cluster.sleep(8).await;
        assert_eq!(cluster.registered("namesrv").await, [cluster.address(0, 10911)]);
        assert_eq!(register(&cluster, 1, 0).await.response_code(), ResponseCode::SUCCESS);
    });
}

#[test]
fn a_rocketmq_slave_of_a_hotfire_master_is_reported_and_is_no_second_disk() {
    run(10, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        cluster.start(0, cluster.replica(0));
        cluster.sleep(2).await;
        start_rocketmq(&cluster, 1).await;
        cluster.sleep(1).await;
        let admin = admin(&cluster);
        let report = admin.check_cluster().await.unwrap();
        let [finding] = &report.findings[..] else { panic!("{report:?}") };
        assert_eq!(finding.kind, Kind::ReplicaOutOfSync);
        assert!(finding.detail.contains("RocketMQ"), "{finding:?}");
        assert_eq!(report.guarantees[0].survives_disk_loss, Some(false));

        cluster.start(1, cluster.replica(1));
        cluster.sleep(5).await;
        let report = admin.check_cluster().await.unwrap();
        assert_eq!(report.findings, []);
        assert_eq!(report.guarantees[0].survives_disk_loss, Some(true));
    });
}
