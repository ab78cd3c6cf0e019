//! Tests of a name server and its clients in the simulator.

use std::time::Duration;

use cluster_auth::{AuthMode, Challenge, ClusterSecret, Service, Side};
use namesrv::{Namesrv, NamesrvConfig, ORDER_TOPIC_CONFIG};
use protocol::body::{
    ClusterInfo, DataVersion, KvTable, RegisterBrokerBody, TopicConfig,
    TopicConfigSerializeWrapper, TopicList, TopicRouteData,
};
use protocol::header::{
    AddWritePermResponseHeader, DeleteKvConfigRequestHeader, GetKvConfigRequestHeader,
    GetKvConfigResponseHeader, GetKvListByNamespaceRequestHeader, GetRouteInfoRequestHeader,
    GetTopicsByClusterRequestHeader, PutKvConfigRequestHeader, QueryDataVersionRequestHeader,
    QueryDataVersionResponseHeader, RegisterBrokerRequestHeader, RegisterBrokerResponseHeader,
    UnregisterBrokerRequestHeader, WipeWritePermRequestHeader, WipeWritePermResponseHeader,
};
use protocol::known_brokers::{DECOMMISSIONED_FIELD, LOG_FIELD, LOGS, MEMBERS_FIELD};
use protocol::leader::{self, Listing, TAKEOVER_STEP_MIN};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, ClientConfig, Handles};
use sim::{Node, World};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const ADDRESS: &str = "namesrv:9876";
const BROKER: &str = "10.0.0.2:10911";

/// A client that sends requests to the name server.
struct TestClient(Client);

impl TestClient {
    fn new(world: &World, node: &Node) -> Self {
        let handles = Handles::from(&world.runtime(node));
        Self(Client::new(handles, None, ClientConfig::default()))
    }

    async fn call(&self, request: RemotingCommand) -> RemotingCommand {
        self.0.request(ADDRESS, request, Duration::from_secs(3)).await.unwrap()
    }

    async fn register(&self, id: i64, address: &str) -> RemotingCommand {
        self.call(registration(id, address)).await
    }

    async fn route(&self, topic: &str) -> Option<TopicRouteData> {
        let header = GetRouteInfoRequestHeader { topic: topic.to_owned(), ..Default::default() };
        let response =
            self.call(RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &header)).await;
        match response.response_code() {
            ResponseCode::SUCCESS => Some(TopicRouteData::decode(&response.body).unwrap()),
            ResponseCode::TOPIC_NOT_EXIST => None,
            code => panic!("{code}: {:?}", response.remark),
        }
    }
}

fn topics() -> RegisterBrokerBody {
    let topic = TopicConfig {
        topic_name: "TopicA".to_owned(),
        read_queue_nums: 4,
        write_queue_nums: 4,
        ..TopicConfig::default()
    };
    RegisterBrokerBody {
        topic_config_serialize_wrapper: TopicConfigSerializeWrapper {
            data_version: DataVersion { counter: 1, timestamp: 5, ..DataVersion::default() },
            topic_config_table: [("TopicA".to_owned(), topic)].into(),
        },
        ..RegisterBrokerBody::default()
    }
}

fn registration_header(id: i64, address: &str) -> RegisterBrokerRequestHeader {
    RegisterBrokerRequestHeader {
        broker_name: "broker-a".to_owned(),
        broker_addr: address.to_owned(),
        cluster_name: "DefaultCluster".to_owned(),
        ha_server_addr: format!("{address}1"),
        broker_id: id,
        ..RegisterBrokerRequestHeader::default()
    }
}

fn registration(id: i64, address: &str) -> RemotingCommand {
    let body = topics().encode();
    let mut header = registration_header(id, address);
    header.body_crc32 = RegisterBrokerBody::crc32(&body);
    RemotingCommand::request(RequestCode::REGISTER_BROKER, &header).with_body(body)
}

struct Fixture {
    world: World,
    namesrv: Node,
    broker: Node,
    client: Node,
}

fn fixture(seed: u64) -> Fixture {
    let world = World::new(seed);
    let (namesrv, broker) = (world.node("namesrv"), world.node("broker"));
    let client = world.node("client");
    Fixture { world, namesrv, broker, client }
}

impl Fixture {
    async fn start(&self) -> Namesrv {
        self.start_with(NamesrvConfig::default()).await
    }

    async fn start_with(&self, config: NamesrvConfig) -> Namesrv {
        Namesrv::start(&self.world.runtime(&self.namesrv), config).await.unwrap()
    }

