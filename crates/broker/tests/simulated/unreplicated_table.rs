//! Sends every request to a `SYNC_MASTER` that has lost its slave, and compares the response codes.
//!
//! A new request needs a row. If it changes replicated data, it must return SLAVE_NOT_AVAILABLE,
//! unless an `Exemption` applies and the guarantees name it.

use broker::{BrokerConfig, Role};
use message::{message_id, topic};
use protocol::body::MovedMessage;
use protocol::header::{PopMessageRequestHeader, PullMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use serde_json::{Value, json};

use crate::access_every_request::{populate, samples};
use crate::access_scene::{
    ACCOUNTS, FILE, config_with_acl, connect, request, succeed, with_fields,
};
use crate::pop;
use crate::scene::{SECOND, Scene, commit_header, pull_header, run_with_file, spawn_broker};
use crate::transactions::half_header;

/// The response code of the space-separated requests that change replicated data.
const CHANGES: [(Status, &str); 5] = [
    (
        Status::SLAVE_NOT_AVAILABLE,
        "SEND_MESSAGE SEND_MESSAGE_V2 SEND_BATCH_MESSAGE SEND_REPLY_MESSAGE SEND_REPLY_MESSAGE_V2 \
         END_TRANSACTION RECALL_MESSAGE CONSUMER_SEND_MSG_BACK UPDATE_CONSUMER_OFFSET \
         CLONE_GROUP_OFFSET INVOKE_BROKER_TO_RESET_OFFSET CHANGE_MESSAGE_INVISIBLETIME \
         SET_MESSAGE_REQUEST_MODE UPDATE_AND_CREATE_TOPIC UPDATE_AND_CREATE_TOPIC_LIST \
         DELETE_TOPIC_IN_BROKER PURGE_TOPIC UPDATE_AND_CREATE_SUBSCRIPTIONGROUP \
         UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST DELETE_SUBSCRIPTIONGROUP UPDATE_BROKER_CONFIG \
         SET_QUOTA DELETE_QUOTA PREPARE_QUEUES SET_DECOMMISSION_STATE IMPORT_MESSAGES \
         UPDATE_AND_CREATE_ACL_CONFIG DELETE_ACL_CONFIG UPDATE_GLOBAL_WHITE_ADDRS_CONFIG \
         AUTH_CREATE_USER AUTH_UPDATE_USER AUTH_DELETE_USER AUTH_CREATE_ACL AUTH_UPDATE_ACL \
         AUTH_DELETE_ACL RESUME_CHECK_HALF_MESSAGE END_LOST_TAIL CLEAN_UNUSED_TOPIC \
         EXPORT_MESSAGES CONFIRM_EXPORT CHANGE_ACCOUNTS",
    ),
    // `Exemption::QueueLock`
    (Status::SUCCESS, "LOCK_BATCH_MQ UNLOCK_BATCH_MQ"),
    // `Exemption::PopLease`
    (Status::SUCCESS, "POP_MESSAGE ACK_MESSAGE BATCH_ACK_MESSAGE RENEW_LEASES DEAD_LETTER_POPPED"),
    // `Exemption::AutomaticCreation`, and the commit of a pull, which has no response of its own
    (Status::SUCCESS, "AUTO_CREATE_TOPIC HEART_BEAT PULL_MESSAGE LITE_PULL_MESSAGE"),
    // This broker has no bucket, so `backup/histories.rs` covers these requests.
    (Status::SYSTEM_ERROR, "START_TIER_HISTORY DELETE_TIER_HISTORY"),
];

/// The requests that must not append to the log.
const UNCHANGING: &str = "CHECK_PERMISSIONS QUERY_CONSUMER_OFFSET GET_ALL_CONSUMER_OFFSET \
    GET_ALL_DELAY_OFFSET GET_TOPIC_STATS_INFO GET_CONSUME_STATS GET_POP_LAG GET_POP_HISTORY \
    QUERY_CONSUME_TIME_SPAN QUERY_CORRECTION_OFFSET GET_BROKER_CONSUME_STATS CHECK_CLIENT_CONFIG \
    POLLING_INFO SEARCH_OFFSET_BY_TIMESTAMP GET_MAX_OFFSET GET_MIN_OFFSET \
    GET_EARLIEST_MSG_STORETIME GET_CONSUMER_CONNECTION_LIST GET_PRODUCER_CONNECTION_LIST \
    QUERY_TOPIC_CONSUME_BY_WHO GET_ALL_PRODUCER_INFO QUERY_TOPICS_BY_CONSUMER \
    QUERY_SUBSCRIPTION_BY_CONSUMER GET_ALL_TOPIC_CONFIG GET_SYSTEM_TOPIC_LIST_FROM_BROKER \
    GET_TOPIC_CONFIG GET_ALL_SUBSCRIPTIONGROUP_CONFIG GET_ALL_MESSAGE_REQUEST_MODE \
    GET_SUBSCRIPTIONGROUP_CONFIG GET_BROKER_CONFIG VIEW_BROKER_STATS_DATA GET_BROKER_RUNTIME_INFO \
    GET_BROKER_HA_STATUS GET_BROKER_CLUSTER_ACL_INFO GET_BROKER_CLUSTER_ACL_CONFIG QUERY_MESSAGE \
    VIEW_MESSAGE_BY_ID QUERY_CONSUME_QUEUE NOTIFICATION LIST_DELAYED LIST_TRANSACTIONS \
    GET_CONSUMER_LIST_BY_GROUP GET_CONSUMER_RUNNING_INFO INVOKE_BROKER_TO_GET_CONSUMER_STATUS \
    CONSUME_MESSAGE_DIRECTLY UNREGISTER_CLIENT PROMOTE_BROKER CHANGE_MEMBERS AUTH_GET_USER \
    AUTH_LIST_USER AUTH_GET_ACL AUTH_LIST_ACL EXPLAIN_ACCESS GET_QUOTAS QUERY_ASSIGNMENT \
    GET_DECOMMISSION_STATUS GET_BACKUP_END GET_TIER_STATUS DELETE_EXPIRED_COMMITLOG \
    CLEAN_EXPIRED_CONSUMEQUEUE";

fn contains(names: &str, code: Code) -> bool {
    names.split(' ').any(|name| Some(name) == code.name())
}

/// Runs `scenario` with an administrator's client, the header fields of [`populate`] and a closure
/// that kills the slave.
fn with_pair(scenario: impl AsyncFnOnce(&Scene, &Value, &dyn Fn())) {
    let master = BrokerConfig {
        role: Role::SyncMaster,
        ha_listen: Some("broker:10912".to_owned()),
        ha_optional: false,
        transaction_timeout_ms: 600_000,
        transaction_checks_max: 0,
        ..config_with_acl()
    };
    run_with_file(790, master, Some((FILE, ACCOUNTS)), async |scene| {
        let node = scene.control.node("slave");
        scene.control.lay_file(&node, FILE, ACCOUNTS.as_bytes()).unwrap();
        let slave = BrokerConfig {
            listen: "slave:10911".to_owned(),
            id: 1,
            configured_id: 1,
            role: Role::Slave,
            ha_listen: Some("slave:10912".to_owned()),
            ha_master: Some("broker:10912".to_owned()),
            metrics_listen: None,
            ..scene.config.clone()
        };
        spawn_broker(&scene.control, &node, slave);
        scene.control.sleep(3 * SECOND).await;
        let (root, _) = connect(&scene, "the-root");
        let fields = populate(&root).await;
        scenario(&root, &fields, &|| scene.control.kill(&node)).await;
    });
}

/// Creates what a sample needs in order to have an effect, and returns the adjusted request.
async fn prepare(root: &Scene, fields: &Value, sample: RemotingCommand) -> RemotingCommand {
    let code = sample.request_code();
    match code {
        Code::ACK_MESSAGE | Code::DEAD_LETTER_POPPED | Code::CHANGE_MESSAGE_INVISIBLETIME => {
            let header = PopMessageRequestHeader { invisible_time: 60_000, ..pop::header() };
            root.send("leased").await;
            let lease = pop::pop_with(root, &header).await[0].ack();
            with_fields(sample, &json!({ "offset": lease.offset, "extraInfo": lease.extra_info }))
        }
        Code::POP_MESSAGE => {
            root.send("leased").await;
            sample
        }
        Code::AUTO_CREATE_TOPIC => with_fields(sample, &json!({ "topic": "New" })),
        Code::INVOKE_BROKER_TO_RESET_OFFSET => with_fields(sample, &json!({ "offset": 0 })),
        Code::UPDATE_BROKER_CONFIG => sample.with_body("transactionCheckMax=7"),
        Code::AUTH_DELETE_ACL => {
            let create = samples(fields).into_iter().find(|it| it.code == Code::AUTH_CREATE_ACL.0);
            succeed(root, create.unwrap()).await;
            sample
        }
        Code::RESUME_CHECK_HALF_MESSAGE => {
            let half = half_header("\u{2}UNIQ_KEY\u{1}R\u{2}CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}1");
            root.send_as(&half, "unresolved").await;
            root.control.sleep(5 * SECOND).await;
            let topic = topic::TRANS_CHECK_MAX_TIME.into();
            let pulled = root.pull_as(PullMessageRequestHeader { topic, ..pull_header(0) }).await;
            let aside = &pulled.messages[0];
            let id = message_id::encode(aside.store_host, aside.physical_offset);
            with_fields(sample, &json!({ "msgId": id }))
        }
        Code::IMPORT_MESSAGES | Code::CONFIRM_EXPORT => {
            set_decommission_state(root, "draining").await;
            set_decommission_state(root, "closed").await;
            let batch = succeed(root, request(Code::EXPORT_MESSAGES, fields)).await.body;
            assert_eq!(MovedMessage::decode_all(batch.clone()).unwrap().len(), 1);
            if code == Code::IMPORT_MESSAGES {
                set_decommission_state(root, "off").await;
            }
            sample.with_body(batch)
        }
        _ => sample,
    }
}

async fn set_decommission_state(root: &Scene, state: &str) {
    let body = json!({ "broker": "broker-a", "state": state }).to_string();
    succeed(root, request(Code::SET_DECOMMISSION_STATE, &json!({})).with_body(body)).await;
}

async fn log_end(root: &Scene) -> u64 {
    let status = succeed(root, request(Code::GET_BROKER_HA_STATUS, &json!({}))).await;
    let status: Value = serde_json::from_slice(&status.body).unwrap();
    status["masterCommitLogMaxOffset"].as_u64().unwrap()
}

/// Kills the slave, and stores a commit that only the master has.
async fn lose_slave(root: &Scene, kill_slave: &dyn Fn()) {
    kill_slave();
    root.control.sleep(SECOND).await;
    let response = root.request(Code::UPDATE_CONSUMER_OFFSET, &commit_header("other", 1)).await;
    assert_eq!(response.response_code(), Status::SLAVE_NOT_AVAILABLE);
}

#[test]
fn every_change_has_the_response_code_of_its_row() {
    let mut failures = Vec::new();
    for (index, code) in samples(&json!({})).iter().map(RemotingCommand::request_code).enumerate() {
        let Some((expected, _)) = CHANGES.iter().find(|(_, names)| contains(names, code)) else {
            failures.extend((!contains(UNCHANGING, code)).then(|| format!("{code} has no row")));
            continue;
        };
        with_pair(async |root, fields, kill_slave| {
            let sample = prepare(root, fields, samples(fields).swap_remove(index)).await;
            lose_slave(root, kill_slave).await;
            let response = root.ask(sample.clone()).await;
            let (status, remark) = (response.response_code(), &response.remark);
            if status != *expected {
                failures.push(format!("{code} returned {status} {remark:?}, not {expected}"));
            }
            // The repetition finds its change in the state, but the slave still lacks it.
            let repeated = root.ask(sample).await.response_code();
            if status != Status::SUCCESS && repeated == Status::SUCCESS {
                failures.push(format!("{code} succeeded when it was repeated"));
            }
        });
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn rejected_resumption_stores_no_half_message() {
    with_pair(async |root, fields, kill_slave| {
        let resume = prepare(root, fields, request(Code::RESUME_CHECK_HALF_MESSAGE, fields)).await;
        lose_slave(root, kill_slave).await;
        let before = log_end(root).await;
        assert_eq!(root.ask(resume).await.response_code(), Status::SLAVE_NOT_AVAILABLE);
        assert_eq!(log_end(root).await, before, "each repetition would add a transaction");
    });
}

#[test]
fn other_requests_append_nothing() {
    with_pair(async |root, fields, kill_slave| {
        lose_slave(root, kill_slave).await;
        // The broker records its own progress during this time.
        root.control.sleep(11 * SECOND).await;
        for sample in
            samples(fields).into_iter().filter(|it| contains(UNCHANGING, it.request_code()))
        {
            let (code, before) = (sample.request_code(), log_end(root).await);
            root.ask(sample).await;
            root.control.sleep(SECOND / 4).await;
            assert_eq!(log_end(root).await, before, "{code} needs a row in `CHANGES`");
        }
    });
}
