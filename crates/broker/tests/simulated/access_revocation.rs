//! Revocation ends everything that outlives its authorization, and policies protect administrators.

use std::time::Duration;

use grpc::proto::{Code as GrpcCode, Command, MessageType, Publishing, Settings};
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use serde_json::{Value, json};

use crate::access_scene::{
    ACCOUNTS, FILE, PRIVATE, assert_denied, config_with_acl, connect, credentials, heartbeat,
    request, succeed,
};
use crate::deployment::{self, Deployment};
use crate::grpc::{ADDRESS, push_request, with_grpc};
use crate::scene::{SECOND, Scene, TOPIC, pull_header, run_with_file, send_header, send_request};
use crate::sdk::{Sdk, attempts, message, receive_request};
use crate::transactions::half_header;

fn update_user(name: &str, user: &Value) -> RemotingCommand {
    request(Code::AUTH_UPDATE_USER, &json!({ "username": name })).with_body(user.to_string())
}

pub(crate) fn put_rule(name: &str, rule: &Value) -> RemotingCommand {
    let body = json!({ "subject": format!("User:{name}"), "policies": [{ "entries": [rule] }] });
    request(Code::AUTH_CREATE_ACL, &json!({})).with_body(body.to_string())
}

/// Runs `scenario` once for each way in which `the-shop` can lose its access to [`TOPIC`]. The
/// scenario receives the administrator's client, and the request that revokes the access.
fn run_with_revocations(scenario: impl AsyncFn(Scene, RemotingCommand)) {
    let denial = json!({ "resource": "Topic:TopicTest", "actions": ["All"], "decision": "Deny" });
    let revocations = [
        update_user("the-shop", &json!({ "password": "a-new-secret" })),
        update_user("the-shop", &json!({ "userStatus": "disable" })),
        request(Code::AUTH_DELETE_USER, &json!({ "username": "the-shop" })),
        put_rule("the-shop", &denial),
    ];
    for (seed, revocation) in (790..).zip(revocations) {
        run_with_file(seed, with_grpc(config_with_acl()), Some((FILE, ACCOUNTS)), async |scene| {
            let (root, _) = connect(&scene, "the-root");
            succeed(&root, request(Code::AUTO_CREATE_TOPIC, &json!({ "topic": TOPIC }))).await;
            scenario(root, revocation).await;
        });
    }
}

async fn sdk(scene: &Scene, account: &str) -> Sdk {
    Sdk::connect(&scene.control, ADDRESS, Some(credentials(account))).await
}

#[test]
fn waiting_requests_end_without_a_message() {
    run_with_revocations(async |root, revocation| {
        let ((shop, _), grpc) = (connect(&root, "the-shop"), sdk(&root, "the-shop").await);
        let pull = protocol::header::PullMessageRequestHeader { sys_flag: 6, ..pull_header(0) };
        let poll = json!({
            "topic": TOPIC, "consumerGroup": "CG", "queueId": -1, "maxMsgNums": 9, "initMode": 0,
            "invisibleTime": 60_000, "pollTime": 15_000, "bornTime": 0,
        });
        let revoked_at = async {
            root.control.sleep(2 * SECOND).await;
            let at = root.control.elapsed();
            succeed(&root, revocation).await;
            at
        };
        let waiting = async {
            let (_, _, _, (code, _)) = tokio::join!(
                assert_denied(&shop, RemotingCommand::request(Code::PULL_MESSAGE, &pull)),
                assert_denied(&shop, request(Code::POP_MESSAGE, &poll)),
                assert_denied(&shop, request(Code::NOTIFICATION, &poll)),
                grpc.try_receive(receive_request(TOPIC, 15)),
            );
            assert!([GrpcCode::FORBIDDEN, GrpcCode::UNAUTHORIZED].contains(&code), "{code:?}");
            root.control.elapsed()
        };
        let (revoked_at, ended_at): (Duration, _) = tokio::join!(revoked_at, waiting);
        assert!(ended_at < revoked_at + SECOND, "{ended_at:?}");
        let other = sdk(&root, "the-root").await;
        other.send(message("a", |_| ())).await;
        assert_eq!(attempts(&other.receive(1).await), [("a", 1)], "no waiting pop leased it");
    });
}