    fn broker(&self) -> TestClient {
        TestClient::new(&self.world, &self.broker)
    }

    fn client(&self) -> TestClient {
        TestClient::new(&self.world, &self.client)
    }
}

#[test]
fn a_broker_is_routed_to_until_its_process_dies() {
    for seed in 0..20 {
        let fixture = fixture(seed);
        fixture.world.block_on(async {
            let _namesrv = fixture.start().await;
            let (broker, client) = (fixture.broker(), fixture.client());
            assert_eq!(client.route("TopicA").await, None);
            broker.register(0, BROKER).await;
            let route = client.route("TopicA").await.unwrap();
            assert_eq!(route.broker_datas[0].broker_addrs[&0], BROKER);
            assert_eq!(route.queue_datas[0].write_queue_nums, 4);
            assert_eq!(client.route("TopicB").await, None);
            fixture.world.kill(&fixture.broker);
            fixture.world.sleep(Duration::from_secs(2)).await;
            assert_eq!(client.route("TopicA").await, None, "seed {seed}");
        });
    }
}

#[test]
fn no_route_leads_to_a_standby_even_if_only_the_standby_is_registered() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _namesrv = fixture.start().await;
        let (leader, standby) = (fixture.broker(), fixture.client());
        let mut request = registration(0, BROKER);
        request.ext_fields.insert(MEMBERS_FIELD, "1,2,3");
        leader.call(request).await;
        standby.register(4, "10.0.1.2:10911").await;
        let route = standby.route("TopicA").await.unwrap();
        assert_eq!(Vec::from_iter(route.broker_datas[0].broker_addrs.values()), [BROKER]);

        fixture.world.kill(&fixture.broker);
        fixture.world.sleep(Duration::from_secs(2)).await;
        let header = GetRouteInfoRequestHeader { topic: "TopicA".into(), ..Default::default() };
        let request = RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &header);
        assert_eq!(standby.call(request).await.response_code(), ResponseCode::SYSTEM_ERROR);
    });
}

#[test]
fn a_group_without_a_leader_still_outranks_the_site_that_it_has_taken_over() {
    let (old_site, new_site) = (("10.0.1.2:10911", 7), (BROKER, 7 + TAKEOVER_STEP_MIN));
    let [old, new] = [old_site, new_site].map(|(address, epoch)| {
        let fixture = fixture(1);
        fixture.world.block_on(async {
            let _namesrv = fixture.start().await;
            let (leader, follower) = (fixture.broker(), fixture.client());
            let mut request = registration(0, address);
            request.ext_fields.insert(LOG_FIELD, "log:0:0");
            request.ext_fields.insert("writeNames", "0");
            request.ext_fields.insert("epoch", epoch.to_string());
            leader.call(request).await;
            follower.register(2, "10.0.0.3:10911").await;
            if address == BROKER {
                fixture.world.kill(&fixture.broker);
                fixture.world.sleep(Duration::from_secs(2)).await;
            }
            Listing::decode(&follower.call(Listing::request()).await).unwrap()
        })
    });
    assert_eq!(new.master("broker-a"), None);
    assert_eq!(leader::select(&[&old], "broker-a").len(), 1);
    assert!(leader::select(&[&old, &new], "broker-a").is_empty());
}

#[test]
fn an_old_site_cannot_register_its_leader_while_a_voter_of_the_new_site_is_registered() {
    const OLD_LEADER: &str = "10.0.1.2:10911";
    let leader = |address: &str, epoch: u64, members: &str| {
        let mut request = registration(0, address);
        request.ext_fields.insert(LOG_FIELD, "log:0:0");
        request.ext_fields.insert("writeNames", "0");
        request.ext_fields.insert("epoch", epoch.to_string());
        request.ext_fields.insert(MEMBERS_FIELD, members);
        request
    };
    for (case, members, follower_id, expected) in [
        ("an election at the new site", "1,2,3", 5, ResponseCode::SYSTEM_ERROR),
        ("an interrupted switch", "1,2,3,4", 5, ResponseCode::SYSTEM_ERROR),
        ("an abandoned takeover", "1,2,3", 2, ResponseCode::SUCCESS),
        ("a restored group", "4,5,6", 5, ResponseCode::SUCCESS),
    ] {
        let fixture = fixture(1);
        fixture.world.block_on(async {
            let _namesrv = fixture.start().await;
            let (new_leader, others) = (fixture.broker(), fixture.client());
            new_leader.call(leader(BROKER, 7 + TAKEOVER_STEP_MIN, "4,5,6")).await;
            others.register(follower_id, "10.0.0.3:10911").await;
            fixture.world.kill(&fixture.broker);
            fixture.world.sleep(Duration::from_secs(2)).await;

            let response = others.call(leader(OLD_LEADER, 7, members)).await;
            assert_eq!(response.response_code(), expected, "{case}");
            let listing = Listing::decode(&others.call(Listing::request()).await).unwrap();
            let master = (expected == ResponseCode::SUCCESS).then_some(OLD_LEADER);
            assert_eq!(listing.master("broker-a"), master, "{case}");
        });
    }
}

