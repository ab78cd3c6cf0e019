//! Determines what a request requires: permissions on its topics and groups, an administrator, or
//! any valid account.
//!
//! A request that reads messages or changes the state of a topic or group requires a permission on
//! that topic or group. Requests that only read names, offsets and statistics require a valid
//! account. All other requests, including unknown ones, require an administrator.

use std::fmt;

use message::{MessageQueue, group, topic};
use protocol::body::{
    BatchAck, BatchAckMessageRequestBody, HeartbeatData, LockBatchRequestBody,
    QueryAssignmentRequestBody, SetMessageRequestModeRequestBody, UnlockBatchRequestBody,
};
use protocol::header::QueryConsumerOffsetRequestHeader;
use protocol::{RemotingCommand, RequestCode};

use crate::rights::Right;

/// The object of a permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resource {
    /// A topic.
    Topic(String),
    /// A consumer group, including its retry topic.
    Group(String),
}

impl Resource {
    /// Returns the resource for a topic name. A retry topic maps to its group.
    pub fn topic(name: &str) -> Self {
        match name.strip_prefix(topic::RETRY_PREFIX) {
            Some(group) => Self::Group(group.to_owned()),
            None => Self::Topic(name.to_owned()),
        }
    }

    /// Returns the resource for a group name, which may also be given as the group's retry topic.
    pub fn group(name: &str) -> Self {
        Self::Group(name.strip_prefix(topic::RETRY_PREFIX).unwrap_or(name).to_owned())
    }

    /// Returns true if the resource contains the data or state of other topics: a system topic for
    /// delayed messages, transactions or traces, or a group that stores the broker's own progress.
    /// See [`Account::may`](crate::Account::may) for the rules that apply to these resources.
    pub fn is_shared(&self) -> bool {
        const SHARED: [&str; 5] = [
            topic::SCHEDULE,
            topic::TRANS_HALF,
            topic::TRANS_OP_HALF,
            topic::TRANS_CHECK_MAX_TIME,
            topic::TRACE,
        ];
        match self {
            Self::Topic(name) => {
                SHARED.contains(&&**name) || name.starts_with(topic::SYSTEM_PREFIX)
            }
            Self::Group(name) => name == group::TRANSACTION || name == group::DECOMMISSION,
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(to, "topic {name}"),
            Self::Group(name) => write!(to, "group {name}"),
        }
    }
}

/// The authorization that a request requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wants {
    /// Any valid account.
    Account,
    /// An administrator.
    Admin,
    /// All of these permissions.
    Rights(Vec<(Resource, Right)>),
}

/// A class of requests that name their topics and groups in the same way and need the same
/// permissions on them. [`Permission::wants`] applies the class to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Permission {
    /// Any valid account. Requests that identify a message by its offset are also checked with
    /// [`Acl::check_message`](crate::Acl::check_message).
    Account,
    /// An administrator.
    Admin,
    /// PUB on the topic of a send.
    Publish,
    /// PUB on the topic of a recalled message.
    Recall,
    /// SUB on the `topic` field.
    ReadTopic,
    /// SUB on the `topic` and `consumerGroup` fields.
    Consume,
    /// SUB on the `consumerGroup` field.
    Group,
    /// SUB on the `group` field.
    SendBack,
    /// SUB on the `topic` and `group` fields.
    ResetOffset,
    /// SUB on the `topic`, `srcGroup` and `destGroup` fields. Cloning the offsets of all topics
    /// requires an administrator.
    CloneOffset,
    /// SUB on every consumer group and subscribed topic in a heartbeat. An account that has no
    /// permission at all cannot register as a producer either.
    Heartbeat,
    /// SUB on the group and the topics in the body of a lock request.
    Lock,
    /// SUB on the group and the topics in the body of an unlock request.
    Unlock,
    /// SUB on every topic and group in the body of a batch acknowledgement.
    BatchAck,
    /// PUB on the topic of a reply message.
    Reply,
    /// SUB on the `consumerGroup` field, unless the client leaves only a producer group.
    Unregister,
    /// SUB on the `group` field of a request for the offsets of a group's consumers.
    ConsumerStatus,
    /// SUB on the topic and group in the body of an assignment query.
    Assignment,
    /// SUB on the topic and group in the body of a request that selects pull or POP mode.
    RequestMode,
}

