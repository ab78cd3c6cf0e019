//! Sends every request that the broker supports with an account that has no permissions.
//!
//! A request code that the broker supports must have an entry in [`samples`], and a row in
//! `access_table.rs`. An administrator
//! executes each sample at the end, which shows that the samples are well formed.

use broker::BrokerConfig;
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use serde_json::{Value, json};

use crate::access_scene::{
    ACCOUNTS, FILE, PRIVATE, config_with_acl, connect, credentials, heartbeat, id_of, is_private,
    offset_of, request, succeed, with_fields,
};
use crate::scene::{SECOND, Scene, TOPIC, run_with_file, send_header, send_request};
use crate::transactions::half_header;

/// The requests that every account may send, because they return only metadata and statistics.
const OPEN: [Code; 34] = [
    Code::CHECK_PERMISSIONS,
    Code::QUERY_CONSUMER_OFFSET,
    Code::GET_ALL_CONSUMER_OFFSET,
    Code::GET_ALL_DELAY_OFFSET,
    Code::GET_TOPIC_STATS_INFO,
    Code::GET_CONSUME_STATS,
    Code::GET_POP_LAG,
    Code::GET_POP_HISTORY,
    Code::QUERY_CONSUME_TIME_SPAN,
    Code::QUERY_CORRECTION_OFFSET,
    Code::GET_BROKER_CONSUME_STATS,
    Code::CHECK_CLIENT_CONFIG,
    Code::POLLING_INFO,
    Code::SEARCH_OFFSET_BY_TIMESTAMP,
    Code::GET_MAX_OFFSET,
    Code::GET_MIN_OFFSET,
    Code::GET_EARLIEST_MSG_STORETIME,
    Code::GET_CONSUMER_CONNECTION_LIST,
    Code::GET_PRODUCER_CONNECTION_LIST,
    Code::QUERY_TOPIC_CONSUME_BY_WHO,
    Code::GET_ALL_PRODUCER_INFO,
    Code::QUERY_TOPICS_BY_CONSUMER,
    Code::QUERY_SUBSCRIPTION_BY_CONSUMER,
    Code::GET_ALL_TOPIC_CONFIG,
    Code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER,
    Code::GET_TOPIC_CONFIG,
    Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
    Code::GET_ALL_MESSAGE_REQUEST_MODE,
    Code::GET_SUBSCRIPTIONGROUP_CONFIG,
    Code::GET_BROKER_CONFIG,
    Code::VIEW_BROKER_STATS_DATA,
    Code::GET_BROKER_RUNTIME_INFO,
    Code::GET_BROKER_HA_STATUS,
    Code::GET_BROKER_CLUSTER_ACL_INFO,
];

/// The samples that fail even for an administrator, because the broker is not in a replica group,
/// has no expired transaction, or has no message at the queue offset.
const INAPPLICABLE: [Code; 10] = [
    Code::START_TIER_HISTORY,
    Code::DELETE_TIER_HISTORY,
    Code::DEAD_LETTER_POPPED,
    Code::ACK_MESSAGE,
    Code::INVOKE_BROKER_TO_RESET_OFFSET,
    Code::GET_BROKER_HA_STATUS,
    Code::PROMOTE_BROKER,
    Code::CHANGE_MEMBERS,
    Code::RESUME_CHECK_HALF_MESSAGE,
    Code::CHANGE_MESSAGE_INVISIBLETIME,
];