#[test]
fn late_requests_of_an_earlier_process_do_not_remove_a_restarted_broker() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _namesrv = fixture.start().await;
        let (earlier, restarted, client) = (fixture.broker(), fixture.broker(), fixture.client());
        earlier.register(0, BROKER).await;
        restarted.register(0, BROKER).await;
        assert_eq!(earlier.register(0, BROKER).await.response_code(), ResponseCode::SYSTEM_ERROR);
        let header = UnregisterBrokerRequestHeader {
            broker_name: "broker-a".to_owned(),
            broker_addr: BROKER.to_owned(),
            cluster_name: "DefaultCluster".to_owned(),
            broker_id: 0,
        };
        earlier.call(RemotingCommand::request(RequestCode::UNREGISTER_BROKER, &header)).await;
        drop(earlier);
        fixture.world.runtime(&fixture.client).clock.sleep(Duration::from_secs(1)).await;
        assert!(client.route("TopicA").await.is_some());
    });
}

#[test]
fn replaced_leader_stays_unregistered_after_a_decommission() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _namesrv = fixture.start().await;
        let broker = fixture.broker();
        let lead = async |address, log: &str, epoch: u64| {
            let mut request = registration(0, address);
            request.ext_fields.insert("writeNames", "0");
            request.ext_fields.insert("epoch", epoch.to_string());
            request.ext_fields.insert(LOG_FIELD, format!("{log}:0:0"));
            broker.call(request).await.response_code()
        };
        assert_eq!(lead(BROKER, "original", 5).await, ResponseCode::SUCCESS);
        let header = UnregisterBrokerRequestHeader {
            broker_name: "broker-a".to_owned(),
            broker_addr: BROKER.to_owned(),
            ..UnregisterBrokerRequestHeader::default()
        };
        let mut request = RemotingCommand::request(RequestCode::UNREGISTER_BROKER, &header);
        request.ext_fields.insert(DECOMMISSIONED_FIELD, "true");
        broker.call(request).await;
        assert_eq!(lead("10.0.0.3:10911", "original", 4).await, ResponseCode::SYSTEM_ERROR);
        assert_eq!(broker.route("TopicA").await, None);
        assert_eq!(lead("10.0.0.4:10911", "another", 1).await, ResponseCode::SUCCESS);
        let logs = DeleteKvConfigRequestHeader { namespace: LOGS.into(), key: "broker-a".into() };
        broker.call(RemotingCommand::request(RequestCode::DELETE_KV_CONFIG, &logs)).await;
        assert_eq!(lead("10.0.0.3:10911", "original", 4).await, ResponseCode::SUCCESS);
    });
}

#[test]
fn an_unresponsive_broker_expires_after_120_to_130_seconds() {
    for seed in 0..10 {
        let fixture = fixture(seed);
        fixture.world.block_on(async {
            let _namesrv = fixture.start().await;
            let broker = fixture.broker();
            for _ in 0..3 {
                broker.register(0, BROKER).await;
                fixture.world.sleep(Duration::from_secs(30)).await;
                // A wall clock jump must not expire the broker.
                sim::fault::clock::jump(&fixture.world, &fixture.namesrv, 3_600_000);
            }
            fixture.world.power_fail(&fixture.broker);
            let client = fixture.client();
            fixture.world.sleep(Duration::from_secs(85)).await;
            assert!(client.route("TopicA").await.is_some(), "115 s");
            fixture.world.sleep(Duration::from_secs(20)).await;
            assert_eq!(client.route("TopicA").await, None, "135 s");
        });
    }
}

