//! Sends every request and every gRPC call with each kind of ACL 2.0 account.
//!
//! A new request or method needs a row. A row lists the initials of the accounts that are not denied.

use broker::BrokerConfig;
use grpc::proto::{
    ClientType, Code as GrpcCode, DeadLetterRequest, EndTransactionRequest, HeartbeatRequest,
    MessageType, Method, QueryAssignmentRequest, RecallMessageRequest, Resolution, Resource,
    TerminationRequest, Time,
};
use protocol::RequestCode as Code;
use protocol::ResponseCode as Status;

use crate::access_every_request::{populate, samples};
use crate::access_scene::{ACCOUNTS, FILE, config_with_acl, connect, credentials, is_private};
use crate::grpc::{ADDRESS, with_grpc};
use crate::grpc_sessions::consumer_settings;
use crate::scene::{SECOND, TOPIC, run_with_file};
use crate::sdk::{Sdk, message, receive_request, system};

/// The accounts by initial: no rights, one topic, a read-only operator, the administrator of the team
/// that owns the requests' topics and groups, and the administrator of another team.
const USERS: [(char, &str, &str); 5] = [
    ('N', "none", ""),
    ('T', "one-topic", "'Topic:TopicTest=ALLOW PUB|SUB', 'Group:CG=ALLOW SUB'"),
    ('O', "operator", "'*=ALLOW GET|LIST'"),
    (
        'A',
        "team-admin",
        "'Topic:Topic*=ALLOW ALL', 'Topic:New=ALLOW ALL', 'Group:CG*=ALLOW ALL', \
         'Group:new=ALLOW ALL', 'Group:copy=ALLOW ALL', '*=ALLOW LIST'",
    ),
    ('X', "other-admin", "'Topic:other*=ALLOW ALL', 'Group:other*=ALLOW ALL', '*=ALLOW LIST'"),
];

/// The initials of the accounts that may send the space-separated requests.
const REQUESTS: [(&str, &str); 9] = [
    ("NTOAX", "CHECK_PERMISSIONS"),
    (
        "TA",
        "SEND_MESSAGE SEND_MESSAGE_V2 SEND_BATCH_MESSAGE SEND_REPLY_MESSAGE SEND_REPLY_MESSAGE_V2 \
         AUTO_CREATE_TOPIC RECALL_MESSAGE END_TRANSACTION PULL_MESSAGE LITE_PULL_MESSAGE \
         UPDATE_CONSUMER_OFFSET POP_MESSAGE NOTIFICATION ACK_MESSAGE BATCH_ACK_MESSAGE RENEW_LEASES \
         CHANGE_MESSAGE_INVISIBLETIME DEAD_LETTER_POPPED CONSUMER_SEND_MSG_BACK HEART_BEAT \
         UNREGISTER_CLIENT LOCK_BATCH_MQ UNLOCK_BATCH_MQ QUERY_ASSIGNMENT CONSUME_MESSAGE_DIRECTLY",
    ),
    (
        "TOA",
        "QUERY_MESSAGE VIEW_MESSAGE_BY_ID QUERY_CONSUME_QUEUE GET_CONSUMER_LIST_BY_GROUP \
         GET_CONSUMER_RUNNING_INFO INVOKE_BROKER_TO_GET_CONSUMER_STATUS QUERY_CONSUMER_OFFSET \
         SEARCH_OFFSET_BY_TIMESTAMP GET_MAX_OFFSET GET_MIN_OFFSET GET_EARLIEST_MSG_STORETIME \
         POLLING_INFO CHECK_CLIENT_CONFIG GET_TOPIC_CONFIG GET_SUBSCRIPTIONGROUP_CONFIG",
    ),
    ("TOAX", "GET_BROKER_RUNTIME_INFO GET_BROKER_HA_STATUS"),
    (
        "OA",
        "GET_TOPIC_STATS_INFO QUERY_TOPIC_CONSUME_BY_WHO GET_CONSUME_STATS GET_POP_LAG \
         GET_POP_HISTORY GET_CONSUMER_CONNECTION_LIST QUERY_TOPICS_BY_CONSUMER LIST_DELAYED \
         QUERY_SUBSCRIPTION_BY_CONSUMER QUERY_CONSUME_TIME_SPAN QUERY_CORRECTION_OFFSET",
    ),
    (
        "OAX",
        "GET_ALL_TOPIC_CONFIG GET_SYSTEM_TOPIC_LIST_FROM_BROKER GET_ALL_SUBSCRIPTIONGROUP_CONFIG \
         GET_ALL_MESSAGE_REQUEST_MODE GET_ALL_CONSUMER_OFFSET GET_BROKER_CONSUME_STATS \
         LIST_TRANSACTIONS GET_QUOTAS",
    ),
    (
        "O",
        "GET_BROKER_CONFIG VIEW_BROKER_STATS_DATA GET_ALL_DELAY_OFFSET GET_ALL_PRODUCER_INFO \
         GET_PRODUCER_CONNECTION_LIST GET_DECOMMISSION_STATUS \
         GET_BROKER_CLUSTER_ACL_INFO AUTH_GET_USER AUTH_LIST_USER AUTH_GET_ACL AUTH_LIST_ACL \
         GET_TIER_STATUS GET_BACKUP_END EXPLAIN_ACCESS",
    ),
    (
        "A",
        "UPDATE_AND_CREATE_TOPIC UPDATE_AND_CREATE_TOPIC_LIST UPDATE_AND_CREATE_SUBSCRIPTIONGROUP \
         UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST INVOKE_BROKER_TO_RESET_OFFSET CLONE_GROUP_OFFSET \
         SET_MESSAGE_REQUEST_MODE PURGE_TOPIC DELETE_TOPIC_IN_BROKER DELETE_SUBSCRIPTIONGROUP",
    ),
    (
        "",
        "UPDATE_BROKER_CONFIG RESUME_CHECK_HALF_MESSAGE DELETE_EXPIRED_COMMITLOG \
         CLEAN_EXPIRED_CONSUMEQUEUE CLEAN_UNUSED_TOPIC PROMOTE_BROKER CHANGE_MEMBERS PREPARE_QUEUES \
         SET_DECOMMISSION_STATE EXPORT_MESSAGES IMPORT_MESSAGES CONFIRM_EXPORT SET_QUOTA \
         DELETE_QUOTA START_TIER_HISTORY DELETE_TIER_HISTORY END_LOST_TAIL \
         UPDATE_AND_CREATE_ACL_CONFIG DELETE_ACL_CONFIG UPDATE_GLOBAL_WHITE_ADDRS_CONFIG \
         GET_BROKER_CLUSTER_ACL_CONFIG AUTH_CREATE_USER AUTH_UPDATE_USER AUTH_DELETE_USER \
         AUTH_CREATE_ACL AUTH_UPDATE_ACL AUTH_DELETE_ACL CHANGE_ACCOUNTS",
    ),
];

