//! A broker with access control enabled.

use broker::BrokerConfig;
use hotfire_client::{Client, ClientConfig, Credentials, Producer, ProducerConfig};
use message::{Message, message_id};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use store::FlushMode;

use crate::scene::{SECOND, Scene, TOPIC, config, run_with_file, send_header};
use crate::transactions::{COMMIT, ending, half_header};

const FILE: &str = "accounts.yml";
const ACCOUNTS: &str = "accounts:
- {accessKey: the-shop, secretKey: 12345678, topicPerms: [TopicTest=PUB]}
- {accessKey: the-office, secretKey: 12345678, topicPerms: [TopicTest=SUB], groupPerms: [CG=SUB]}
- {accessKey: the-guest, secretKey: 12345678, topicPerms: [Own=PUB|SUB], groupPerms: [guests=SUB]}
";

fn run_with_acl<F: Future<Output = ()>>(seed: u64, scenario: impl FnOnce(Scene) -> F) {
    let config = BrokerConfig { acl_file: Some(FILE.to_owned()), ..config(FlushMode::Async) };
    run_with_file(seed, config, Some((FILE, ACCOUNTS)), scenario);
}

#[test]
fn unauthenticated_requests_are_denied_for_every_code() {
    run_with_acl(701, async |scene| {
        let forged = scene.signing_client("the-shop", "12345679");
        for code in RequestCode::ALL {
            let request = RemotingCommand::request_without_header(*code);
            for client in [&scene, &forged] {
                let answer = client.ask(request.clone()).await;
                assert_eq!(answer.response_code(), ResponseCode::NO_PERMISSION, "{code}");
                let remark = answer.remark.unwrap_or_default();
                assert!(remark.starts_with("[ACL] "), "{code}: {remark}");
            }
        }
        assert_ne!(scene.send("x").await.code, ResponseCode::SUCCESS);
        assert!(scene.control.disk_image(&scene.broker).cache.keys().all(|it| !it.contains(TOPIC)));
    });
}

#[test]
fn permissions_are_enforced_and_file_changes_are_reloaded() {
    run_with_acl(702, async |scene| {
        let shop = scene.signing_client("the-shop", "12345678");
        let office = scene.signing_client("the-office", "12345678");
        assert_eq!(shop.send("a").await.code, ResponseCode::SUCCESS);
        assert_eq!(office.pull(0).await.bodies(), ["a"]);
        assert!(office.send("b").await.remark.contains("no PUB permission on topic TopicTest"));
        scene.lay_file(FILE, "accounts: [");
        scene.control.sleep(3 * SECOND).await;
        assert_eq!(
            shop.send("c").await.code,
            ResponseCode::SUCCESS,
            "a damaged file changes nothing"
        );
        scene.lay_file(FILE, &ACCOUNTS.replace("TopicTest=PUB", "TopicTest=DENY"));
        scene.control.sleep(3 * SECOND).await;
        assert!(shop.send("d").await.remark.contains("no PUB permission"));
        assert_eq!(office.pull(0).await.bodies(), ["a", "c"]);
    });
}

#[test]
fn rust_client_signs_requests() {
    run_with_acl(703, async |scene| {
        let runtime = scene.control.runtime(&scene.client);
        let namesrv = vec!["namesrv:9876".to_owned()];
        let (access_key, secret_key) = ("the-shop".to_owned(), "12345678".to_owned());
        let credentials = Some(Credentials { access_key, secret_key });
        for (credentials, expected) in [(credentials, true), (None, false)] {
            let config = ClientConfig { credentials, ..ClientConfig::new(namesrv.clone()) };
            let client = Client::start(&runtime, config);
            let producer = Producer::start(&client, "PG", ProducerConfig::default());
            let sent = producer.expect("a valid name").send(Message::new(TOPIC, "x")).await;
            assert_eq!(sent.is_ok(), expected, "{sent:?}");
        }
    });
}

fn request(code: RequestCode, fields: &[(&str, &str)]) -> RemotingCommand {
    let ext_fields = fields.iter().copied().collect();
    RemotingCommand { ext_fields, ..RemotingCommand::request_without_header(code) }
}

async fn assert_denied(client: &Scene, request: RemotingCommand, right: &str) {
    let remark = client.ask(request.clone()).await.remark.unwrap_or_default();
    assert!(remark.contains(&format!("no {right}")), "{request:?}: {remark}");
}