/// Creates the messages, offsets, clients and locks of `the-shop`. Returns header fields that refer
/// to them under every name that a request uses.
pub(crate) async fn populate(shop: &Scene) -> Value {
    let plain = shop.send_as(&send_header("KEYS\u{1}k"), PRIVATE).await;
    let half = shop.send_as(&half_header("\u{2}UNIQ_KEY\u{1}H"), PRIVATE).await;
    let delayed = send_header("TIMER_DELAY_SEC\u{1}9000\u{2}UNIQ_KEY\u{1}D");
    let delayed = succeed(shop, send_request(&delayed, PRIVATE)).await;
    succeed(shop, heartbeat("shop-1", Some(("CG", TOPIC)))).await;
    succeed(shop, lock(Code::LOCK_BATCH_MQ, "shop-1", &[0])).await;
    shop.commit("CG", 0).await;
    let mut fields = json!({
        "topic": TOPIC, "consumerGroup": "CG", "group": "CG", "groupName": "CG", "queueId": 0,
        "producerGroup": "PG", "clientId": "shop-1", "clientID": "shop-1", "key": "k", "maxNum": 9,
        "offset": offset_of(&plain), "msgId": id_of(&plain), "commitLogOffset": offset_of(&half),
        "recallHandle": delayed.ext_fields.get("recallHandle"), "srcGroup": "CG", "destGroup": "copy",
        "accessKey": "the-guest", "username": "the-reader", "subject": "User:the-reader",
        "statsName": "TOPIC_PUT_NUMS", "statsKey": TOPIC, "compareGroup": "CG",
    });
    let parameters = json!({
        "defaultTopic": "TBW102", "defaultTopicQueueNums": 4, "sysFlag": 0, "bornTimestamp": 1,
        "flag": 0, "properties": "REPLY_TO_CLIENT\u{1}shop-1", "queueOffset": 0, "maxMsgNums": 9,
        "commitOffset": 1, "suspendTimeoutMillis": 0, "subscription": "*", "subVersion": 0,
        "beginTimestamp": 0, "endTimestamp": i64::MAX, "timestamp": 0, "index": 0, "count": 9,
        "delayLevel": 1, "tranStateTableOffset": 0, "commitOrRollback": 8, "invisibleTime": 1_000,
        "pollTime": 0, "extraInfo": "0 1 1000 0 0 broker-a 0 0", "readQueueNums": 2,
        "writeQueueNums": 2, "perm": 6, "topicFilterType": "SINGLE_TAG", "change": "remove",
        "globalWhiteAddrs": "192.0.2.1",
    });
    for (name, value) in parameters.as_object().expect("an object") {
        fields[name] = value.clone();
    }
    fields
}

fn lock(code: Code, client: &str, queues: &[u32]) -> RemotingCommand {
    let queue = |id| json!({ "topic": TOPIC, "brokerName": "broker-a", "queueId": id });
    let queues: Vec<Value> = queues.iter().map(queue).collect();
    let body = json!({ "consumerGroup": "CG", "clientId": client, "mqSet": queues });
    RemotingCommand::request_without_header(code).with_body(body.to_string())
}

fn assignment(code: Code) -> RemotingCommand {
    let body = json!({
        "topic": TOPIC, "consumerGroup": "CG", "clientId": "shop-1", "strategyName": "AVG", "mode": "POP",
    });
    RemotingCommand::request_without_header(code).with_body(body.to_string())
}