impl Permission {
    /// Returns the authorization that `request` requires as a member of this class.
    ///
    /// A missing header field is checked as an empty name, so omitting a field never skips a check.
    /// A malformed body requires only an account, because the broker's handler uses the same
    /// decoder and rejects the request.
    pub fn wants(self, request: &RemotingCommand) -> Wants {
        let field = |name: &str| request.ext_fields.get(name).unwrap_or_default();
        let topic = || Resource::topic(field("topic"));
        let group = |name: &str| Resource::group(field(name));
        let body = &request.body;
        match self {
            Self::Consume if acknowledges_pop_retry(request) => Self::Group.wants(request),
            Self::Account => Wants::Account,
            Self::Admin => Wants::Admin,
            // The broker accepts long and short field names under every send code.
            Self::Publish | Self::Reply => {
                let mut names = vec![field("topic"), field("b")];
                if names.iter().any(|name| !name.is_empty()) {
                    names.retain(|name| !name.is_empty());
                }
                Wants::Rights(names.into_iter().map(|name| sends(Resource::topic(name))).collect())
            }
            Self::Recall => Wants::Rights(vec![sends(topic())]),
            Self::ReadTopic => subscribes([topic()]),
            Self::Consume => subscribes([topic(), group("consumerGroup")]),
            Self::Unregister if field("consumerGroup").is_empty() => Wants::Rights(Vec::new()),
            Self::Group | Self::Unregister => subscribes([group("consumerGroup")]),
            Self::SendBack | Self::ConsumerStatus => subscribes([group("group")]),
            Self::ResetOffset => subscribes([topic(), group("group")]),
            Self::CloneOffset if field("topic").trim().is_empty() => Wants::Admin,
            Self::CloneOffset => subscribes([topic(), group("srcGroup"), group("destGroup")]),
            Self::Heartbeat => HeartbeatData::decode(body)
                .map_or(Wants::Account, |heartbeat| Wants::Rights(in_heartbeat(&heartbeat))),
            Self::Lock => LockBatchRequestBody::decode(body)
                .map_or(Wants::Account, |body| locks(&body.consumer_group, &body.mq_set)),
            Self::Unlock => UnlockBatchRequestBody::decode(body)
                .map_or(Wants::Account, |body| locks(&body.consumer_group, &body.mq_set)),
            Self::BatchAck => BatchAckMessageRequestBody::decode(body)
                .map_or(Wants::Account, |body| Wants::Rights(in_batch_ack(&body.acks))),
            Self::Assignment => QueryAssignmentRequestBody::decode(body)
                .map_or(Wants::Account, |body| consumes(&body.topic, &body.consumer_group)),
            Self::RequestMode => SetMessageRequestModeRequestBody::decode(body)
                .map_or(Wants::Account, |body| consumes(&body.topic, &body.consumer_group)),
        }
    }

    /// Returns the class of a request. An offset query that can commit offsets is a consumer's request.
    pub(crate) fn for_request(request: &RemotingCommand) -> Self {
        let code = request.request_code();
        let may_commit = code == RequestCode::QUERY_CONSUMER_OFFSET
            && request.ext_fields.get(QueryConsumerOffsetRequestHeader::START_AT_END).is_some();
        if may_commit { Self::Consume } else { Self::for_code(code) }
    }