#[test]
fn transaction_checks_stop() {
    run_with_revocations(async |root, revocation| {
        let (shop, inbox) = connect(&root, "the-shop");
        succeed(&shop, heartbeat("shop-1", None)).await;
        let (grpc, publishing) = (sdk(&root, "the-shop").await, Some(Publishing::default()));
        let stream = grpc.telemetry(Settings { publishing, ..Default::default() }).await;
        let (_commands, mut responses, _) = stream;
        grpc.send(message("a", |it| it.set_message_type(MessageType::Transaction))).await;
        let keeps_login = revocation.request_code() == Code::AUTH_CREATE_ACL;
        succeed(&root, revocation).await;
        succeed(&root, send_request(&half_header("\u{2}UNIQ_KEY\u{1}H"), PRIVATE)).await;
        let clock = root.control.runtime(&root.client).clock;
        let next = async move { clock.timeout(10 * SECOND, responses.next::<Command>()).await };
        let status = grpc.run(|_| next).await.ok().map(|it| it.unwrap().unwrap().status);
        let code = status.map(|it| it.expect("the command is not a check").code());
        assert_eq!(code, (!keeps_login).then_some(GrpcCode::UNAUTHORIZED));
        root.control.sleep(10 * SECOND).await;
        assert_eq!(inbox.private_count(), 0);
    });
}

#[test]
fn replies_stop_and_a_revoked_consumer_leaves_its_group() {
    run_with_revocations(async |root, revocation| {
        let (shop, inbox) = connect(&root, "the-shop");
        succeed(&shop, heartbeat("shop-1", Some(("CG", TOPIC)))).await;
        let responder = json!({ "accessKey": "the-guest", "topicPerms": "TopicTest=PUB|SUB" });
        succeed(&root, request(Code::UPDATE_AND_CREATE_ACL_CONFIG, &responder)).await;
        let (guest, header) =
            (connect(&root, "the-guest").0, send_header("REPLY_TO_CLIENT\u{1}shop-1"));
        let reply = RemotingCommand::request(Code::SEND_REPLY_MESSAGE, &header).with_body(PRIVATE);
        succeed(&guest, reply.clone()).await;
        let keeps_login = revocation.request_code() == Code::AUTH_CREATE_ACL;
        succeed(&root, revocation).await;
        guest.ask(reply).await;
        assert_eq!(inbox.private_count(), 1);
        root.control.sleep(3 * SECOND).await;
        let list = request(Code::GET_CONSUMER_CONNECTION_LIST, &json!({ "consumerGroup": "CG" }));
        assert_eq!(root.ask(list).await.response_code() == Status::SUCCESS, keeps_login);
    });
}

#[test]
fn leases_are_no_longer_renewed() {
    run_with_revocations(async |root, revocation| {
        let (push, other) = (sdk(&root, "the-shop").await, sdk(&root, "the-root").await);
        push.send(message("a", |_| ())).await;
        assert_eq!(push.try_receive(push_request(1)).await.0, GrpcCode::OK);
        assert_eq!(other.receive(45).await, [], "the lease is renewed");
        succeed(&root, revocation).await;
        assert_eq!(attempts(&other.receive(31).await), [("a", 2)]);
    });
}

#[test]
fn invalid_changes_and_changes_of_administrators_are_refused() {
    run_with_file(799, config_with_acl(), Some((FILE, ACCOUNTS)), async |scene| {
        let [root, guest] = ["the-root", "the-guest"].map(|name| connect(&scene, name).0);
        let rule = json!({ "resource": "Cluster:*", "actions": ["All"], "decision": "Allow" });
        succeed(&root, put_rule("the-guest", &rule)).await;
        succeed(&guest, put_rule("the-shop", &rule)).await;
        let list = async || {
            let lists =
                [Code::AUTH_LIST_USER, Code::AUTH_LIST_ACL].map(|it| request(it, &json!({})));
            [
                succeed(&root, lists[0].clone()).await.body,
                succeed(&root, lists[1].clone()).await.body,
            ]
        };
        let before = list().await;
        for change in [
            update_user("the-guest", &json!({ "userType": "Super" })),
            update_user("the-root", &json!({ "password": "a-new-secret" })),
            request(Code::AUTH_DELETE_USER, &json!({ "username": "the-root" })),
            put_rule("the-root", &rule),
        ] {
            assert_denied(&guest, change).await;
        }
        let with = |name: &str, value: Value| {
            let mut rule = rule.clone();
            rule[name] = value;
            put_rule("no-rights", &rule)
        };
        for (change, cause) in [
            (with("sourceIp", json!(["10.0.0.1"])), "unknown field \"sourceIp\""),
            (with("sourceIps", json!(["10.0.0.256"])), "10.0.0.256"),
            (with("actions", json!(["Pub", "Own"])), "\"Own\""),
            (with("decision", json!(null)), "not a decision"),
            (update_user("no-rights", &json!({ "userStatus": "disabled" })), "userStatus"),
            (update_user("no-rights", &json!({ "username": "the-shop" })), "the header names"),
        ] {
            let remark = root.ask(change).await.remark.unwrap_or_default();
            assert!(remark.contains(cause), "{remark}");
        }
        assert_eq!(list().await, before);
        scene.restart().await;
        scene.control.sleep(5 * SECOND).await;
        assert_eq!(list().await, before);
    });
}