#[test]
fn a_broker_that_no_longer_registers_expires_though_its_connection_lives() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _namesrv = fixture.start().await;
        let (broker, client) = (fixture.broker(), fixture.client());
        broker.register(0, BROKER).await;
        let connection = broker.0.connection(ADDRESS).await.unwrap();
        for waited in [30, 60, 90, 115, 135] {
            let already = fixture.world.elapsed().as_secs();
            fixture.world.sleep(Duration::from_secs(waited - already)).await;
            assert_eq!(client.route("TopicA").await.is_some(), waited < 120, "{waited} s");
            if waited < 120 {
                assert_eq!(broker.route("TopicB").await, None);
                assert!(!connection.is_closed());
            }
        }
        // The connection is closed so that the broker notices that it has expired.
        assert!(connection.is_closed());
    });
}

#[test]
fn name_servers_know_nothing_of_each_other() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _one = fixture.start().await;
        let other = fixture.world.node("other");
        let runtime = fixture.world.runtime(&other);
        let _other = Namesrv::start(&runtime, NamesrvConfig::default()).await.unwrap();
        let broker = fixture.broker();
        broker.register(0, BROKER).await;
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_CLUSTER_INFO);
        let client = fixture.client();
        let timeout = Duration::from_secs(3);
        let response = client.0.request("other:9876", request, timeout).await.unwrap();
        assert!(ClusterInfo::decode(&response.body).unwrap().broker_addr_table.is_empty());
        assert!(client.route("TopicA").await.is_some());
    });
}

#[test]
fn registration_returns_the_master_and_the_order_configuration() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let config = NamesrvConfig { order_message_enable: true, ..NamesrvConfig::default() };
        let _namesrv = fixture.start_with(config).await;
        let (broker, client) = (fixture.broker(), fixture.client());
        let response = broker.register(0, BROKER).await;
        assert_eq!((response.code, response.body.len()), (0, 0));
        let header: RegisterBrokerResponseHeader = response.header().unwrap();
        assert_eq!(header, RegisterBrokerResponseHeader::default());
        let put = PutKvConfigRequestHeader {
            namespace: ORDER_TOPIC_CONFIG.to_owned(),
            key: "TopicA".to_owned(),
            value: "broker-a:4".to_owned(),
        };
        client.call(RemotingCommand::request(RequestCode::PUT_KV_CONFIG, &put)).await;
        let response = client.register(1, "10.0.0.3:10911").await;
        let header: RegisterBrokerResponseHeader = response.header().unwrap();
        assert_eq!(header.master_addr.as_deref(), Some(BROKER));
        assert_eq!(header.ha_server_addr.as_deref(), Some("10.0.0.2:109111"));
        let order = KvTable::decode(&response.body).unwrap();
        assert_eq!(order.table["TopicA"], "broker-a:4");
        let route = client.route("TopicA").await.unwrap();
        assert_eq!(route.order_topic_conf.as_deref(), Some("broker-a:4"));
        assert_eq!(route.broker_datas[0].broker_addrs.len(), 2);
    });
}

#[test]
fn a_compressed_registration_is_accepted_and_a_corrupt_one_rejected() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _namesrv = fixture.start().await;
        let broker = fixture.broker();
        let body = topics().encode_compressed();
        let mut header = registration_header(0, BROKER);
        header.compressed = true;
        header.body_crc32 = RegisterBrokerBody::crc32(&body) ^ 1;
        let damaged =
            RemotingCommand::request(RequestCode::REGISTER_BROKER, &header).with_body(body.clone());
        let response = broker.call(damaged).await;
        assert_eq!(response.response_code(), ResponseCode::SYSTEM_ERROR);
        assert!(response.remark.unwrap().contains("crc32"));
        assert_eq!(broker.route("TopicA").await, None);
        header.body_crc32 ^= 1;
        let whole = RemotingCommand::request(RequestCode::REGISTER_BROKER, &header).with_body(body);
        assert_eq!(broker.call(whole).await.response_code(), ResponseCode::SUCCESS);
        assert!(broker.route("TopicA").await.is_some());
    });
}