    /// Returns the class of a request code. This is the only table of permissions, and a code that
    /// it does not list requires an administrator.
    pub fn for_code(code: RequestCode) -> Self {
        match code {
            RequestCode::SEND_MESSAGE
            | RequestCode::SEND_MESSAGE_V2
            | RequestCode::SEND_BATCH_MESSAGE
            | RequestCode::AUTO_CREATE_TOPIC => Self::Publish,
            RequestCode::SEND_REPLY_MESSAGE | RequestCode::SEND_REPLY_MESSAGE_V2 => Self::Reply,
            RequestCode::RECALL_MESSAGE => Self::Recall,
            RequestCode::QUERY_MESSAGE | RequestCode::QUERY_CONSUME_QUEUE => Self::ReadTopic,
            RequestCode::CONSUMER_SEND_MSG_BACK => Self::SendBack,
            RequestCode::PULL_MESSAGE
            | RequestCode::LITE_PULL_MESSAGE
            | RequestCode::UPDATE_CONSUMER_OFFSET
            | RequestCode::POP_MESSAGE
            | RequestCode::PEEK_MESSAGE
            | RequestCode::NOTIFICATION
            | RequestCode::ACK_MESSAGE
            | RequestCode::DEAD_LETTER_POPPED
            | RequestCode::CHANGE_MESSAGE_INVISIBLETIME => Self::Consume,
            RequestCode::GET_CONSUMER_LIST_BY_GROUP
            | RequestCode::GET_CONSUMER_RUNNING_INFO
            | RequestCode::CONSUME_MESSAGE_DIRECTLY => Self::Group,
            RequestCode::UNREGISTER_CLIENT => Self::Unregister,
            RequestCode::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => Self::ConsumerStatus,
            RequestCode::INVOKE_BROKER_TO_RESET_OFFSET => Self::ResetOffset,
            RequestCode::CLONE_GROUP_OFFSET => Self::CloneOffset,
            RequestCode::HEART_BEAT => Self::Heartbeat,
            RequestCode::LOCK_BATCH_MQ => Self::Lock,
            RequestCode::UNLOCK_BATCH_MQ => Self::Unlock,
            RequestCode::BATCH_ACK_MESSAGE | RequestCode::RENEW_LEASES => Self::BatchAck,
            RequestCode::QUERY_ASSIGNMENT => Self::Assignment,
            RequestCode::SET_MESSAGE_REQUEST_MODE => Self::RequestMode,
            RequestCode::VIEW_MESSAGE_BY_ID
            | RequestCode::END_TRANSACTION
            | RequestCode::QUERY_CONSUMER_OFFSET
            | RequestCode::SEARCH_OFFSET_BY_TIMESTAMP
            | RequestCode::GET_MAX_OFFSET
            | RequestCode::GET_MIN_OFFSET
            | RequestCode::GET_EARLIEST_MSG_STORETIME
            | RequestCode::CHECK_CLIENT_CONFIG
            | RequestCode::GET_ALL_CONSUMER_OFFSET
            | RequestCode::GET_ALL_DELAY_OFFSET
            | RequestCode::GET_ALL_TOPIC_CONFIG
            | RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG
            | RequestCode::GET_ALL_MESSAGE_REQUEST_MODE
            | RequestCode::GET_BROKER_CONFIG
            | RequestCode::GET_BROKER_RUNTIME_INFO
            | RequestCode::GET_BROKER_CLUSTER_ACL_INFO
            | RequestCode::GET_BROKER_HA_STATUS
            | RequestCode::GET_TOPIC_STATS_INFO
            | RequestCode::GET_CONSUMER_CONNECTION_LIST
            | RequestCode::GET_PRODUCER_CONNECTION_LIST
            | RequestCode::GET_ALL_PRODUCER_INFO
            | RequestCode::GET_CONSUME_STATS
            | RequestCode::GET_POP_LAG
            | RequestCode::GET_POP_HISTORY
            | RequestCode::GET_BROKER_CONSUME_STATS
            | RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_BROKER
            | RequestCode::QUERY_TOPIC_CONSUME_BY_WHO
            | RequestCode::QUERY_CONSUME_TIME_SPAN
            | RequestCode::QUERY_CORRECTION_OFFSET
            | RequestCode::QUERY_TOPICS_BY_CONSUMER
            | RequestCode::QUERY_SUBSCRIPTION_BY_CONSUMER
            | RequestCode::GET_TOPIC_CONFIG
            | RequestCode::GET_SUBSCRIPTIONGROUP_CONFIG
            | RequestCode::VIEW_BROKER_STATS_DATA
            | RequestCode::CHECK_PERMISSIONS
            | RequestCode::POLLING_INFO => Self::Account,
            _ => Self::Admin,
        }
    }
}