#[test]
fn shortening_a_retention_needs_the_permission_to_delete() {
    run_with_file(799, config_with_acl(), Some((FILE, ACCOUNTS)), async |scene| {
        let ((root, _), (shop, _)) = (connect(&scene, "the-root"), connect(&scene, "the-shop"));
        let allow = |action| {
            let rule =
                json!({ "resource": "Topic:Ledger", "actions": [action], "decision": "Allow" });
            put_rule("the-shop", &rule)
        };
        let put = |attributes| {
            let fields = json!({
                "topic": "Ledger", "defaultTopic": "TBW102", "readQueueNums": 1, "writeQueueNums": 1,
                "perm": 6, "topicFilterType": "SINGLE_TAG", "attributes": attributes,
            });
            request(Code::UPDATE_AND_CREATE_TOPIC, &fields)
        };
        succeed(&root, allow("Create")).await;
        for attributes in ["+reserve.time=1", "+reserve.time=1", "+reserve.time=2", ""] {
            succeed(&shop, put(attributes)).await;
        }
        assert_denied(&shop, put("+reserve.time=1s")).await;
        succeed(&root, allow("All")).await;
        succeed(&shop, put("+reserve.time=1s")).await;
    });
}

const FIRST_SECRET: &str = "a-generated-secret";

/// A group of three that has started with the account file of `cluster init --join`.
struct Generated {
    on: Deployment,
    file: String,
}

impl Generated {
    async fn start(on: Deployment, has_checksum: bool) -> Self {
        let rights = "admin: true, defaultTopicPerm: PUB|SUB, defaultGroupPerm: SUB";
        let entry = |name| format!("- {{accessKey: {name}, secretKey: {FIRST_SECRET}, {rights}}}");
        let accounts = format!("accounts:\n{}\n{}\n", entry("operator"), entry("the-joined"));
        let comment = if has_checksum {
            acl::GeneratedFile::checksum_line(&accounts).expect("the file is valid")
        } else {
            "# Copying this file to a host again can undo those changes.".to_owned()
        };
        let group = Self { on, file: format!("{comment}\n{accounts}") };
        group.on.start_namesrv("namesrv", namesrv::NamesrvConfig::default()).await;
        group.copy_and_start();
        group.on.sleep(20).await;
        group
    }

    fn copy_and_start(&self) {
        for at in 0..3 {
            self.write(at, FILE, &self.file);
            let acl_file = Some(FILE.to_owned());
            self.on.start(at, broker::BrokerConfig { acl_file, ..self.on.member(at, 3) });
        }
    }

    fn write(&self, at: usize, path: &str, text: &str) {
        let laid = self.on.control.lay_file(&self.on.node(at), path, text.as_bytes());
        laid.expect("the path is valid");
    }

    async fn succeeds(&self, at: usize, account: [&str; 2], mut request: RemotingCommand) -> bool {
        let [access_key, secret_key] = account.map(str::to_owned);
        hotfire_client::Credentials { access_key, secret_key }.sign(&mut request);
        let response = self.on.request(&self.on.address(at, 10911), request).await;
        response.response_code() == Status::SUCCESS
    }

    /// Returns the number of members that accept an administrator's name and secret key.
    async fn count_accepting(&self, account: [&str; 2]) -> usize {
        let mut count = 0;
        for at in 0..3 {
            let query = request(Code::GET_ALL_TOPIC_CONFIG, &json!({}));
            count += usize::from(self.succeeds(at, account, query).await);
        }
        count
    }