#[test]
fn unregistering_removes_the_routes_and_the_data_version() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _namesrv = fixture.start().await;
        let broker = fixture.broker();
        let version = topics().topic_config_serialize_wrapper.data_version;
        let header = QueryDataVersionRequestHeader {
            broker_name: "broker-a".to_owned(),
            broker_addr: BROKER.to_owned(),
            cluster_name: "DefaultCluster".to_owned(),
            broker_id: 0,
        };
        let query = RemotingCommand::request(RequestCode::QUERY_DATA_VERSION, &header)
            .with_body(version.encode());
        let changed = |response: &RemotingCommand| {
            response.header::<QueryDataVersionResponseHeader>().unwrap().changed
        };
        assert!(changed(&broker.call(query.clone()).await));
        broker.register(0, BROKER).await;
        let known = broker.call(query.clone()).await;
        assert!(!changed(&known));
        assert_eq!(DataVersion::decode(&known.body).unwrap(), version);
        let leave = UnregisterBrokerRequestHeader {
            broker_name: "broker-a".to_owned(),
            broker_addr: BROKER.to_owned(),
            cluster_name: "DefaultCluster".to_owned(),
            broker_id: 0,
        };
        broker.call(RemotingCommand::request(RequestCode::UNREGISTER_BROKER, &leave)).await;
        assert_eq!(broker.route("TopicA").await, None);
        assert!(changed(&broker.call(query).await));
    });
}

#[test]
fn tools_see_clusters_and_topics_and_change_permissions() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _namesrv = fixture.start().await;
        let client = fixture.client();
        let plain = RemotingCommand::request_without_header;
        let clusters = client.call(plain(RequestCode::GET_BROKER_CLUSTER_INFO)).await;
        // The recorded response of RocketMQ 4.9.8 after its last broker had left.
        assert_eq!(clusters.body, r#"{"brokerAddrTable":{},"clusterAddrTable":{}}"#);
        fixture.broker().register(0, BROKER).await;
        let broker = fixture.broker();
        broker.register(0, BROKER).await;
        let clusters = client.call(plain(RequestCode::GET_BROKER_CLUSTER_INFO)).await;
        let clusters = ClusterInfo::decode(&clusters.body).unwrap();
        assert!(clusters.cluster_addr_table["DefaultCluster"].contains("broker-a"));
        let list = |response: RemotingCommand| TopicList::decode(&response.body).unwrap();
        let all = list(client.call(plain(RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER)).await);
        assert_eq!(all.topic_list, ["TopicA"]);
        let system = list(client.call(plain(RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_NS)).await);
        assert_eq!(system.topic_list, ["DefaultCluster", "broker-a"]);
        assert_eq!(system.broker_addr.as_deref(), Some(BROKER));
        let header = GetTopicsByClusterRequestHeader { cluster: "DefaultCluster".to_owned() };
        let request = RemotingCommand::request(RequestCode::GET_TOPICS_BY_CLUSTER, &header);
        assert_eq!(list(client.call(request).await).topic_list, ["TopicA"]);
        let header = WipeWritePermRequestHeader { broker_name: "broker-a".to_owned() };
        let wipe = RemotingCommand::request(RequestCode::WIPE_WRITE_PERM_OF_BROKER, &header);
        let wiped: WipeWritePermResponseHeader = client.call(wipe).await.header().unwrap();
        assert_eq!(wiped.wipe_topic_count, 1);
        assert_eq!(client.route("TopicA").await.unwrap().queue_datas[0].perm, 4);
        let add = RemotingCommand::request(RequestCode::ADD_WRITE_PERM_OF_BROKER, &header);
        let added: AddWritePermResponseHeader = client.call(add).await.header().unwrap();
        assert_eq!(added.add_topic_count, 1);
        assert_eq!(client.route("TopicA").await.unwrap().queue_datas[0].perm, 6);
    });
}

#[test]
fn unknown_codes_and_missing_fields_are_rejected() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _namesrv = fixture.start().await;
        let client = fixture.client();
        let unknown = RemotingCommand::request_without_header(RequestCode(4711));
        let response = client.call(unknown).await;
        assert_eq!(response.response_code(), ResponseCode::REQUEST_CODE_NOT_SUPPORTED);
        assert_eq!(response.remark.as_deref(), Some(" request type 4711 not supported"));
        let bare = RemotingCommand::request_without_header(RequestCode::GET_ROUTEINFO_BY_TOPIC);
        let response = client.call(bare).await;
        assert_eq!(response.response_code(), ResponseCode::SYSTEM_ERROR);
        assert!(response.remark.unwrap().contains("topic"));
    });
}