/// Returns the authorization that `request` requires, according to [`Permission::for_code`].
pub fn wants(request: &RemotingCommand) -> Wants {
    Permission::for_request(request).wants(request)
}

/// Returns the permission needed to send to a resource. Sending to a retry topic requires SUB on
/// its group.
pub(crate) fn sends(to: Resource) -> (Resource, Right) {
    let right = if matches!(to, Resource::Group(_)) { Right::Sub } else { Right::Pub };
    (to, right)
}

fn subscribes(resources: impl IntoIterator<Item = Resource>) -> Wants {
    Wants::Rights(resources.into_iter().map(|resource| (resource, Right::Sub)).collect())
}

fn consumes(topic: &str, group: &str) -> Wants {
    subscribes([Resource::topic(topic), Resource::group(group)])
}

fn locks(group: &str, queues: &[MessageQueue]) -> Wants {
    let topics = queues.iter().map(|queue| Resource::topic(&queue.topic));
    subscribes(std::iter::once(Resource::group(group)).chain(topics))
}

fn in_batch_ack(acks: &[BatchAck]) -> Vec<(Resource, Right)> {
    let resources =
        |ack: &BatchAck| [Resource::topic(&ack.topic), Resource::group(&ack.consumer_group)];
    acks.iter().flat_map(resources).map(|resource| (resource, Right::Sub)).collect()
}

/// Returns true if the request changes a lease in a POP retry topic of its own group. The request
/// exposes no message and affects no other group, so it needs only the permission on the group.
fn acknowledges_pop_retry(request: &RemotingCommand) -> bool {
    let field = |name: &str| request.ext_fields.get(name).unwrap_or_default();
    [
        RequestCode::ACK_MESSAGE,
        RequestCode::CHANGE_MESSAGE_INVISIBLETIME,
        RequestCode::DEAD_LETTER_POPPED,
    ]
    .contains(&request.request_code())
        && topic::pop_retry_origin(field("topic"), field("consumerGroup")).is_some()
}

fn in_heartbeat(heartbeat: &HeartbeatData) -> Vec<(Resource, Right)> {
    let mut wanted = Vec::new();
    for consumer in &heartbeat.consumer_data_set {
        wanted.push((Resource::group(&consumer.group_name), Right::Sub));
        let topics = consumer.subscription_data_set.iter();
        wanted.extend(topics.map(|wants| (Resource::topic(&wants.topic), Right::Sub)));
    }
    wanted
}

#[cfg(test)]
mod tests {
    use protocol::body::{ConsumerData, SubscriptionData};

    use super::*;

    fn request(code: RequestCode, fields: &[(&str, &str)]) -> RemotingCommand {
        let mut request = RemotingCommand::request_without_header(code);
        request.ext_fields = fields.iter().copied().collect();
        request
    }