    /// Checks for `seconds` that no member accepts the generated key of `the-joined`.
    async fn assert_stays_revoked(&self, seconds: u32) {
        for _ in 0..20 * seconds {
            assert_eq!(self.count_accepting(["the-joined", FIRST_SECRET]).await, 0);
            self.on.control.sleep(SECOND / 20).await;
        }
    }
}

#[test]
fn copying_a_generated_file_again_undoes_no_change() {
    for has_checksum in [true, false] {
        deployment::run(3340, async |on| {
            let group = Generated::start(on, has_checksum).await;
            assert_eq!(group.count_accepting(["the-joined", FIRST_SECRET]).await, 3);
            let user = json!({ "password": "a-later-secret", "userType": "Super" });
            let create = request(Code::AUTH_CREATE_USER, &json!({ "username": "the-bank" }));
            for change in [create.with_body(user.to_string()), update_user("the-joined", &user)] {
                assert!(group.succeeds(0, ["operator", FIRST_SECRET], change).await);
            }
            group.on.sleep(1).await;
            for at in 0..3 {
                group.write(at, FILE, &group.file);
                group.assert_stays_revoked(5).await;
                assert_eq!(group.count_accepting(["the-bank", "a-later-secret"]).await, 3);
            }
            (0..3).for_each(|at| group.on.control.kill(&group.on.node(at)));
            group.copy_and_start();
            group.on.sleep(2).await;
            group.assert_stays_revoked(20).await;
            assert_eq!(group.count_accepting(["the-bank", "a-later-secret"]).await, 3);
        });
    }
}

#[test]
fn account_that_was_added_to_a_generated_file_can_be_removed_by_hand() {
    deployment::run(3342, async |on| {
        let group = Generated::start(on, true).await;
        let bank = "- {accessKey: the-bank, secretKey: 12345678, admin: true}\n";
        group.write(0, FILE, &format!("{}{bank}", group.file));
        group.on.sleep(30).await;
        assert_eq!(group.count_accepting(["the-bank", "12345678"]).await, 3);
        let files = group.on.control.disk_image(&group.on.node(0)).cache;
        let current = String::from_utf8_lossy(&files[FILE]);
        assert!(current.contains(bank), "{current}");
        group.write(0, FILE, &current.replace(bank, ""));
        group.on.sleep(15).await;
        assert_eq!(group.count_accepting(["the-bank", "12345678"]).await, 0);
    });
}

#[test]
fn edits_of_and_beside_a_generated_file_are_replicated() {
    for has_checksum in [true, false] {
        deployment::run(3341, async |on| {
            let group = Generated::start(on, has_checksum).await;
            let bank = "accounts: [{accessKey: the-bank, secretKey: 12345678, admin: true}]";
            for (text, count) in [(bank, 3), ("accounts: []", 0)] {
                group.write(0, &format!("{}/b.yml", acl::AclFiles::directory_beside(FILE)), text);
                group.on.sleep(15).await;
                assert_eq!(group.count_accepting(["the-bank", "12345678"]).await, count);
            }
            group.write(0, FILE, &group.file.replace(FIRST_SECRET, "an-edited-secret"));
            group.on.sleep(15).await;
            assert_eq!(group.count_accepting(["operator", "an-edited-secret"]).await, 3);
            if has_checksum {
                group.write(0, FILE, &group.file);
                group.assert_stays_revoked(5).await;
            }
        });
    }
}

#[test]
fn file_that_is_empty_while_it_is_saved_revokes_no_account() {
    run_with_file(749, config_with_acl(), Some((FILE, ACCOUNTS)), async |scene| {
        let (shop, _) = connect(&scene, "the-shop");
        // The broker reads the file once a second, so one of these saves overlaps a read.
        for _ in 0..5 {
            scene.lay_file(FILE, "");
            scene.control.sleep(SECOND * 3 / 10).await;
            assert_eq!(shop.send("order").await.code, Status::SUCCESS);
            scene.lay_file(FILE, ACCOUNTS);
            scene.control.sleep(SECOND * 19 / 10).await;
        }
        scene.lay_file(FILE, "");
        scene.control.sleep(3 * SECOND).await;
        assert_eq!(shop.send("order").await.code, Status::NO_PERMISSION);
    });
}