/// The initials of the accounts that may call each method. [`call`] lists all methods too, so a new
/// method does not compile.
const METHODS: [(&str, Method); 17] = [
    ("TOA", Method::QueryRoute),
    ("TOA", Method::QueryAssignment),
    ("TOA", Method::Telemetry),
    ("TA", Method::Heartbeat),
    ("TA", Method::SendMessage),
    ("TA", Method::ReceiveMessage),
    ("TA", Method::AckMessage),
    ("TA", Method::ChangeInvisibleDuration),
    ("TA", Method::ForwardMessageToDeadLetterQueue),
    ("TA", Method::EndTransaction),
    ("TA", Method::RecallMessage),
    // This method affects only the caller's own session.
    ("NTOAX", Method::NotifyClientTermination),
    // The endpoint rejects these methods as not implemented.
    ("NTOAX", Method::SyncLiteSubscription),
    ("NTOAX", Method::PullMessage),
    ("NTOAX", Method::UpdateOffset),
    ("NTOAX", Method::GetOffset),
    ("NTOAX", Method::QueryOffset),
];

fn accounts() -> String {
    let user = |(_, name, rules)| {
        format!("- {{accessKey: {name}, secretKey: 12345678, strict: true, policies: [{rules}]}}\n")
    };
    ACCOUNTS.to_owned() + &USERS.map(user).concat()
}

#[test]
fn every_request_is_allowed_for_exactly_the_accounts_in_its_row() {
    let config = BrokerConfig { transaction_timeout_ms: 600_000, ..config_with_acl() };
    run_with_file(780, config, Some((FILE, &accounts())), async |scene| {
        let (shop, _) = connect(&scene, "the-shop");
        let fields = populate(&shop).await;
        scene.control.sleep(11 * SECOND).await;
        let clients = USERS.map(|(initial, name, _)| (initial, connect(&scene, name).0));
        let mut failures = Vec::new();
        for sample in samples(&fields) {
            let code = sample.request_code();
            let has_code = |names: &str| names.split(' ').any(|it| Some(it) == code.name());
            let Some((row, _)) = REQUESTS.iter().find(|(_, names)| has_code(names)) else {
                failures.push(format!("{code} has no row in `REQUESTS`"));
                continue;
            };
            let is_trace = sample.ext_fields.get("topic") == Some(message::topic::TRACE);
            let is_producer =
                code == Code::HEART_BEAT && !sample.body.windows(2).any(|it| it == b"CG");
            // Every account that may send or consume anything may register and send traces.
            let expected = match code {
                Code::SEND_REPLY_MESSAGE | Code::SEND_REPLY_MESSAGE_V2 if is_trace => "",
                _ if is_trace || is_producer => "TAX",
                _ => row,
            };
            let mut allowed = String::new();
            for (initial, client) in &clients {
                let response = client.ask(sample.clone()).await;
                let is_denied = response.response_code() == Status::NO_PERMISSION
                    && response.remark.as_ref().is_some_and(|it| it.starts_with("[ACL]"));
                allowed.extend((!is_denied).then_some(*initial));
                assert!(!is_private(&response) || "TOA".contains(*initial), "{code}, {initial}");
                assert!(!response.body.windows(10).any(|it| it == b"\"12345678\""), "{code}");
            }
            if allowed != expected {
                failures.push(format!("{code} was allowed for {allowed:?}, not {expected:?}"));
            }
        }
        assert!(failures.is_empty(), "{failures:#?}");
    });
}