#[test]
fn an_acknowledged_key_survives_the_loss_of_power() {
    for seed in 0..20 {
        let fixture = fixture(seed);
        fixture.world.block_on(async {
            let _namesrv = fixture.start().await;
            let client = fixture.client();
            for key in ["kept", "dropped"] {
                let put = PutKvConfigRequestHeader {
                    namespace: "ns1".to_owned(),
                    key: key.to_owned(),
                    value: "vv".to_owned(),
                };
                let put = RemotingCommand::request(RequestCode::PUT_KV_CONFIG, &put);
                assert_eq!(client.call(put).await.response_code(), ResponseCode::SUCCESS);
            }
            let delete = DeleteKvConfigRequestHeader {
                namespace: "ns1".to_owned(),
                key: "dropped".to_owned(),
            };
            client.call(RemotingCommand::request(RequestCode::DELETE_KV_CONFIG, &delete)).await;
            fixture.world.power_fail(&fixture.namesrv);
            fixture.world.restart(&fixture.namesrv);
            let _namesrv = fixture.start().await;
            let client = fixture.client();
            let get = |key: &str| {
                let header =
                    GetKvConfigRequestHeader { namespace: "ns1".to_owned(), key: key.to_owned() };
                client.call(RemotingCommand::request(RequestCode::GET_KV_CONFIG, &header))
            };
            let kept: GetKvConfigResponseHeader = get("kept").await.header().unwrap();
            assert_eq!(kept.value.as_deref(), Some("vv"), "seed {seed}");
            assert_eq!(get("dropped").await.response_code(), ResponseCode::QUERY_NOT_FOUND);
            let list = GetKvListByNamespaceRequestHeader { namespace: "ns1".to_owned() };
            let list = RemotingCommand::request(RequestCode::GET_KVLIST_BY_NAMESPACE, &list);
            let table = KvTable::decode(&client.call(list).await.body).unwrap();
            assert_eq!(table.table.len(), 1);
            let none = GetKvListByNamespaceRequestHeader { namespace: "ns2".to_owned() };
            let none = RemotingCommand::request(RequestCode::GET_KVLIST_BY_NAMESPACE, &none);
            assert_eq!(client.call(none).await.response_code(), ResponseCode::QUERY_NOT_FOUND);
        });
    }
}

#[test]
fn a_restarted_name_server_is_empty_until_brokers_register_again() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let namesrv = fixture.start().await;
        let broker = fixture.broker();
        broker.register(0, BROKER).await;
        namesrv.shutdown().await;
        let _namesrv = fixture.start().await;
        let client = fixture.client();
        assert_eq!(client.route("TopicA").await, None);
        broker.register(0, BROKER).await;
        assert!(client.route("TopicA").await.is_some());
    });
}

#[test]
fn a_corrupt_kv_file_fails_startup_and_is_named_in_the_error() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let runtime = fixture.world.runtime(&fixture.namesrv);
        runtime.disk.create_dir("namesrv").await.unwrap();
        runtime.disk.write("namesrv/kvConfig.json", b"{").await.unwrap();
        let error = Namesrv::start(&runtime, NamesrvConfig::default()).await.err().unwrap();
        let words = error.to_string();
        assert!(words.contains("kvConfig.json") && words.contains("repair"), "{words}");
    });
}

#[test]
fn a_runtime_setting_change_survives_a_restart() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let namesrv = fixture.start().await;
        let client = fixture.client();
        let get = async |client: &TestClient| {
            let request = RemotingCommand::request_without_header(RequestCode::GET_NAMESRV_CONFIG);
            String::from_utf8_lossy(&client.call(request).await.body).into_owned()
        };
        let update = async |text: &'static str| {
            let request =
                RemotingCommand::request_without_header(RequestCode::UPDATE_NAMESRV_CONFIG);
            client.call(request.with_body(text)).await.response_code()
        };
        assert!(get(&client).await.contains("orderMessageEnable=false\n"));
        assert_eq!(update("kvConfigPath=x").await, ResponseCode::NO_PERMISSION);
        assert_eq!(update("noSuch=x").await, ResponseCode::SYSTEM_ERROR);
        assert_eq!(update("orderMessageEnable=true\n").await, ResponseCode::SUCCESS);
        namesrv.shutdown().await;
        let _namesrv = fixture.start().await;
        assert!(get(&fixture.client()).await.contains("orderMessageEnable=true\n"));
    });
}