    fn wanted(code: RequestCode, fields: &[(&str, &str)]) -> String {
        match wants(&request(code, fields)) {
            Wants::Rights(rights) => {
                let text = |(of, right): &(Resource, Right)| format!("{right} {of}");
                rights.iter().map(text).collect::<Vec<_>>().join(", ")
            }
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn requests_require_permissions_on_named_resources() {
        for (code, fields, expected) in [
            (RequestCode::SEND_MESSAGE_V2, &[("a", "p"), ("b", "T")][..], "PUB topic T"),
            (RequestCode::SEND_MESSAGE, &[("group", "g"), ("topic", "%RETRY%g")], "SUB group g"),
            (RequestCode::SEND_BATCH_MESSAGE, &[("b", "T")], "PUB topic T"),
            (
                RequestCode::PULL_MESSAGE,
                &[("consumerGroup", "g"), ("topic", "T")],
                "SUB topic T, SUB group g",
            ),
            (
                RequestCode::ACK_MESSAGE,
                &[("consumerGroup", "g"), ("topic", "%RETRY%g_T")],
                "SUB group g",
            ),
            (
                RequestCode::POP_MESSAGE,
                &[("consumerGroup", "g"), ("topic", "%RETRY%g_T")],
                "SUB group g_T, SUB group g",
            ),
            (RequestCode::CONSUMER_SEND_MSG_BACK, &[("group", "g")], "SUB group g"),
            (RequestCode::UNREGISTER_CLIENT, &[("producerGroup", "p")], ""),
            (RequestCode::UNREGISTER_CLIENT, &[("consumerGroup", "")], ""),
            (RequestCode::UNREGISTER_CLIENT, &[("consumerGroup", "g")], "SUB group g"),
            (RequestCode::PULL_MESSAGE, &[("topic", "T")], "SUB topic T, SUB group "),
            (RequestCode::CLONE_GROUP_OFFSET, &[("srcGroup", "g"), ("destGroup", "h")], "Admin"),
            (RequestCode::UPDATE_AND_CREATE_TOPIC, &[("topic", "T")], "Admin"),
            (RequestCode::GET_BROKER_CONFIG, &[], "Account"),
            (RequestCode(4_711), &[], "Admin"),
        ] {
            assert_eq!(wanted(code, fields), expected, "{code}");
        }
    }

    #[test]
    fn heartbeat_requires_permission_on_every_subscription() {
        let topic = |topic: &str| SubscriptionData { topic: topic.into(), ..Default::default() };
        let consumer = ConsumerData {
            group_name: "g".into(),
            subscription_data_set: vec![topic("T"), topic("%RETRY%g")],
            ..ConsumerData::default()
        };
        let data = HeartbeatData { consumer_data_set: vec![consumer], ..HeartbeatData::default() };
        let beat = request(RequestCode::HEART_BEAT, &[]).with_body(data.encode());
        let group = (Resource::Group("g".into()), Right::Sub);
        let expected = vec![group.clone(), (Resource::Topic("T".into()), Right::Sub), group];
        assert_eq!(wants(&beat), Wants::Rights(expected));
    }

    #[test]
    fn names_in_the_body_take_precedence_over_header_fields() {
        let body = r#"{"topic":"T","consumerGroup":"g","mqSet":[{"topic":"T","queueId":0}]}"#;
        for code in [
            RequestCode::SET_MESSAGE_REQUEST_MODE,
            RequestCode::QUERY_ASSIGNMENT,
            RequestCode::LOCK_BATCH_MQ,
            RequestCode::UNLOCK_BATCH_MQ,
        ] {
            let own = request(code, &[("topic", "Own"), ("consumerGroup", "own")]);
            let Wants::Rights(rights) = wants(&own.with_body(body)) else { panic!("{code}") };
            for resource in [Resource::topic("T"), Resource::group("g")] {
                assert!(rights.contains(&(resource, Right::Sub)), "{code}: {rights:?}");
            }
        }
    }

    /// A new request code requires an administrator until it is explicitly classified.
    #[test]
    fn codes_that_change_the_broker_require_an_administrator() {
        let admin: Vec<i32> = RequestCode::ALL
            .iter()
            .filter(|code| wants(&request(**code, &[])) == Wants::Admin)
            .map(|code| code.0)
            .collect();
        for code in
            [17, 25, 50, 51, 53, 54, 200, 207, 215, 225, 306, 316, 323, 329, 330_001, 330_010]
        {
            assert!(admin.contains(&code), "{code}");
        }
    }
}
