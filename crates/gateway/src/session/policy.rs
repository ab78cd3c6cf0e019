//! The treatment of each request code.

use protocol::{RequestCode, ResponseCode};

/// Returns true for the name server requests that the gateway serves.
pub(super) fn is_lookup(code: RequestCode) -> bool {
    matches!(code, RequestCode::GET_ROUTEINFO_BY_TOPIC | RequestCode::GET_BROKER_CLUSTER_INFO)
}

/// Returns true for the name server requests with which the dashboard and the exporter list topics.
pub(super) fn is_topic_list(code: RequestCode) -> bool {
    matches!(
        code,
        RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER
            | RequestCode::GET_TOPICS_BY_CLUSTER
            | RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_NS
    )
}

/// Returns true for the name server requests with which tools list, create and delete topics. The
/// key-value store has the settings of ordered topics.
pub(super) fn is_topic_admin(code: RequestCode) -> bool {
    matches!(
        code,
        RequestCode::PUT_KV_CONFIG
            | RequestCode::GET_KV_CONFIG
            | RequestCode::DELETE_KV_CONFIG
            | RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER
            | RequestCode::REGISTER_TOPIC_IN_NAMESRV
            | RequestCode::DELETE_TOPIC_IN_NAMESRV
            | RequestCode::GET_TOPICS_BY_CLUSTER
            | RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_NS
            | RequestCode::GET_UNIT_TOPIC_LIST
            | RequestCode::GET_HAS_UNIT_SUB_TOPIC_LIST
            | RequestCode::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST
    )
}

/// Returns true for all name server requests except lookups. A name server would attribute them to
/// the gateway's address.
pub(super) fn is_unsupported(code: RequestCode) -> bool {
    is_topic_admin(code)
        || matches!(
            code,
            RequestCode::GET_KVLIST_BY_NAMESPACE
                | RequestCode::REGISTER_BROKER
                | RequestCode::UNREGISTER_BROKER
                | RequestCode::BROKER_HEARTBEAT
                | RequestCode::GET_BROKER_MEMBER_GROUP
                | RequestCode::QUERY_DATA_VERSION
                | RequestCode::WIPE_WRITE_PERM_OF_BROKER
                | RequestCode::ADD_WRITE_PERM_OF_BROKER
                | RequestCode::UPDATE_NAMESRV_CONFIG
                | RequestCode::GET_NAMESRV_CONFIG
        )
}

/// Returns true if a second broker may receive the request.
pub(super) fn is_repeatable(code: RequestCode) -> bool {
    matches!(
        code,
        RequestCode::PULL_MESSAGE
            | RequestCode::LITE_PULL_MESSAGE
            | RequestCode::NOTIFICATION
            | RequestCode::QUERY_CONSUMER_OFFSET
            | RequestCode::GET_MAX_OFFSET
            | RequestCode::GET_MIN_OFFSET
            | RequestCode::SEARCH_OFFSET_BY_TIMESTAMP
            | RequestCode::GET_CONSUMER_LIST_BY_GROUP
            | RequestCode::HEART_BEAT
            | RequestCode::LOCK_BATCH_MQ
    )
}

/// Returns true if a switch or a shutdown waits for the response. A pop is usually a long poll, so
/// it would use up the whole wait.
pub(super) fn is_write(code: RequestCode) -> bool {
    !is_repeatable(code) && code != RequestCode::POP_MESSAGE
}

/// Returns true if the gateway's error would lose messages, so that the request must time out. Go
/// treats any response to a send-back as success.
pub(super) fn fails_silently(code: RequestCode) -> bool {
    code == RequestCode::CONSUMER_SEND_MSG_BACK || !code.allows_response(ResponseCode::SYSTEM_ERROR)
}

/// Returns the code of the earlier requests whose repetition would undo this request.
pub(super) fn undone_by(code: RequestCode) -> Option<RequestCode> {
    match code {
        RequestCode::UNREGISTER_CLIENT => Some(RequestCode::HEART_BEAT),
        RequestCode::UNLOCK_BATCH_MQ => Some(RequestCode::LOCK_BATCH_MQ),
        _ => None,
    }
}

/// Returns true if a replayed registration may succeed when it is retried after this response.
pub(super) fn is_transient(code: ResponseCode) -> bool {
    matches!(code, ResponseCode::SYSTEM_BUSY | ResponseCode::SERVICE_NOT_AVAILABLE)
}

/// Returns true if a follower must know that it receives the request instead of its leader.
pub(super) fn needs_fallback_remark(code: RequestCode) -> bool {
    matches!(
        code,
        RequestCode::PULL_MESSAGE
            | RequestCode::LITE_PULL_MESSAGE
            | RequestCode::GET_CONSUMER_LIST_BY_GROUP
            | RequestCode::QUERY_ASSIGNMENT
    )
}