#[test]
fn registration_requires_a_fresh_proof_on_the_same_connection() {
    let world = World::new(90);
    let (server, node) = (world.node("namesrv"), world.node("client"));
    let secret = ClusterSecret::new("the-secret-of-this-cluster", AuthMode::Enforcing).unwrap();
    let config = NamesrvConfig { cluster_secret: Some(secret.clone()), ..NamesrvConfig::default() };
    let (broker, other) = (TestClient::new(&world, &node), TestClient::new(&world, &node));
    let (control, runtime) = (world.control(), world.runtime(&server));
    world.block_on(async {
        let started = async move { Namesrv::start(&runtime, config).await.map(drop) };
        control.on(&server, started).await.unwrap().unwrap();
        let checks = control.on(&node, async move {
            let step = |code, body: &[u8]| {
                RemotingCommand::request_without_header(code).with_body(body.to_vec())
            };
            let start = step(RequestCode::CLUSTER_AUTH_CHALLENGE, &[7; 32]);
            let server_nonce = broker.call(start.clone()).await.body[..].try_into().unwrap();
            let challenge =
                Challenge { service: Service::NameServer, client_nonce: [7; 32], server_nonce };
            let proof = challenge.proof(&secret, Side::Client);
            let proof = step(RequestCode::CLUSTER_AUTH_PROOF, &proof);
            let denied = ResponseCode::NO_PERMISSION;
            assert_eq!(broker.register(0, BROKER).await.response_code(), denied);
            let response = broker.call(proof.clone()).await;
            assert!(challenge.verify(&secret, Side::Server, &response.body));
            assert_eq!(broker.register(0, BROKER).await.response_code(), ResponseCode::SUCCESS);

            // Another connection replays the handshake.
            assert_eq!(other.call(proof.clone()).await.response_code(), denied);
            other.call(start).await;
            assert_eq!(other.call(proof).await.response_code(), denied);
            for code in [
                RequestCode::REGISTER_BROKER,
                RequestCode::UNREGISTER_BROKER,
                RequestCode::QUERY_DATA_VERSION,
            ] {
                let request = RemotingCommand { code: code.0, ..registration(0, BROKER) };
                assert_eq!(other.call(request).await.response_code(), denied, "{code}");
            }
            assert!(other.route("TopicA").await.is_some());
        });
        checks.await.unwrap();
    });
}

#[test]
fn with_acl_only_an_administrator_can_write() {
    const ACCOUNTS: &str = "accounts:
- {accessKey: the-shop, secretKey: 12345678, defaultTopicPerm: PUB|SUB}
- {accessKey: the-root, secretKey: 12345678, admin: true}
";
    let world = World::new(91);
    let (server, node) = (world.node("namesrv"), world.node("client"));
    let config = NamesrvConfig { acl_file: Some("acl.yml".into()), ..NamesrvConfig::default() };
    let client = std::sync::Arc::new(TestClient::new(&world, &node));
    let (control, runtime) = (world.control(), world.runtime(&server));
    let call = async |account: Option<&str>, mut request: RemotingCommand| {
        if let Some(account) = account {
            let (access_key, secret_key) = (account.to_owned(), "12345678".to_owned());
            acl::Credentials { access_key, secret_key }.sign(&mut request);
        }
        let client = client.clone();
        control.on(&node, async move { client.call(request).await }).await.unwrap().response_code()
    };
    world.block_on(async {
        control.lay_file(&server, "acl.yml", ACCOUNTS.as_bytes()).unwrap();
        let started = async move { Namesrv::start(&runtime, config).await.map(drop) };
        control.on(&server, started).await.unwrap().unwrap();
        assert_eq!(call(None, registration(0, BROKER)).await, ResponseCode::SUCCESS);
        let header = GetRouteInfoRequestHeader { topic: "TopicA".to_owned(), ..Default::default() };
        let request = |code| RemotingCommand::request(code, &header);
        for code in [
            RequestCode::PUT_KV_CONFIG,
            RequestCode::DELETE_KV_CONFIG,
            RequestCode::WIPE_WRITE_PERM_OF_BROKER,
            RequestCode::ADD_WRITE_PERM_OF_BROKER,
            RequestCode::DELETE_TOPIC_IN_NAMESRV,
            RequestCode::UPDATE_NAMESRV_CONFIG,
        ] {
            for account in [None, Some("the-shop")] {
                assert_eq!(
                    call(account, request(code)).await,
                    ResponseCode::NO_PERMISSION,
                    "{code}"
                );
            }
        }
        let (route, delete) =
            (RequestCode::GET_ROUTEINFO_BY_TOPIC, RequestCode::DELETE_TOPIC_IN_NAMESRV);
        assert_eq!(call(None, request(route)).await, ResponseCode::SUCCESS);
        assert_eq!(call(Some("the-root"), request(delete)).await, ResponseCode::SUCCESS);
        assert_eq!(call(None, request(route)).await, ResponseCode::TOPIC_NOT_EXIST);

        let demoted = ACCOUNTS.replace("admin: true", "admin: false");
        for (text, expected) in
            [("accounts: [", ResponseCode::SUCCESS), (&demoted, ResponseCode::NO_PERMISSION)]
        {
            control.lay_file(&server, "acl.yml", text.as_bytes()).unwrap();
            control.sleep(Duration::from_secs(2)).await;
            assert_eq!(call(Some("the-root"), request(delete)).await, expected, "{text}");
        }
    });
}