/// Calls `method` on the messages of `owner`, and returns the status.
async fn call(sdk: &Sdk, owner: &Sdk, method: Method, now_ms: u64) -> GrpcCode {
    let (topic, group) = (Resource::named(TOPIC), Resource::named("CG"));
    let leased = async || {
        owner.send(message("a", |_| ())).await;
        owner.receive(5).await.remove(0)
    };
    match method {
        Method::QueryRoute => sdk.route(TOPIC).await.status.unwrap().code(),
        Method::QueryAssignment => {
            sdk.code(method, QueryAssignmentRequest { topic, group, endpoints: None }).await
        }
        Method::Telemetry => sdk.telemetry(consumer_settings()).await.2.status.unwrap().code(),
        Method::Heartbeat => {
            let client_type = ClientType::Simple.into();
            sdk.code(method, HeartbeatRequest { group, client_type }).await
        }
        Method::SendMessage => sdk.try_send(message("a", |_| ())).await,
        Method::ReceiveMessage => {
            owner.send(message("a", |_| ())).await;
            sdk.try_receive(receive_request(TOPIC, 5)).await.0
        }
        Method::AckMessage => sdk.ack(&leased().await).await,
        Method::ChangeInvisibleDuration => sdk.hide(&leased().await, 60).await,
        Method::ForwardMessageToDeadLetterQueue => {
            let receipt_handle = system(&leased().await).receipt_handle().to_owned();
            sdk.code(method, DeadLetterRequest { group, topic, receipt_handle }).await
        }
        Method::EndTransaction => {
            let half = message("h", |it| it.set_message_type(MessageType::Transaction));
            let (transaction_id, message_id) = (owner.send(half).await.transaction_id, "h".into());
            let resolution = Resolution::Rollback.into();
            let end =
                EndTransactionRequest { topic, message_id, transaction_id, resolution, source: 1 };
            sdk.code(method, end).await
        }
        Method::RecallMessage => {
            let delayed = message("d", |it| {
                it.set_message_type(MessageType::Delay);
                it.delivery_timestamp = Some(Time::from_ms(now_ms + 3_600_000));
            });
            let recall_handle = owner.send(delayed).await.recall_handle;
            sdk.code(method, RecallMessageRequest { topic, recall_handle }).await
        }
        Method::NotifyClientTermination
        | Method::SyncLiteSubscription
        | Method::PullMessage
        | Method::UpdateOffset
        | Method::GetOffset
        | Method::QueryOffset => sdk.code(method, TerminationRequest { group }).await,
    }
}

#[test]
fn every_grpc_method_is_allowed_for_exactly_the_accounts_in_its_row() {
    run_with_file(781, with_grpc(config_with_acl()), Some((FILE, &accounts())), async |scene| {
        let connect =
            async |name| Sdk::connect(&scene.control, ADDRESS, Some(credentials(name))).await;
        let (owner, mut failures) = (connect("the-shop").await, Vec::new());
        owner.send(message("a", |_| ())).await;
        owner.receive(1).await;
        let clock = scene.control.runtime(&scene.client).clock;
        let now_ms = owner.run(|_| async move { clock.now_ms() }).await;
        for (expected, method) in METHODS {
            for (initial, name, _) in USERS {
                let code = call(&connect(name).await, &owner, method, now_ms).await;
                let is_expected = match expected.contains(initial) {
                    true => [GrpcCode::OK, GrpcCode::NOT_IMPLEMENTED].contains(&code),
                    false => code == GrpcCode::FORBIDDEN,
                };
                if !is_expected {
                    failures.push(format!("{method:?} returned {} to {name}", code.name()));
                }
            }
        }
        assert!(failures.is_empty(), "{failures:#?}");
    });
}
