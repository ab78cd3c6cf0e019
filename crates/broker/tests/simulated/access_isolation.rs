//! Accounts with ordinary permissions cannot reach the messages of other accounts.

use broker::BrokerConfig;
use message::record::{Fields, View};
use message::{PhysicalOffset, topic};
use protocol::access::{BY_DESTINATION, DELEGATED};
use protocol::header::{PullMessageRequestHeader, SendMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use serde_json::json;

use crate::access_scene::{
    ACCOUNTS, FILE, PRIVATE, assert_denied, config_with_acl, connect, heartbeat, id_of, is_private,
    offset_of, request, run_with_accounts, succeed, with_fields,
};
use crate::metrics::get;
use crate::scene::{
    SECOND, Scene, Sent, TOPIC, pull_header, run, run_with_file, send_header, send_request,
    spawn_broker,
};
use crate::transactions::{COMMIT, ending, half_header};

fn pull(topic: &str, group: &str, queue_id: i32) -> RemotingCommand {
    let (topic, consumer_group) = (topic.to_owned(), group.to_owned());
    let header = PullMessageRequestHeader { topic, consumer_group, queue_id, ..pull_header(0) };
    RemotingCommand::request(Code::PULL_MESSAGE, &header)
}

fn view(offset: u64) -> RemotingCommand {
    request(Code::VIEW_MESSAGE_BY_ID, &json!({ "offset": offset }))
}

/// Returns a pull, a pop and a query by key for queue 0 of `topic`.
fn reads(topic: &str, group: &str) -> [RemotingCommand; 3] {
    let fields = json!({
        "topic": topic, "consumerGroup": group, "queueId": 0, "maxMsgNums": 9, "invisibleTime": 1,
        "pollTime": 0, "key": "k", "maxNum": 9, "beginTimestamp": 0, "endTimestamp": i64::MAX,
    });
    [
        pull(topic, group, 0),
        request(Code::POP_MESSAGE, &fields),
        request(Code::QUERY_MESSAGE, &fields),
    ]
}

#[test]
fn transaction_checks_go_only_to_producers_that_may_send_to_the_topic() {
    run_with_accounts(721, async |scene| {
        let [(shop, shop_inbox), (guest, guest_inbox)] =
            ["the-shop", "the-guest"].map(|account| connect(&scene, account));
        succeed(&guest, heartbeat("guest-1", None)).await;
        shop.send_as(&half_header(""), PRIVATE).await;
        // This is longer than all 15 checks would take.
        scene.control.sleep(20 * SECOND).await;
        succeed(&shop, heartbeat("shop-1", None)).await;
        scene.control.sleep(3 * SECOND).await;
        assert_eq!(guest_inbox.private_count(), 0);
        assert!(shop_inbox.private_count() >= 2, "the other producer used up no checks");

        scene.lay_file(FILE, &ACCOUNTS.replace("TopicTest=PUB|SUB", "TopicTest=DENY"));
        scene.control.sleep(3 * SECOND).await;
        let before = shop_inbox.private_count();
        scene.control.sleep(3 * SECOND).await;
        assert_eq!(shop_inbox.private_count(), before, "a revocation applies to open connections");
    });
}

#[test]
fn replies_are_exchanged_only_between_accounts_that_share_a_topic() {
    run_with_accounts(722, async |scene| {
        let [(guest, guest_inbox), (shop, shop_inbox)] =
            ["the-guest", "the-shop"].map(|account| connect(&scene, account));
        // The guest registers first, with the client ID of the shop.
        for client in [&guest, &shop] {
            succeed(client, heartbeat("shop-1", None)).await;
        }
        let reply = |topic: &str, body| {
            let topic = topic.to_owned();
            let header =
                SendMessageRequestHeader { topic, ..send_header("REPLY_TO_CLIENT\u{1}shop-1") };
            RemotingCommand::request(Code::SEND_REPLY_MESSAGE_V2, &header).with_body(body)
        };
        let reply_topic = topic::reply("DefaultCluster");
        let stored = Sent::of(succeed(&shop, reply(&reply_topic, PRIVATE)).await);
        assert_eq!((guest_inbox.private_count(), shop_inbox.private_count()), (0, 1));

        succeed(&guest, heartbeat("guest-1", None)).await;
        assert_eq!(guest.ask(reply("Own", "forged")).await.response_code(), Status::SYSTEM_ERROR);
        assert_denied(&guest, reply(topic::TRACE, "forged")).await;
        assert_eq!(shop_inbox.requests().len(), 1);

        let (reader, _) = connect(&scene, "the-reader");
        assert_denied(&reader, pull(&reply_topic, "readers", 0)).await;
        assert_denied(&reader, view(offset_of(&stored))).await;
    });
}

#[test]
fn system_topics_do_not_expose_denied_topics() {
    let config = BrokerConfig { transaction_checks_max: 1, ..config_with_acl() };
    run_with_file(723, config, Some((FILE, ACCOUNTS)), async |scene| {
        let [(shop, _), (reader, _), (root, _)] =
            ["the-shop", "the-reader", "the-root"].map(|account| connect(&scene, account));
        succeed(&shop, heartbeat("shop-1", None)).await;
        shop.send_as(&half_header(""), PRIVATE).await;
        for properties in ["DELAY\u{1}1", "TIMER_DELAY_SEC\u{1}9000"] {
            shop.send_as(&send_header(properties), PRIVATE).await;
        }
        scene.control.sleep(4 * SECOND).await;
        let shared =
            [topic::SCHEDULE, topic::TIMER, topic::TRANS_HALF, topic::TRANS_CHECK_MAX_TIME];
        for read in shared.into_iter().chain([topic::TRACE]).flat_map(|name| reads(name, "readers"))
        {
            assert_denied(&reader, read).await;
        }
        let expired = succeed(&root, pull(topic::TRANS_CHECK_MAX_TIME, "readers", 0)).await;
        let offset = View::parse(&expired.body).expect("a record").physical_offset;
        assert_denied(&reader, view(offset.0)).await;
        assert!(is_private(&succeed(&shop, view(offset.0)).await));

        // A rule for the system topic does not override DENY for the message's own topic.
        let rules = format!("TopicTest=DENY, {}=SUB", topic::TRANS_HALF);
        scene.lay_file(FILE, &ACCOUNTS.replace("TopicTest=DENY", &rules));
        scene.control.sleep(3 * SECOND).await;
        let remark = reader.ask(pull(topic::TRANS_HALF, "readers", 0)).await.remark;
        assert!(remark.is_some_and(|remark| remark.ends_with("SUB permission on topic TopicTest")));
    });
}

#[test]
fn retry_and_dead_letter_topics_do_not_expose_denied_topics() {
    run_with_accounts(724, async |scene| {
        let [shop, reader, any_group, janitor] =
            ["the-shop", "the-reader", "any-group", "the-janitor"]
                .map(|account| connect(&scene, account).0);
        for level in [1, -1] {
            // The producer's own value of RETRY_TOPIC must have no effect.
            let sent =
                shop.send_as(&send_header("KEYS\u{1}k\u{2}RETRY_TOPIC\u{1}Own"), PRIVATE).await;
            let fields = json!({ "offset": offset_of(&sent), "group": "CG", "delayLevel": level });
            succeed(&shop, request(Code::CONSUMER_SEND_MSG_BACK, &fields)).await;
        }
        scene.control.sleep(3 * SECOND).await;
        for (name, owner, group) in [("%RETRY%CG", &shop, "CG"), ("%DLQ%CG", &janitor, "janitors")]
        {
            let pulled = succeed(owner, pull(name, group, 0)).await;
            let offset = View::parse(&pulled.body).expect("a record").physical_offset.0;
            for (other, group) in [(&reader, "readers"), (&any_group, "others")] {
                let back = json!({ "offset": offset, "group": group, "delayLevel": 1 });
                let by_offset = [view(offset), request(Code::CONSUMER_SEND_MSG_BACK, &back)];
                for read in reads(name, group).into_iter().chain(by_offset) {
                    assert_denied(other, read).await;
                }
            }
        }
        // An account with the default group permission still receives the retries of its topics.
        scene.lay_file(FILE, &ACCOUNTS.replace("groupPerms: [CG=SUB]", "defaultGroupPerm: SUB"));
        scene.control.sleep(3 * SECOND).await;
        assert!(is_private(&succeed(&shop, pull("%RETRY%CG", "CG", 0)).await));
    });
}

/// Returns the body of a pull from the half message topic, as an administrator reads it.
async fn half_message_record(scene: &Scene) -> bytes::Bytes {
    succeed(&connect(scene, "the-root").0, pull(topic::TRANS_HALF, "root", 0)).await.body
}

#[test]
fn record_embedded_in_a_message_body_cannot_end_another_transaction() {
    run_with_accounts(725, async |scene| {
        let [shop, guest] = ["the-shop", "the-guest"].map(|account| connect(&scene, account).0);
        let half = shop.send_as(&half_header(""), PRIVATE).await;
        let own = SendMessageRequestHeader { topic: "Own".into(), ..send_header("") };
        let first = offset_of(&guest.send_as(&own, "marker").await);
        let stored = succeed(&guest, view(first)).await.body;
        let body_at = stored.windows(6).position(|part| part == b"marker").expect("the body");
        let embedded_at = first + (stored.len() + body_at) as u64;

        // The forged record has the queue offset of the shop's half message, but the guest's topic.
        let record = half_message_record(&scene).await;
        let real = View::parse(&record).expect("a record");
        let forged = Fields {
            queue_id: real.queue_id,
            flag: real.flag,
            queue_offset: real.queue_offset,
            physical_offset: PhysicalOffset(embedded_at),
            sys_flag: real.sys_flag,
            born_timestamp: real.born_timestamp,
            born_host: real.born_host,
            store_timestamp: real.store_timestamp,
            store_host: real.store_host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body_crc: message::record::body_crc(b"x"),
            body: b"x",
            topic: real.topic,
            properties: &[b"PGROUP\x01PG\x02REAL_TOPIC\x01Own\x02REAL_QID\x010"],
        };
        succeed(&guest, send_request(&own, "").with_body(forged.encode())).await;
        let mut commit = ending(&half, COMMIT);
        commit.commit_log_offset = embedded_at as i64;
        let response = guest.request(Code::END_TRANSACTION, &commit).await;
        assert_eq!(response.response_code(), Status::SYSTEM_ERROR);
        let response = shop.request(Code::END_TRANSACTION, &ending(&half, COMMIT)).await;
        assert_eq!((response.response_code(), response.remark), (Status::SUCCESS, None));
    });
}

#[test]
fn relayed_requests_expose_neither_messages_nor_signatures() {
    run_with_accounts(726, async |scene| {
        let [(root, _), (shop, shop_inbox), (reader, reader_inbox)] =
            ["the-root", "the-shop", "the-reader"].map(|account| connect(&scene, account));
        let sent = shop.send(PRIVATE).await;
        succeed(&shop, heartbeat("shop-1", Some(("CG", TOPIC)))).await;
        succeed(&reader, heartbeat("reader-1", Some(("CG", "Own")))).await;
        let relay = |code, client| {
            request(
                code,
                &json!({ "consumerGroup": "CG", "clientId": client, "msgId": id_of(&sent) }),
            )
        };
        assert_denied(&root, relay(Code::CONSUME_MESSAGE_DIRECTLY, "reader-1")).await;
        succeed(&root, relay(Code::CONSUME_MESSAGE_DIRECTLY, "shop-1")).await;
        succeed(&root, relay(Code::GET_CONSUMER_RUNNING_INFO, "shop-1")).await;
        assert_eq!((reader_inbox.private_count(), shop_inbox.private_count()), (0, 1));
        assert!(shop_inbox.requests().iter().all(|it| it.ext_fields.get("Signature").is_none()));
    });
}

#[test]
fn configuration_omits_secrets() {
    let properties = ["clusterSecret", "tls.server.keyPassword", "brokerDescription"];
    let properties = properties.map(|name| (name.to_owned(), "hunter-22".to_owned())).into();
    run(727, BrokerConfig { properties, acl_file: None, ..config_with_acl() }, async |scene| {
        let body = succeed(&scene, request(Code::GET_BROKER_CONFIG, &json!({}))).await.body;
        let text = String::from_utf8_lossy(&body);
        let lines: Vec<&str> = text.lines().filter(|line| line.contains("hunter")).collect();
        assert_eq!(lines, ["brokerDescription=hunter-22"]);
    });
}

/// Returns the denials for authentication and permissions, and the successful and failed changes.
async fn audit_counters(scene: &Scene) -> [u64; 4] {
    let (_, page) = get(scene, "/metrics").await;
    [
        ("hotfire_acl_denials_total", "reason=\"authentication\""),
        ("hotfire_acl_denials_total", "reason=\"permission\""),
        ("hotfire_admin_changes_total", "result=\"success\""),
        ("hotfire_admin_changes_total", "result=\"error\""),
    ]
    .map(|(name, label)| {
        let line = page.lines().find(|line| line.starts_with(name) && line.contains(label));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("the counter exists")
    })
}

fn create_group(name: &str) -> RemotingCommand {
    let body = json!({ "groupName": name }).to_string();
    RemotingCommand::request_without_header(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP)
        .with_body(body)
}

#[test]
fn denials_and_admin_changes_are_counted_once() {
    run_with_accounts(728, async |scene| {
        let [root, guest] = ["the-root", "the-guest"].map(|account| connect(&scene, account).0);
        for _ in 0..10 {
            assert_denied(&guest, send_request(&send_header(""), "x")).await;
        }
        assert_denied(&guest, create_group("g")).await;
        assert_denied(&scene, create_group("g")).await;
        succeed(&root, create_group("g")).await;
        succeed(&root, create_group("h")).await;
        root.ask(create_group("")).await;
        root.send("x").await;
        assert_eq!(audit_counters(&scene).await, [1, 11, 2, 1]);
    });
}

#[test]
fn admin_changes_are_counted_without_acl() {
    run(729, BrokerConfig { acl_file: None, ..config_with_acl() }, async |scene| {
        succeed(&scene, create_group("g")).await;
        assert_eq!(audit_counters(&scene).await, [0, 0, 1, 0]);
    });
}

#[test]
fn follower_authorizes_the_requests_that_it_forwards() {
    run_with_accounts(730, async |scene| {
        let (control, hosts) = (&scene.control, ["one", "two", "three"]);
        let nodes = hosts.map(|host| control.node(host));
        // The replicas trust each other's addresses, so only the follower can deny a request.
        let trusted = nodes.each_ref().map(|node| node.ip().to_string()).join(", ");
        let accounts = format!("globalWhiteRemoteAddresses: [{trusted}]\n{ACCOUNTS}");
        for ((own, host), node) in (1..).zip(hosts).zip(&nodes) {
            control.lay_file(node, FILE, accounts.as_bytes()).expect("a path below the root");
            let peers = broker::Peers {
                group: "replicated".to_owned(),
                own,
                addresses: (1..).zip(hosts.map(|host| format!("{host}:10912"))).collect(),
                preferred: None,
                write_names: true,
                tick_ms: 100,
            };
            let config = BrokerConfig {
                listen: format!("{host}:10911"),
                namesrv: Vec::new(),
                metrics_listen: None,
                ha_listen: Some(format!("{host}:10912")),
                ha_optional: false,
                peers: Some(peers),
                ..config_with_acl()
            };
            spawn_broker(control, node, config);
        }
        control.sleep(15 * SECOND).await;
        let [shop, reader] = ["the-shop", "the-reader"].map(|account| connect(&scene, account).0);
        let call = async |client: &Scene, host: &str, request| {
            let (remoting, address) = (client.remoting.clone(), format!("{host}:10911"));
            let response = async move { remoting.request(&address, request, 9 * SECOND).await };
            control.on(&scene.client, response).await.expect("the node runs").expect("a response")
        };
        // Two of the three hosts are followers.
        for host in hosts {
            let sent = Sent::of(call(&shop, host, send_request(&send_header(""), PRIVATE)).await);
            let back = json!({ "offset": offset_of(&sent), "group": "CG", "delayLevel": -1 });
            let back = request(Code::CONSUMER_SEND_MSG_BACK, &back);
            assert_eq!(call(&shop, host, back.clone()).await.response_code(), Status::SUCCESS);
            let mode = json!({ "topic": TOPIC, "consumerGroup": "CG", "mode": "POP" }).to_string();
            let mode = request(Code::SET_MESSAGE_REQUEST_MODE, &json!({})).with_body(mode);
            let [_, pop, _] = reads("%DLQ%CG", host);
            for denied in [send_request(&send_header(""), "x"), back, mode, pop] {
                let (code, response) = (denied.request_code(), call(&reader, host, denied).await);
                assert_eq!(response.response_code(), Status::NO_PERMISSION, "{code} on {host}");
            }
        }
    });
}

#[test]
fn staged_records_are_authorized_by_their_destination() {
    run_with_accounts(731, async |scene| {
        let [shop, guest, reader] =
            ["the-shop", "the-guest", "no-rights"].map(|account| connect(&scene, account).0);
        for (staging, delay) in
            [(topic::SCHEDULE, "DELAY\u{1}18"), (topic::TIMER, "TIMER_DELAY_SEC\u{1}9000")]
        {
            let header = send_header(&format!("KEYS\u{1}k\u{2}{delay}"));
            shop.send_as(&header, PRIVATE).await;
            guest.send_as(&SendMessageRequestHeader { topic: "Own".into(), ..header }, "own").await;
            scene.control.sleep(SECOND).await;
            let [pull, pop, query] = reads(staging, "guests")
                .map(|read| with_fields(read, &json!({ BY_DESTINATION: true })));
            assert!(is_private(&succeed(&shop, query.clone()).await));
            assert!(!is_private(&succeed(&guest, query.clone()).await));
            assert_eq!(reader.ask(query.clone()).await.response_code(), Status::QUERY_NOT_FOUND);
            for read in [pull, pop, with_fields(query, &json!({ "topic": TOPIC }))] {
                assert_denied(&guest, read).await;
            }
        }
    });
}

#[test]
fn no_denial_recommends_a_grant_on_a_shared_resource() {
    run_with_accounts(732, async |scene| {
        let (guest, _) = connect(&scene, "the-guest");
        let others =
            [topic::TRACE, topic::TRANS_OP_HALF, topic::STATE, "DefaultCluster_REPLY_TOPIC"];
        let shared =
            topic::STAGING.into_iter().chain(others).flat_map(|name| reads(name, "guests"));
        let group = pull("Own", message::group::TRANSACTION, 0);
        for read in shared.chain([group, request(Code::LIST_TRANSACTIONS, &json!({}))]) {
            let remark = guest.ask(read).await.remark.unwrap_or_default();
            assert!(remark.starts_with("[ACL]") && !remark.contains("--allow"), "{remark}");
        }
    });
}

fn delegated(request: RemotingCommand) -> RemotingCommand {
    with_fields(request, &json!({ DELEGATED: true }))
}

#[test]
fn white_lists_do_not_apply_to_delegated_requests() {
    let accounts = format!("globalWhiteRemoteAddresses: ['*']\n{ACCOUNTS}");
    run_with_file(733, config_with_acl(), Some((FILE, &accounts)), async |scene| {
        let [shop, guest] = ["the-shop", "the-guest"].map(|account| connect(&scene, account).0);
        for request in [send_request(&send_header(""), "x"), pull(TOPIC, "CG", 0)] {
            for client in [&scene, &guest] {
                succeed(client, request.clone()).await;
                assert_denied(client, delegated(request.clone())).await;
            }
            succeed(&shop, delegated(request)).await;
        }
    });
}

#[test]
fn only_routine_denials_of_the_console_are_not_audited() {
    run_with_accounts(734, async |scene| {
        let [guest, unknown] = ["the-guest", "unknown"].map(|account| connect(&scene, account).0);
        let status = request(Code::GET_BROKER_RUNTIME_INFO, &json!({}));
        let [_, _, traces] = reads(topic::TRACE, "guests");
        assert_denied(&scene, delegated(status.clone())).await;
        assert_denied(&guest, delegated(traces)).await;
        assert_denied(&guest, delegated(request(Code::GET_QUOTAS, &json!({})))).await;
        assert_eq!(audit_counters(&scene).await, [0; 4]);

        assert_denied(&scene, status.clone()).await;
        assert_denied(&unknown, delegated(status)).await;
        let sent = connect(&scene, "the-shop").0.send(PRIVATE).await;
        for request in
            reads(TOPIC, "guests").into_iter().chain([view(offset_of(&sent)), create_group("g")])
        {
            assert_denied(&guest, delegated(request)).await;
        }
        assert_eq!(audit_counters(&scene).await, [2, 5, 0, 0]);
    });
}

#[test]
fn denial_that_names_a_staging_topic_applies_to_a_query_by_destination() {
    for (denied, is_allowed) in [(topic::SCHEDULE, false), ("SCHEDULE_*", false), ("*", true)] {
        let policies = format!("['Topic:{TOPIC}=Allow All', 'Topic:{denied}=Deny All']");
        let accounts = format!(
            "{ACCOUNTS}- {{accessKey: the-team, secretKey: 12345678, policies: {policies}}}\n"
        );
        run_with_file(735, config_with_acl(), Some((FILE, &accounts)), async |scene| {
            let [shop, team] = ["the-shop", "the-team"].map(|account| connect(&scene, account).0);
            shop.send_as(&send_header("KEYS\u{1}k\u{2}DELAY\u{1}18"), PRIVATE).await;
            scene.control.sleep(SECOND).await;
            let [_, _, query] = reads(topic::SCHEDULE, "CG");
            let query = with_fields(query, &json!({ BY_DESTINATION: true }));
            if is_allowed {
                assert!(is_private(&succeed(&team, query).await));
            } else {
                assert_denied(&team, query).await;
            }
        });
    }
}