#[test]
fn send_requires_permission_with_long_and_short_field_names() {
    run_with_acl(704, async |scene| {
        let guest = scene.signing_client("the-guest", "12345678");
        for code in [10, 310, 320, 324, 325] {
            for names_of in [RequestCode::SEND_MESSAGE, RequestCode::SEND_MESSAGE_V2] {
                let send = RemotingCommand::request(names_of, &send_header("")).with_body("x");
                assert_denied(&guest, RemotingCommand { code, ..send }, "PUB").await;
            }
        }
    });
}

#[test]
fn access_by_offset_requires_permission_on_the_topic() {
    run_with_acl(705, async |scene| {
        let [shop, office, guest] = ["the-shop", "the-office", "the-guest"]
            .map(|key| scene.signing_client(key, "12345678"));
        for properties in ["", "DELAY\u{1}9"] {
            let sent = shop.send_as(&send_header(properties), "private").await;
            let id = sent.header.expect("it is stored").msg_id;
            let offset = message_id::decode(&id).expect("an id").1.to_string();
            let view = request(RequestCode::VIEW_MESSAGE_BY_ID, &[("offset", &offset)]);
            assert_eq!(office.ask(view.clone()).await.response_code(), ResponseCode::SUCCESS);
            let back = [("offset", &*offset), ("group", "guests"), ("delayLevel", "1")];
            let back = request(RequestCode::CONSUMER_SEND_MSG_BACK, &back);
            let direct = [("msgId", &*id), ("consumerGroup", "guests")];
            let direct = request(RequestCode::CONSUME_MESSAGE_DIRECTLY, &direct);
            for request in [view, back, direct] {
                assert_denied(&guest, request, "SUB permission on topic TopicTest").await;
            }
        }
        let half = shop.send_as(&half_header(""), "half").await;
        let commit = RemotingCommand::request(RequestCode::END_TRANSACTION, &ending(&half, COMMIT));
        assert_denied(&guest, commit.clone(), "PUB permission on topic TopicTest").await;
        assert_eq!(shop.ask(commit).await.remark, None, "it is the first decision");
    });
}

#[test]
fn batch_ack_requires_permission_on_every_group() {
    run_with_acl(706, async |scene| {
        let acks = r#"{"acks":[{"c":"guests","t":"Own"},{"c":"CG","t":"Own"}]}"#;
        let acks = request(RequestCode::BATCH_ACK_MESSAGE, &[]).with_body(acks);
        assert_denied(
            &scene.signing_client("the-guest", "12345678"),
            acks,
            "SUB permission on group CG",
        )
        .await;
    });
}

#[test]
fn denied_send_back_from_go_client_gets_no_response() {
    run_with_acl(707, async |scene| {
        let back = request(RequestCode::CONSUMER_SEND_MSG_BACK, &[("group", "CG")]);
        let back = RemotingCommand { language: Language::GO, ..back };
        assert_eq!(scene.try_ask(back).await, None, "the client treats any response as success");
    });
}

#[test]
fn accounts_in_acl_directory_are_loaded_and_edited_in_place() {
    run_with_acl(708, async |scene| {
        let root = scene.signing_client("the-root", "12345678");
        assert_eq!(root.send("a").await.code, ResponseCode::NO_PERMISSION);
        scene.lay_file(
            "acl/team/root.yaml",
            "accounts: [{accessKey: the-root, secretKey: 12345678, admin: true}]",
        );
        scene.control.sleep(3 * SECOND).await;
        assert_eq!(root.send("b").await.code, ResponseCode::SUCCESS);
        let trust = [("globalWhiteAddrs", "*"), ("aclFileFullPath", "store/checkpoint")];
        let refused =
            root.ask(request(RequestCode::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG, &trust)).await;
        assert!(refused.remark.is_some_and(|remark| remark.contains("no such file")));
        let delete = request(RequestCode::DELETE_ACL_CONFIG, &[("accessKey", "the-root")]);
        assert_eq!(root.ask(delete).await.response_code(), ResponseCode::SUCCESS);
        scene.control.sleep(3 * SECOND).await;
        assert_eq!(
            root.send("c").await.code,
            ResponseCode::NO_PERMISSION,
            "the backup file is ignored"
        );
        assert_eq!(scene.control.disk_image(&scene.broker).cache[FILE], ACCOUNTS.as_bytes());
    });
}