/// Requests `path` from the metrics port, and returns the status code and the body.
async fn http_get(fixture: &Fixture, path: &str) -> (u16, String) {
    let net = fixture.world.runtime(&fixture.client).net;
    let mut stream = net.connect("namesrv:5556", Duration::from_secs(3)).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: namesrv\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

#[test]
fn readiness_waits_for_the_first_registration_or_one_minute() {
    for has_broker in [true, false] {
        let fixture = fixture(1);
        fixture.world.block_on(async {
            let (namesrv, runtime) =
                (fixture.start().await, fixture.world.runtime(&fixture.namesrv));
            namesrv.serve_metrics(&runtime, "0.0.0.0:5556").await.unwrap();
            fixture.world.sleep(Duration::from_secs(55)).await;
            assert_eq!(http_get(&fixture, "/healthz").await.0, 200);
            let waiting = (503, "no broker has registered since startup\n".to_owned());
            assert_eq!(http_get(&fixture, "/readyz").await, waiting);
            match has_broker {
                true => drop(fixture.broker().register(0, BROKER).await),
                false => fixture.world.sleep(Duration::from_secs(5)).await,
            }
            assert_eq!(http_get(&fixture, "/readyz").await.0, 200);
            namesrv.shutdown().await;
            fixture.world.sleep(Duration::from_secs(1)).await;
            assert!(runtime.net.connect("namesrv:5556", Duration::from_secs(3)).await.is_err());
        });
    }
}

#[test]
fn metrics_describe_the_route_table_and_count_lost_brokers() {
    let fixture = fixture(1);
    let expect_samples = async |expected: &[&str]| {
        let (_, page) = http_get(&fixture, "/metrics").await;
        for metric in namesrv::ALL_METRICS {
            assert!(page.contains(&format!("# TYPE {} {}\n", metric.name, metric.kind())));
        }
        for sample in expected {
            assert!(page.contains(&format!("\nhotfire_namesrv_{sample}\n")), "{sample}\n{page}");
        }
    };
    fixture.world.block_on(async {
        let (namesrv, runtime) = (fixture.start().await, fixture.world.runtime(&fixture.namesrv));
        namesrv.serve_metrics(&runtime, "0.0.0.0:5556").await.unwrap();
        let (master, slave) = (fixture.broker(), fixture.client());
        master.register(0, BROKER).await;
        slave.register(1, "10.0.0.3:10911").await;
        expect_samples(&[
            r#"brokers{cluster="DefaultCluster",broker="broker-a"} 2"#,
            r#"has_master{cluster="DefaultCluster",broker="broker-a"} 1"#,
            "connections 2",
            "registrations_total 2",
            "requests_total 2",
            "topics 1",
        ])
        .await;
        fixture.world.kill(&fixture.broker);
        fixture.world.sleep(Duration::from_secs(2)).await;
        expect_samples(&[
            r#"has_master{cluster="DefaultCluster",broker="broker-a"} 0"#,
            r#"missing_slaves{cluster="DefaultCluster",broker="broker-a"} 1"#,
            r#"brokers_lost_total{reason="disconnected"} 1"#,
        ])
        .await;
        // Queries keep the slave's connection open until its registration expires.
        for _ in 0..5 {
            slave.route("TopicA").await;
            fixture.world.sleep(Duration::from_secs(30)).await;
        }
        expect_samples(&[r#"brokers_lost_total{reason="expired"} 1"#, "topics 0"]).await;
        fixture.world.power_fail(&fixture.namesrv);
        fixture.world.restart(&fixture.namesrv);
        let (namesrv, runtime) = (fixture.start().await, fixture.world.runtime(&fixture.namesrv));
        namesrv.serve_metrics(&runtime, "0.0.0.0:5556").await.unwrap();
        expect_samples(&[
            r#"brokers{cluster="DefaultCluster",broker="broker-a"} 0"#,
            r#"has_master{cluster="DefaultCluster",broker="broker-a"} 0"#,
        ])
        .await;
    });
}
