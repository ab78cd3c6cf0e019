//! Replication of the accounts and settings that administrators change at runtime.

use broker::{AuthMode, BrokerConfig, ClusterSecret};
use grpc::proto::Code as GrpcCode;
use hotfire_client::plan::{AccountSettings, Current, Placement, PlanError, Planner};
use hotfire_client::{Admin, Client, ClientConfig, Credentials};
use namesrv::NamesrvConfig;
use protocol::body::{AclConfig, ClusterInfo, TopicRouteData};
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use sim::fault::{lost_files, partition, slow_disk, wiped_disk};

use crate::deployment::{Deployment, run};
use crate::scene::SECOND;
use crate::sdk::{Sdk, message};

const FILE: &str = "accounts.yml";
const ROOT_ONLY: &str = "accounts: [{accessKey: the-root, secretKey: 12345678, admin: true}]";
const SECRET: &str = "a-replicated-secret";

fn request(code: Code, fields: &[(&str, &str)]) -> RemotingCommand {
    let ext_fields = fields.iter().copied().collect();
    RemotingCommand { ext_fields, ..RemotingCommand::request_without_header(code) }
}

fn create_user(name: &str) -> RemotingCommand {
    let body = format!(r#"{{"password":"{SECRET}"}}"#);
    request(Code::AUTH_CREATE_USER, &[("username", name), ("strict", "false")]).with_body(body)
}

fn delete_user(name: &str) -> RemotingCommand {
    request(Code::AUTH_DELETE_USER, &[("username", name)])
}

/// Returns a file with the administrator and the account `the-shop`.
fn with_shop(secret: &str) -> String {
    ROOT_ONLY.replace(']', &format!(", {{accessKey: the-shop, secretKey: {secret}}}]"))
}

fn update(settings: &'static str) -> RemotingCommand {
    request(Code::UPDATE_BROKER_CONFIG, &[]).with_body(settings)
}

/// A pair or a group of three whose brokers have access control.
struct Secured {
    on: Deployment,
    size: usize,
}

impl Secured {
    async fn start(on: Deployment, size: usize) -> Self {
        on.start_namesrv("namesrv", NamesrvConfig::default()).await;
        let secured = Self { on, size };
        for at in 0..size {
            secured.write_file(at, ROOT_ONLY);
            secured.on.start(at, secured.config(at));
        }
        secured.on.sleep(20).await;
        secured
    }

    fn config(&self, at: usize) -> BrokerConfig {
        let config = if self.size == 2 { self.on.replica(at) } else { self.on.member(at, 3) };
        BrokerConfig { acl_file: Some(FILE.to_owned()), ..config }
    }

    fn write_file(&self, at: usize, text: &str) {
        let written = self.on.control.lay_file(&self.on.node(at), FILE, text.as_bytes());
        written.expect("the path is valid");
    }

    fn kill(&self, at: usize) {
        self.on.control.kill(&self.on.node(at));
    }

    async fn restart(&self, at: usize, config: BrokerConfig) {
        self.on.start(at, config);
        self.on.sleep(20).await;
    }

    async fn call(&self, at: usize, mut request: RemotingCommand) -> RemotingCommand {
        let root = Credentials { access_key: "the-root".into(), secret_key: "12345678".into() };
        root.sign(&mut request);
        self.on.request(&self.on.address(at, 10911), request).await
    }

    async fn expect(&self, at: usize, request: RemotingCommand, expected: Status) {
        let response = self.call(at, request).await;
        assert_eq!(response.response_code(), expected, "broker {at}: {:?}", response.remark);
    }

    async fn ok(&self, at: usize, request: RemotingCommand) {
        self.expect(at, request, Status::SUCCESS).await;
    }

    async fn acl(&self, at: usize) -> AclConfig {
        let response = self.call(at, request(Code::GET_BROKER_CLUSTER_ACL_CONFIG, &[])).await;
        AclConfig::decode(&response.body).expect("the body is an ACL")
    }

    /// Returns the access keys in a broker's file, apart from the administrator's.
    async fn users(&self, at: usize) -> Vec<String> {
        let accounts = self.acl(at).await.plain_access_configs.into_iter();
        accounts.map(|it| it.access_key).filter(|name| name != "the-root").collect()
    }

    /// Returns the response code for a query that `the-shop` signs with `secret`.
    async fn try_key(&self, at: usize, secret: &str) -> Status {
        let mut query = request(Code::GET_ALL_TOPIC_CONFIG, &[]);
        Credentials { access_key: "the-shop".into(), secret_key: secret.into() }.sign(&mut query);
        self.on.request(&self.on.address(at, 10911), query).await.response_code()
    }

    /// Wipes a broker's disk, writes its ACL file and starts the broker.
    async fn replace_disk(&self, at: usize, file: &str) {
        self.kill(at);
        wiped_disk::wipe(&self.on.control, &self.on.node(at));
        self.write_file(at, file);
        self.on.start(at, self.config(at));
        self.on.sleep(2).await;
    }

    /// Checks for 30 s that a broker never accepts [`SECRET`], and that it denies the key in the end.
    async fn assert_stays_revoked(&self, at: usize) {
        for _ in 0..600 {
            assert_ne!(self.try_key(at, SECRET).await, Status::SUCCESS);
            self.on.control.sleep(SECOND / 20).await;
        }
        assert_eq!(self.try_key(at, SECRET).await, Status::NO_PERMISSION);
    }

    async fn read_file(&self, at: usize) -> String {
        let node = self.on.node(at);
        let disk = self.on.control.runtime(&node).disk;
        let read = self.on.control.on(&node, async move { disk.read(FILE).await });
        let text = read.await.expect("the node is running").expect("the file exists");
        String::from_utf8_lossy(&text).into_owned()
    }

    async fn setting(&self, at: usize, name: &str) -> String {
        let response = self.call(at, request(Code::GET_BROKER_CONFIG, &[])).await;
        let (text, prefix) = (String::from_utf8_lossy(&response.body), format!("{name}="));
        let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
        value.expect("the setting exists").to_owned()
    }
}

#[test]
fn acknowledged_changes_survive_the_loss_of_the_leader() {
    run(3301, async |on| {
        let group = Secured::start(on, 3).await;
        group.ok(0, create_user("the-former")).await;
        group.ok(0, create_user("the-shop")).await;
        group.ok(0, delete_user("the-former")).await;
        let trusted = [("globalWhiteAddrs", "192.0.2.*")];
        group.ok(0, request(Code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, &trusted)).await;
        group.ok(0, update("transactionCheckMax=7")).await;
        group.kill(0);
        group.on.sleep(20).await;
        group.ok(1, create_user("the-bank")).await;
        group.restart(0, group.config(0)).await;
        for at in 0..3 {
            assert_eq!(group.users(at).await, ["the-shop", "the-bank"]);
            assert_eq!(group.acl(at).await.global_white_addrs, ["192.0.2.*"]);
            assert_eq!(group.setting(at, "transactionCheckMax").await, "7");
        }
        let mut query = request(Code::GET_BROKER_CONFIG, &[]);
        Credentials { access_key: "the-shop".into(), secret_key: SECRET.into() }.sign(&mut query);
        let response = group.on.request(&group.on.address(2, 10911), query).await;
        assert_eq!(response.response_code(), Status::SUCCESS);
    });
}

#[test]
fn a_tool_can_send_a_creation_or_deletion_to_every_replica_in_any_order() {
    for (seed, order) in
        [(3302, &[0, 1, 2][..]), (3303, &[2, 0, 1]), (3304, &[0, 1]), (3305, &[1, 0])]
    {
        run(seed, async |on| {
            let brokers = Secured::start(on, order.len()).await;
            for (change, users, error) in [
                (create_user("the-shop"), &["the-shop"][..], Status::SYSTEM_ERROR),
                (delete_user("the-shop"), &[], Status::USER_NOT_EXIST),
            ] {
                for &at in order {
                    brokers.ok(at, change.clone()).await;
                    assert_eq!(brokers.users(at).await, users);
                    brokers.on.sleep(1).await;
                }
                // A repetition at the broker that started the replicated change is still an error.
                brokers.expect(if order.len() == 2 { 0 } else { order[0] }, change, error).await;
            }
        });
    }
}

#[test]
fn a_follower_forwards_cluster_wide_settings_and_keeps_local_ones() {
    run(3306, async |on| {
        let group = Secured::start(on, 3).await;
        let ratio = group.setting(0, "diskMaxUsedSpaceRatio").await;
        group
            .expect(1, update("diskMaxUsedSpaceRatio=4\ntraceOn=maybe"), Status::SYSTEM_ERROR)
            .await;
        assert_eq!(group.setting(1, "diskMaxUsedSpaceRatio").await, ratio);
        group.ok(1, update("diskMaxUsedSpaceRatio=85\nbrokerPermission=4")).await;
        for (at, ratio) in [(1, "85"), (0, &ratio), (2, &ratio)] {
            assert_eq!(group.setting(at, "brokerPermission").await, "4");
            assert_eq!(group.setting(at, "diskMaxUsedSpaceRatio").await, ratio);
            group.on.sleep(1).await;
        }
    });
}

#[test]
fn a_follower_deletes_an_account_that_only_its_own_file_contains() {
    run(3307, async |on| {
        let group = Secured::start(on, 3).await;
        group.write_file(
            1,
            &ROOT_ONLY.replace(']', ", {accessKey: the-stray, secretKey: 12345678}]"),
        );
        assert_eq!(group.users(1).await, ["the-stray"]);
        group.ok(1, delete_user("the-stray")).await;
        assert!(group.users(1).await.is_empty());
    });
}

#[test]
fn repeated_deletion_removes_an_account_that_returned_to_a_followers_file() {
    run(3317, async |on| {
        let group = Secured::start(on, 3).await;
        group.ok(0, create_user("the-shop")).await;
        group.ok(0, delete_user("the-shop")).await;
        group.on.sleep(2).await;
        group.write_file(1, &with_shop(SECRET));
        group.on.sleep(2).await;
        assert_eq!(group.users(1).await, ["the-shop"]);
        group.ok(1, delete_user("the-shop")).await;
        group.assert_stays_revoked(1).await;
    });
}

#[test]
fn a_restart_does_not_undo_a_manual_edit() {
    run(3308, async |on| {
        let pair = Secured::start(on, 2).await;
        pair.ok(0, create_user("the-shop")).await;
        pair.ok(
            0,
            request(Code::AUTH_UPDATE_USER, &[("username", "the-shop")])
                .with_body(r#"{"userType":"Super"}"#),
        )
        .await;
        pair.on.sleep(1).await;
        for at in 0..2 {
            assert_eq!(pair.users(at).await, ["the-shop"]);
            pair.kill(at);
            pair.write_file(at, ROOT_ONLY);
        }
        pair.on.start(0, pair.config(0));
        pair.restart(1, pair.config(1)).await;
        pair.ok(0, create_user("the-bank")).await;
        pair.on.sleep(1).await;
        for at in 0..2 {
            assert_eq!(pair.users(at).await, ["the-bank"]);
        }
    });
}

#[test]
fn a_slave_with_a_new_disk_catches_up_and_can_be_promoted() {
    run(3309, async |on| {
        let pair = Secured::start(on, 2).await;
        pair.ok(0, create_user("the-shop")).await;
        pair.kill(1);
        pair.on.sleep(30).await;
        pair.expect(0, update("transactionCheckMax=7"), Status::SLAVE_NOT_AVAILABLE).await;
        wiped_disk::wipe(&pair.on.control, &pair.on.node(1));
        pair.write_file(1, ROOT_ONLY);
        pair.restart(1, pair.config(1)).await;
        pair.kill(0);
        pair.ok(1, request(Code::PROMOTE_BROKER, &[])).await;
        pair.on.sleep(5).await;
        assert_eq!(pair.users(1).await, ["the-shop"]);
        assert_eq!(pair.setting(1, "transactionCheckMax").await, "7");
    });
}

#[test]
fn a_replica_that_cannot_apply_a_change_continues_and_applies_it_later() {
    run(3310, async |on| {
        let group = Secured::start(on, 3).await;
        let properties = vec![("configBlackList".to_owned(), "transactionCheckMax".to_owned())];
        group.kill(1);
        group.restart(1, BrokerConfig { acl_file: None, properties, ..group.config(1) }).await;
        group.write_file(2, "accounts: [");
        group.ok(0, create_user("the-shop")).await;
        group.ok(0, update("transactionCheckMax=7\nbrokerPermission=4")).await;
        group.on.sleep(1).await;
        assert_ne!(group.setting(1, "transactionCheckMax").await, "7");
        for at in [1, 2] {
            assert_eq!(group.setting(at, "brokerPermission").await, "4");
        }
        group.write_file(2, ROOT_ONLY);
        group.kill(1);
        group.restart(1, group.config(1)).await;
        for at in [1, 2] {
            assert_eq!(group.users(at).await, ["the-shop"]);
            assert_eq!(group.setting(at, "transactionCheckMax").await, "7");
        }
    });
}

#[test]
fn no_log_offset_reveals_a_secret_key() {
    run(3311, async |on| {
        let pair = Secured::start(on, 2).await;
        pair.ok(0, create_user("the-shop")).await;
        let status = pair.call(0, request(Code::GET_BROKER_HA_STATUS, &[])).await;
        let end =
            protocol::replication::Status::read(&status.body).expect("the body is a status").end;
        assert!(end > SECRET.len() as u64);
        // A trusted address skips the check that a queue refers to the record.
        let trusted = pair.on.control.node("client").ip().to_string();
        let fields = [("globalWhiteAddrs", trusted.as_str())];
        pair.ok(0, request(Code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, &fields)).await;
        for offset in 0..end {
            let view = request(Code::VIEW_MESSAGE_BY_ID, &[("offset", &offset.to_string())]);
            let response = pair.on.request(&pair.on.address(0, 10911), view).await;
            assert_eq!((response.response_code(), response.body.len()), (Status::SYSTEM_ERROR, 0));
        }
    });
}

#[test]
fn a_replaced_disk_does_not_undo_a_manual_edit() {
    for (seed, size, edited) in [
        (3312, 3, ROOT_ONLY.to_owned()),
        (3313, 3, with_shop("a-rotated-secret")),
        (3314, 2, with_shop(&format!("{SECRET}, disabled: true"))),
    ] {
        run(seed, async |on| {
            let brokers = Secured::start(on, size).await;
            brokers.ok(0, create_user("the-shop")).await;
            brokers.on.sleep(1).await;
            assert_eq!(brokers.try_key(1, SECRET).await, Status::SUCCESS);
            (0..size).for_each(|at| brokers.write_file(at, &edited));
            brokers.on.sleep(3).await;
            brokers.replace_disk(1, &edited).await;
            brokers.assert_stays_revoked(1).await;
            // Any write during the replay would have reformatted the file.
            assert_eq!(brokers.read_file(1).await, edited);
        });
    }
}

#[test]
fn an_edit_while_the_group_is_stopped_survives_a_replaced_disk() {
    run(3315, async |on| {
        let group = Secured::start(on, 3).await;
        group.ok(0, create_user("the-shop")).await;
        group.on.sleep(15).await;
        for at in 0..3 {
            group.kill(at);
            group.write_file(at, ROOT_ONLY);
        }
        group.replace_disk(2, ROOT_ONLY).await;
        (0..2).for_each(|at| group.on.start(at, group.config(at)));
        group.assert_stays_revoked(2).await;
        for at in 0..3 {
            assert_eq!(group.read_file(at).await, ROOT_ONLY);
        }
    });
}

#[test]
fn a_restarted_follower_has_no_write_name_until_its_accounts_are_current() {
    run(3340, async |on| {
        let group = Secured::start(on, 3).await;
        let on = &group.on;
        let start = |at| {
            let mut config = BrokerConfig { register_interval_ms: 60_000, ..group.config(at) };
            config.peers.as_mut().expect("the broker is a member").write_names = true;
            on.start(at, config);
        };
        let name = format!("{}#2", group.config(0).name);
        let target = async || {
            let query = request(Code::GET_ROUTEINFO_BY_TOPIC, &[("topic", name.as_str())]);
            let response = on.request("namesrv:9876", query).await;
            let route = TopicRouteData::decode(&response.body).expect("the body is a route");
            route.broker_datas[0].broker_addrs[&0].clone()
        };
        (0..3).for_each(start);
        on.sleep(40).await;
        let restarted = on.address(2, 10911);
        assert_eq!(target().await, restarted);
        (0..2).for_each(|at| partition::both_ways(&on.control, &on.node(at), &on.node(2)));
        start(2);
        // The leader does not report the follower as unreachable yet.
        on.sleep(2).await;
        assert!(on.registered("namesrv").await.contains(&restarted));
        assert_ne!(target().await, restarted);
        partition::heal_all(&on.control);
        on.sleep(20).await;
        assert_eq!(target().await, restarted);
    });
}

#[test]
fn a_new_member_never_accepts_a_revoked_key_from_its_outdated_file() {
    run(3316, async |on| {
        let group = Secured::start(on, 3).await;
        for (file, status) in
            [(&*with_shop(SECRET), Status::SUCCESS), (ROOT_ONLY, Status::NO_PERMISSION)]
        {
            group.write_file(0, file);
            group.on.sleep(15).await;
            assert_eq!(group.try_key(1, SECRET).await, status);
        }
        (0..2).for_each(|at| group.kill(at));
        group.replace_disk(2, &with_shop(SECRET)).await;
        assert_eq!(group.try_key(2, SECRET).await, Status::SERVICE_NOT_AVAILABLE);
        group.ok(2, request(Code::GET_BROKER_HA_STATUS, &[])).await;
        (0..2).for_each(|at| group.on.start(at, group.config(at)));
        group.assert_stays_revoked(2).await;
        assert!(!group.read_file(2).await.contains("the-shop"));
        assert_eq!(group.on.readiness(2).await, Ok(()));
    });
}

#[test]
fn a_replica_that_cannot_write_its_file_enforces_a_revocation() {
    run(3317, async |on| {
        let group = Secured::start(on, 3).await;
        group.ok(0, create_user("the-shop")).await;
        group.on.sleep(1).await;
        group.write_file(2, "accounts: [");
        group.on.sleep(3).await;
        assert_eq!(group.try_key(2, SECRET).await, Status::SUCCESS);
        group.ok(0, delete_user("the-shop")).await;
        group.on.sleep(1).await;
        assert_eq!(group.try_key(2, SECRET).await, Status::NO_PERMISSION);
    });
}

#[test]
fn a_leader_replicates_an_edited_white_list_but_not_an_emptied_file() {
    run(3318, async |on| {
        let group = Secured::start(on, 3).await;
        group.write_file(
            0,
            &format!("{ROOT_ONLY}\nglobalWhiteRemoteAddresses: ['192.0.2.{{1,2}}']"),
        );
        group.on.sleep(3).await;
        group.write_file(0, "");
        group.on.sleep(3).await;
        assert_eq!(group.acl(1).await.global_white_addrs, ["192.0.2.{1,2}"]);
    });
}

#[test]
fn a_new_leader_reports_its_settings_only_after_it_has_applied_them() {
    run(3322, async |on| {
        let pair = Secured::start(on, 2).await;
        pair.ok(0, update("transactionCheckMax=7")).await;
        pair.kill(0);
        // The change is now only in the log, as on a follower that had not applied it.
        let (control, node) = (&pair.on.control, pair.on.node(0));
        lost_files::remove(control, &node, |path| {
            path.contains("changedSettings") || path.contains("appliedChanges")
        });
        slow_disk::files(control, &node, "appliedChanges", SECOND / 6);
        pair.on.start(0, pair.config(0));
        control.sleep(SECOND / 6).await;
        assert_eq!(pair.setting(0, "transactionCheckMax").await, "7");
    });
}

#[test]
fn a_member_restores_its_lost_settings_from_the_state() {
    run(3319, async |on| {
        let group = Secured::start(on, 3).await;
        group.ok(0, update("transactionCheckMax=7")).await;
        group.on.sleep(1).await;
        group.kill(1);
        let path = "store/config/changedSettings.json";
        group
            .on
            .control
            .lay_file(&group.on.node(1), path, br#"{"table":{}}"#)
            .expect("the path is valid");
        group.restart(1, group.config(1)).await;
        assert_eq!(group.setting(1, "transactionCheckMax").await, "7");
    });
}

#[test]
fn a_startup_restores_both_copies_of_the_saved_settings() {
    run(3323, async |on| {
        let pair = Secured::start(on, 2).await;
        pair.ok(0, update("transactionCheckMax=7")).await;
        for suffix in [".bak", "", ".bak"] {
            pair.on.sleep(1).await;
            pair.kill(0);
            let path = format!("store/config/changedSettings.json{suffix}");
            pair.on.control.lay_file(&pair.on.node(0), &path, &[0; 9]).expect("the path is valid");
            pair.restart(0, pair.config(0)).await;
            assert_eq!(pair.setting(0, "transactionCheckMax").await, "7");
        }
    });
}

#[test]
fn a_second_process_on_the_same_store_does_not_write_the_saved_settings() {
    run(3324, async |on| {
        let pair = Secured::start(on, 2).await;
        pair.ok(0, update("transactionCheckMax=7")).await;
        let node = pair.on.node(0);
        let runtime = pair.on.control.runtime(&node);
        let config = pair.config(0);
        let second_process = async move {
            // The first process is between the two writes of an update.
            let backup = "store/config/changedSettings.json.bak";
            runtime.disk.replace(backup, b"outdated").await.expect("the disk has space");
            let error = broker::Broker::start(&runtime, config).await.err();
            assert!(error.is_some(), "the store is locked");
            runtime.disk.read(backup).await.expect("the file exists")
        };
        let backup = pair.on.control.on(&node, second_process).await.expect("the node is running");
        assert_eq!(&backup[..], b"outdated");
    });
}

#[test]
fn a_slave_that_starts_first_finds_its_master_before_the_regular_registration() {
    run(3320, async |on| {
        on.start_namesrv("namesrv", NamesrvConfig::default()).await;
        let pair = Secured { on, size: 2 };
        for at in [1, 0] {
            pair.write_file(at, ROOT_ONLY);
            pair.restart(at, BrokerConfig { register_interval_ms: 60_000, ..pair.config(at) })
                .await;
        }
        assert_eq!(pair.on.readiness(1).await, Ok(()));
    });
}

#[test]
fn a_lagging_replica_that_shares_the_leaders_file_does_not_revive_a_key() {
    run(3321, async |on| {
        let group = Secured::start(on, 3).await;
        group.ok(1, create_user("the-shop")).await;
        let outdated = group.read_file(1).await;
        group.ok(0, delete_user("the-shop")).await;
        group.write_file(0, &outdated);
        group.on.sleep(3).await;
        assert!(outdated.contains(SECRET));
        for at in 0..3 {
            assert_eq!(group.try_key(at, SECRET).await, Status::NO_PERMISSION);
        }
    });
}

#[test]
fn the_monitoring_account_needs_a_cluster_secret_and_only_reads_statistics() {
    run(3340, async |on| {
        let group = Secured { on, size: 2 };
        let secret = |text| ClusterSecret::new(text, AuthMode::Permissive).expect("a long secret");
        let with = |secret| BrokerConfig { cluster_secret: Some(secret), ..group.config(0) };
        let rotating = secret("the-current-secret").also_accepting("the-following-secret");
        group.write_file(0, ROOT_ONLY);
        group.restart(0, with(rotating.expect("a long secret"))).await;
        for (text, code, expected) in [
            ("the-current-secret", Code::GET_ALL_TOPIC_CONFIG, Status::SUCCESS),
            ("the-following-secret", Code::AUTH_LIST_USER, Status::SUCCESS),
            ("an-unrelated-secret", Code::GET_ALL_TOPIC_CONFIG, Status::NO_PERMISSION),
            ("the-current-secret", Code::GET_BROKER_CLUSTER_ACL_CONFIG, Status::NO_PERMISSION),
            ("the-current-secret", Code::UPDATE_BROKER_CONFIG, Status::NO_PERMISSION),
            ("the-current-secret", Code::QUERY_MESSAGE, Status::NO_PERMISSION),
        ] {
            let mut query = request(code, &[("topic", "Orders")]);
            with(secret(text)).monitor_credentials().expect("it has a secret").sign(&mut query);
            let response = group.on.request(&group.on.address(0, 10911), query).await;
            assert_eq!(response.response_code(), expected, "{text} {code}");
            assert!(!String::from_utf8_lossy(&response.body).contains("12345678"));
        }
    });
}

#[test]
fn a_change_of_the_callers_own_key_succeeds_on_every_replica() {
    for size in [2, 3] {
        run(3341, async |on| {
            let brokers = Secured::start(on, size).await;
            let node = brokers.on.control.node("client");
            let runtime = brokers.on.control.runtime(&node);
            let root =
                |key: &str| Credentials { access_key: "the-root".into(), secret_key: key.into() };
            let config = ClientConfig {
                credentials: Some(root("12345678")),
                ..ClientConfig::from("namesrv:9876")
            };
            let rotating = brokers.on.control.on(&node, async move {
                let admin = Client::start(&runtime, config).admin();
                let survey = admin.survey().await.expect("the name server responds");
                let mut current = Current::default();
                current.read_accounts(&admin, &survey).await;
                let mut settings = AccountSettings::default();
                settings.change.secret = Some(SECRET.to_owned());
                let mut planner = Planner::rewriting(&current);
                planner.put_account("the-root", &settings, Placement::Existing).expect("it exists");
                let plan = planner.finish(&admin).await;
                let authorized = plan.authorize(&admin).await.expect("the change is permitted");
                authorized.execute(false, |_| {}).await.results
            });
            let results = rotating.await.expect("the client is running");
            assert!(results.len() == size && results.iter().all(Result::is_ok), "{results:?}");
            brokers.on.sleep(1).await;
            for at in 0..size {
                let mut query = request(Code::GET_ALL_TOPIC_CONFIG, &[]);
                root(SECRET).sign(&mut query);
                let response = brokers.on.request(&brokers.on.address(at, 10911), query).await;
                assert_eq!(response.response_code(), Status::SUCCESS);
            }
        });
    }
}

/// Runs `work` on a new node with the administrator's account.
async fn as_root<T, F>(on: &Deployment, work: impl FnOnce(Admin) -> F + Send + 'static) -> T
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let node = on.control.node("operator");
    let runtime = on.control.runtime(&node);
    let root = Credentials { access_key: "the-root".into(), secret_key: "12345678".into() };
    let config = ClientConfig { credentials: Some(root), ..ClientConfig::from("namesrv:9876") };
    let working = async move { work(Client::start(&runtime, config).admin()).await };
    on.control.on(&node, working).await.expect("the client is running")
}

#[test]
fn a_change_of_an_account_misses_a_stopped_slave_but_no_stopped_follower() {
    for (size, expected_missed) in [(2, 1), (3, 0)] {
        run(3343, async |on| {
            let brokers = Secured::start(on, size).await;
            brokers.ok(0, create_user("the-shop")).await;
            brokers.on.sleep(5).await;
            brokers.kill(size - 1);
            brokers.on.sleep(20).await;
            let deleting = as_root(&brokers.on, async |admin| {
                let mut survey = admin.survey().await.expect("the name server responds");
                survey.remove_stopped_followers();
                let mut current = Current::default();
                current.read_accounts(&admin, &survey).await;
                let mut planner = Planner::rewriting(&current);
                planner.delete_account("the-shop");
                let plan = planner.finish(&admin).await;
                let authorized = plan.authorize(&admin).await.expect("the change is permitted");
                (current.missed.len(), authorized.execute(false, |_| {}).await)
            });
            let (missed, report) = deleting.await;
            assert_eq!((missed, report.results.len()), (expected_missed, size - 1));
            if size == 3 {
                assert!(report.is_complete(), "{report:?}");
                brokers.restart(2, brokers.config(2)).await;
                brokers.assert_stays_revoked(2).await;
            }
        });
    }
}

#[test]
fn a_name_server_denies_the_deletion_of_a_topic_before_any_broker_deletes_it() {
    run(3344, async |on| {
        // The name server has no accounts, because its file does not exist.
        let config = NamesrvConfig { acl_file: Some("acl.yml".into()), ..NamesrvConfig::default() };
        on.start_namesrv("namesrv", config).await;
        let brokers = Secured { on, size: 2 };
        brokers.write_file(0, ROOT_ONLY);
        brokers.on.start(0, brokers.config(0));
        brokers.on.sleep(20).await;
        let authorizing = as_root(&brokers.on, async |admin| {
            let masters = admin.masters().await.expect("the name server responds");
            let mut current = Current::default();
            current.read_brokers(&admin, &masters, &[]).await;
            current.routed_topics.insert("Orders".to_owned());
            let mut planner = Planner::new(&current);
            planner.delete_topic("Orders");
            planner.finish(&admin).await.authorize(&admin).await.err()
        });
        let Some(PlanError::Denied { broker, .. }) = authorizing.await else {
            panic!("the deletion was permitted")
        };
        assert!(broker.starts_with("the name server"), "{broker}");
    });
}

#[test]
fn a_new_member_denies_no_key_until_it_has_the_accounts() {
    run(3342, async |on| {
        let group = Secured::start(on, 3).await;
        group.ok(0, create_user("the-shop")).await;
        group.on.sleep(5).await;
        (0..3).for_each(|at| group.kill(at));
        group.replace_disk(2, ROOT_ONLY).await;
        group.kill(2);
        let endpoint = group.on.address(2, 8081);
        group
            .restart(2, BrokerConfig { grpc_listen: Some(endpoint.clone()), ..group.config(2) })
            .await;
        let try_both = async |key: &str| {
            let shop = Credentials { access_key: "the-shop".into(), secret_key: key.into() };
            let mut query = request(Code::GET_BROKER_RUNTIME_INFO, &[]);
            shop.sign(&mut query);
            let response = group.on.request(&group.on.address(2, 10911), query).await;
            let sdk = Sdk::connect(&group.on.control, &endpoint, Some(shop)).await;
            (response.response_code(), sdk.try_send(message("body", |_| {})).await)
        };
        assert_eq!(
            try_both(SECRET).await,
            (Status::SERVICE_NOT_AVAILABLE, GrpcCode::PROXY_TIMEOUT)
        );
        (0..2).for_each(|at| group.on.start(at, group.config(at)));
        group.on.sleep(30).await;
        assert_eq!(try_both(SECRET).await.0, Status::SUCCESS);
        assert_eq!(try_both("wrong-key").await, (Status::NO_PERMISSION, GrpcCode::UNAUTHORIZED));
    });
}

#[test]
fn an_edit_just_before_the_loss_of_the_leadership_reaches_the_group() {
    for is_killed in [true, false] {
        run(3345, async |on| {
            let group = Secured::start(on, 3).await;
            let on = &group.on;
            // Without a preferred leader, the former leader remains a follower.
            let config = |at| {
                let mut config = group.config(at);
                config.peers.as_mut().expect("the broker is a member").preferred = None;
                config
            };
            (0..3).for_each(|at| on.start(at, config(at)));
            on.sleep(30).await;
            let cluster = request(Code::GET_BROKER_CLUSTER_INFO, &[]);
            let cluster = on.request("namesrv:9876", cluster).await.body;
            let brokers = ClusterInfo::decode(&cluster).expect("a cluster").broker_addr_table;
            let address = &brokers[&config(0).name].broker_addrs[&0];
            let leader = (0..3).find(|at| on.address(*at, 10911) == *address).expect("a leader");
            for at in (0..3).filter(|at| *at != leader) {
                partition::both_ways(&on.control, &on.node(at), &on.node(leader));
            }
            if is_killed {
                group.kill(leader);
            }
            group.write_file(leader, &with_shop(SECRET));
            on.sleep(20).await;
            partition::heal_all(&on.control);
            if is_killed {
                on.start(leader, config(leader));
            }
            on.sleep(40).await;
            for at in 0..3 {
                assert_eq!(group.users(at).await, ["the-shop"], "{at} {is_killed}");
            }
        });
    }
}

#[test]
fn an_edit_of_a_follower_that_has_not_led_stays_local() {
    run(3346, async |on| {
        let group = Secured::start(on, 3).await;
        group.write_file(1, &with_shop(SECRET));
        group.on.sleep(40).await;
        assert_eq!(group.users(1).await, ["the-shop"]);
        assert!(group.users(0).await.is_empty());
    });
}

#[test]
fn a_command_that_reached_only_the_slave_reaches_the_returning_master() {
    for restarts in [false, true] {
        run(3347, async |on| {
            let pair = Secured::start(on, 2).await;
            pair.ok(0, create_user("the-former")).await;
            pair.on.sleep(15).await;
            pair.kill(0);
            if restarts {
                pair.restart(1, pair.config(1)).await;
            }
            pair.ok(1, create_user("the-shop")).await;
            pair.ok(1, delete_user("the-former")).await;
            if restarts {
                pair.restart(1, pair.config(1)).await;
            }
            pair.restart(0, pair.config(0)).await;
            pair.on.sleep(20).await;
            for at in 0..2 {
                assert_eq!(pair.users(at).await, ["the-shop"], "{at} {restarts}");
            }
        });
    }
}

#[test]
fn a_change_on_the_master_supersedes_an_earlier_command_on_the_slave() {
    run(3348, async |on| {
        let pair = Secured::start(on, 2).await;
        partition::both_ways(&pair.on.control, &pair.on.node(0), &pair.on.node(1));
        pair.ok(1, create_user("the-shop")).await;
        pair.on.sleep(40).await;
        pair.call(0, create_user("the-shop")).await;
        pair.call(0, delete_user("the-shop")).await;
        partition::heal_all(&pair.on.control);
        pair.assert_stays_revoked(0).await;
        assert!(pair.users(1).await.is_empty());
    });
}

#[test]
fn a_master_ignores_the_changes_of_a_slave_that_lacks_its_administrators_key() {
    run(3349, async |on| {
        let pair = Secured::start(on, 2).await;
        pair.kill(0);
        pair.write_file(0, &ROOT_ONLY.replace("12345678", "another-secret"));
        // Without its history, the master does not replicate its own key.
        lost_files::remove(&pair.on.control, &pair.on.node(0), |it| it.contains("accountHistory"));
        pair.ok(1, create_user("the-shop")).await;
        pair.restart(0, pair.config(0)).await;
        pair.assert_stays_revoked(0).await;
        assert_eq!(pair.users(1).await, ["the-shop"]);
    });
}

#[test]
fn a_master_ignores_the_file_of_a_former_master_that_lacks_its_administrators_key() {
    run(3351, async |on| {
        let pair = Secured::start(on, 2).await;
        pair.kill(0);
        pair.ok(1, request(Code::PROMOTE_BROKER, &[])).await;
        pair.on.sleep(10).await;
        pair.kill(1);
        pair.write_file(1, &ROOT_ONLY.replace("12345678", "another-secret"));
        lost_files::remove(&pair.on.control, &pair.on.node(1), |it| it.contains("accountHistory"));
        pair.restart(1, pair.config(1)).await;
        pair.write_file(0, &with_shop(SECRET));
        pair.restart(0, pair.config(0)).await;
        pair.assert_stays_revoked(1).await;
        assert_eq!(pair.users(0).await, ["the-shop"]);
    });
}

#[test]
fn a_revoked_administrator_creates_no_account_through_a_slave() {
    run(3350, async |on| {
        let pair = Secured::start(on, 2).await;
        let second = ", {accessKey: the-second, secretKey: 87654321, admin: true}]";
        let with_second = |text: &str| text.replace(']', second);
        pair.write_file(0, &with_second(ROOT_ONLY));
        pair.on.sleep(20).await;
        partition::both_ways(&pair.on.control, &pair.on.node(0), &pair.on.node(1));
        pair.write_file(0, &with_second(&ROOT_ONLY.replace("12345678", "another-secret")));
        pair.on.sleep(10).await;
        pair.ok(1, create_user("the-shop")).await;
        partition::heal_all(&pair.on.control);
        pair.assert_stays_revoked(0).await;
    });
}