/// Returns at least one request for every supported code. Destructive requests come last.
pub(crate) fn samples(fields: &Value) -> Vec<RemotingCommand> {
    let plain = |code| request(code, fields);
    let with = |code, more: Value| with_fields(plain(code), &more);
    let post = |code, body: Value| plain(code).with_body(body.to_string());
    let mut batch = bytes::BytesMut::new();
    // One batch item: total size, magic, CRC, flag, body length, body and properties length.
    [23_u32, 0, 0, 0, 1].iter().for_each(|word| batch.extend(word.to_be_bytes()));
    batch.extend(b"x\0\0");
    let trace = message::topic::TRACE;
    let rule = json!({ "resource": "Topic:T", "actions": ["Sub"], "decision": "Allow" });
    let policies = json!({ "policies": [{ "entries": [rule] }] });

    let mut samples = Vec::from(OPEN.map(|code| match code {
        Code::CHECK_CLIENT_CONFIG => post(code, json!({ "group": "CG" })),
        _ => plain(code),
    }));
    samples.extend(
        [
            Code::QUERY_MESSAGE,
            Code::VIEW_MESSAGE_BY_ID,
            Code::QUERY_CONSUME_QUEUE,
            Code::POP_MESSAGE,
            Code::NOTIFICATION,
            Code::ACK_MESSAGE,
            Code::CHANGE_MESSAGE_INVISIBLETIME,
            Code::DEAD_LETTER_POPPED,
            Code::AUTO_CREATE_TOPIC,
            Code::UPDATE_CONSUMER_OFFSET,
            Code::CLONE_GROUP_OFFSET,
            Code::INVOKE_BROKER_TO_RESET_OFFSET,
            Code::CONSUMER_SEND_MSG_BACK,
            Code::LIST_DELAYED,
            Code::RECALL_MESSAGE,
            Code::LIST_TRANSACTIONS,
            Code::RESUME_CHECK_HALF_MESSAGE,
            Code::GET_CONSUMER_LIST_BY_GROUP,
            Code::GET_CONSUMER_RUNNING_INFO,
            Code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS,
            Code::CONSUME_MESSAGE_DIRECTLY,
            Code::UNREGISTER_CLIENT,
            Code::PROMOTE_BROKER,
            Code::CHANGE_MEMBERS,
            Code::GET_BROKER_CLUSTER_ACL_CONFIG,
            Code::AUTH_GET_USER,
            Code::AUTH_LIST_USER,
            Code::AUTH_GET_ACL,
            Code::AUTH_LIST_ACL,
            Code::EXPORT_MESSAGES,
            Code::IMPORT_MESSAGES,
            Code::CONFIRM_EXPORT,
            Code::GET_QUOTAS,
        ]
        .map(plain),
    );
    let sends = [
        Code::SEND_MESSAGE,
        Code::SEND_MESSAGE_V2,
        Code::SEND_REPLY_MESSAGE,
        Code::SEND_REPLY_MESSAGE_V2,
    ];
    for code in sends {
        samples.push(plain(code).with_body("x"));
        samples.push(with(code, json!({ "topic": trace })).with_body("x"));
    }
    samples.extend([
        // Without additional fields, a send takes the fast path.
        send_request(&send_header(""), "x"),
        plain(Code::SEND_BATCH_MESSAGE).with_body(batch.freeze()),
        // The flags select an offset commit and an inline subscription.
        with(Code::PULL_MESSAGE, json!({ "sysFlag": 5 })),
        with(Code::LITE_PULL_MESSAGE, json!({ "sysFlag": 5 })),
        with(Code::END_TRANSACTION, json!({ "msgId": "H" })),
        post(Code::RENEW_LEASES, json!({ "acks": [{ "c": "CG", "t": TOPIC }] })),
        post(Code::BATCH_ACK_MESSAGE, json!({ "acks": [{ "c": "CG", "t": TOPIC }] })),
        heartbeat("shop-1", None),
        heartbeat("other", Some(("CG", TOPIC))),
        lock(Code::LOCK_BATCH_MQ, "other", &[1]),
        lock(Code::UNLOCK_BATCH_MQ, "shop-1", &[0]),
        assignment(Code::QUERY_ASSIGNMENT),
        assignment(Code::SET_MESSAGE_REQUEST_MODE),
        plain(Code::UPDATE_BROKER_CONFIG).with_body("brokerPermission=4"),
        post(Code::PREPARE_QUEUES, json!({ "offsets": [["CG", "New", 0]] })),
        post(Code::GET_DECOMMISSION_STATUS, json!({ "broker": "broker-a" })),
        post(Code::GET_BACKUP_END, json!({})),
        plain(Code::END_LOST_TAIL),
        post(Code::START_TIER_HISTORY, json!({})),
        post(Code::DELETE_TIER_HISTORY, json!({ "storeId": "0000000000000001" })),
        post(Code::GET_TIER_STATUS, json!({ "verify": true })),
        post(Code::SET_DECOMMISSION_STATE, json!({ "broker": "broker-a", "state": "draining" })),
        post(
            Code::UPDATE_AND_CREATE_TOPIC_LIST,
            json!({ "topicConfigList": [{ "topicName": "New" }] }),
        ),
        post(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, json!({ "groupName": "new" })),
        post(
            Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST,
            json!({ "groupConfigList": [{ "groupName": "new" }] }),
        ),
        with(Code::AUTH_CREATE_USER, json!({ "username": "new-user" }))
            .with_body(r#"{"password":"12345678"}"#),
        post(Code::CHANGE_ACCOUNTS, json!({})).with_body(protocol::permission_check::encode(&[
            request(Code::AUTH_CREATE_USER, &json!({ "username": "batched-user" }))
                .with_body(r#"{"password":"12345678"}"#),
        ])),
        with(Code::EXPLAIN_ACCESS, json!({ "resource": "Topic:T" })),
        post(Code::AUTH_UPDATE_USER, json!({ "userType": "Super" })),
        post(Code::AUTH_CREATE_ACL, policies.clone()),
        post(Code::AUTH_UPDATE_ACL, policies),
        post(Code::SET_QUOTA, json!({ "kind": "topic", "name": "Other", "sendMessages": 1 })),
        post(Code::DELETE_QUOTA, json!({ "kind": "topic", "name": "Other" })),
        request(Code::PURGE_TOPIC, &json!({ "topic": TOPIC })),
        with(Code::UPDATE_AND_CREATE_ACL_CONFIG, json!({ "admin": true })),
    ]);
    samples.extend(
        [
            Code::AUTH_DELETE_ACL,
            Code::AUTH_DELETE_USER,
            Code::DELETE_ACL_CONFIG,
            Code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG,
            Code::UPDATE_AND_CREATE_TOPIC,
            Code::DELETE_EXPIRED_COMMITLOG,
            Code::CLEAN_EXPIRED_CONSUMEQUEUE,
            Code::CLEAN_UNUSED_TOPIC,
            Code::DELETE_SUBSCRIPTIONGROUP,
            Code::DELETE_TOPIC_IN_BROKER,
        ]
        .map(plain),
    );
    samples
}

/// Returns the state that an administrator can observe, and the contents of the CommitLog.
async fn observe(root: &Scene, fields: &Value) -> Vec<(String, Vec<u8>)> {
    let reads = [
        Code::GET_ALL_TOPIC_CONFIG,
        Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG,
        Code::GET_ALL_CONSUMER_OFFSET,
        Code::GET_BROKER_CONFIG,
        Code::GET_BROKER_CLUSTER_ACL_CONFIG,
        Code::GET_CONSUMER_CONNECTION_LIST,
        Code::GET_PRODUCER_CONNECTION_LIST,
        Code::LIST_DELAYED,
        Code::LIST_TRANSACTIONS,
    ];
    let probes = [
        assignment(Code::QUERY_ASSIGNMENT),
        lock(Code::LOCK_BATCH_MQ, "probe", &[0, 1]),
        lock(Code::UNLOCK_BATCH_MQ, "probe", &[0, 1]),
    ];
    let mut state = Vec::new();
    for read in reads.map(|code| request(code, fields)).into_iter().chain(probes) {
        state.push((read.request_code().to_string(), succeed(root, read).await.body.to_vec()));
    }
    let files = root.control.disk_image(&root.broker).cache;
    let log = files.iter().filter(|(path, _)| path.contains("commitlog"));
    let reads = state.len();
    for (path, bytes) in log {
        let records = message::record::views(bytes).map_while(Result::ok).map(|(view, _)| view);
        // The lock probes above are recorded in the log too.
        let is_probe = |body: &[u8]| body.windows(6).any(|it| it == b"\"lock\"" || it == b"unlock");
        let bodies = records.filter(|view| !is_probe(view.body)).map(|view| view.body.to_vec());
        state.push((path.clone(), bodies.collect::<Vec<_>>().join(&0)));
    }
    assert!(state.len() > reads, "the CommitLog has a segment");
    state
}

#[test]
fn account_without_permissions_reads_no_message_and_changes_nothing() {
    // Transaction checks would change the state on their own.
    let config = BrokerConfig { transaction_timeout_ms: 600_000, ..config_with_acl() };
    run_with_file(720, config, Some((FILE, ACCOUNTS)), async |scene| {
        let [(root, _), (shop, shop_inbox), (other, inbox)] =
            ["the-root", "the-shop", "no-rights"].map(|account| connect(&scene, account));
        let fields = populate(&shop).await;
        scene.control.sleep(11 * SECOND).await;
        let samples = samples(&fields);
        let mut failures = Vec::new();

        for code in Code::ALL.iter().copied().chain([Code(9_999)]) {
            if samples.iter().all(|sample| sample.request_code() != code) {
                let [allowed, denied] = [&root, &other].map(|it| it.ask(request(code, &fields)));
                let codes = [allowed.await.response_code(), denied.await.response_code()];
                if codes != [Status::REQUEST_CODE_NOT_SUPPORTED, Status::NO_PERMISSION] {
                    failures.push(format!("{code} returned {codes:?}; add it to `samples`"));
                }
            }
        }

        let (before, notified) = (observe(&root, &fields).await, shop_inbox.requests().len());
        for sample in &samples {
            let (code, response) = (sample.request_code(), other.ask(sample.clone()).await);
            assert!(!is_private(&response), "{code} returned a message body");
            if (response.response_code() == Status::NO_PERMISSION) == OPEN.contains(&code) {
                failures.push(format!("{code} returned {} to no-rights", response.response_code()));
            }
        }
        let signed = samples.iter().cloned().map(|mut sample| {
            credentials("no-rights").sign(&mut sample);
            sample
        });
        other.tell(signed.collect()).await;
        scene.control.sleep(2 * SECOND).await;
        for (before, after) in before.iter().zip(observe(&root, &fields).await) {
            assert!(*before == after, "{} changed", before.0);
        }
        assert!(inbox.requests().is_empty());
        assert_eq!(shop_inbox.requests().len(), notified, "no request reached the consumer");

        for sample in samples {
            let (code, response) = (sample.request_code(), root.ask(sample).await);
            let status = response.response_code();
            let is_supported =
                ![Status::NO_PERMISSION, Status::REQUEST_CODE_NOT_SUPPORTED].contains(&status);
            if status != Status::SUCCESS && !(is_supported && INAPPLICABLE.contains(&code)) {
                failures
                    .push(format!("{code} returned {status} {:?} to the-root", response.remark));
            }
        }
        assert!(failures.is_empty(), "{failures:#?}");
    });
}
