//! Determines the actions and resources that a request requires.
//!
//! [`Permission::for_code`] divides the requests into classes, and this table refines them. A
//! request that it does not list needs Get on the cluster if its class is `Account`, and Update on
//! the cluster if its class is `Admin`.

use protocol::body::{
    CheckClientRequestBody, CreateTopicListRequestBody, SubscriptionGroupConfig,
    SubscriptionGroupList,
};
use protocol::{RemotingCommand, RequestCode as Code};

use crate::action::Action::{Create, Delete, Get, List, Pub, Sub, Update};
use crate::action::{Action, Actions, Target};
use crate::rights::Right;
use crate::wants::{Permission, Wants};

/// One condition that the sender of a request must meet.
pub(crate) enum Requirement {
    /// Access to messages or to a group's progress, which [`access_actions`] specifies.
    Access(Target, Right),
    /// An administrative action.
    Manage(Target, Action),
    /// Reading names, settings or statistics, with the action or with one of the other actions.
    Inspect(Target, (Action, Actions)),
    /// Reading a broker's health, which every tool does first. Any permission is sufficient, unless
    /// a rule denies Get on the cluster.
    Status,
    /// A tool's pull, which uses no offsets of its group. A policy rule for the topic is sufficient,
    /// unless a rule denies the group.
    Browse { topic: Target, group: Target },
    /// Reading a list that the broker filters by permission, or the part for one topic. Get on any
    /// resource is sufficient, unless a rule denies Get on the cluster.
    FilteredList(Option<Target>),
    /// Querying a staging topic whose records the broker filters by permission. It needs no rule, but
    /// a denial with the topic's name or prefix applies.
    FilteredQuery(Target),
}

/// The `sysFlag` bit of a pull that also commits an offset.
const COMMIT_OFFSET: i32 = 1;

/// Returns true for the requests that no rule can allow, because they return or replace secret
/// keys, white lists or the messages of all topics.
pub(crate) fn requires_administrator(code: Code) -> bool {
    matches!(
        code,
        Code::UPDATE_AND_CREATE_ACL_CONFIG
            | Code::DELETE_ACL_CONFIG
            | Code::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG
            | Code::GET_BROKER_CLUSTER_ACL_CONFIG
            | Code::EXPORT_MESSAGES
            | Code::IMPORT_MESSAGES
            | Code::CONFIRM_EXPORT
    )
}

/// Returns the actions whose rules apply where a request with this code needs SUB in RocketMQ 4.9.
pub(crate) fn access_actions(code: Code, is_strict: bool) -> Actions {
    match code {
        Code::QUERY_MESSAGE
        | Code::VIEW_MESSAGE_BY_ID
        | Code::QUERY_CONSUME_QUEUE
        | Code::LIST_DELAYED
        | Code::GET_CONSUMER_LIST_BY_GROUP
        | Code::GET_CONSUMER_RUNNING_INFO
        | Code::INVOKE_BROKER_TO_GET_CONSUMER_STATUS => Actions::from(Sub) | Get,
        Code::INVOKE_BROKER_TO_RESET_OFFSET
        | Code::CLONE_GROUP_OFFSET
        | Code::SET_MESSAGE_REQUEST_MODE
            if is_strict =>
        {
            Update.into()
        }
        Code::INVOKE_BROKER_TO_RESET_OFFSET
        | Code::CLONE_GROUP_OFFSET
        | Code::SET_MESSAGE_REQUEST_MODE
        | Code::UPDATE_CONSUMER_OFFSET => Actions::from(Sub) | Update,
        _ => Sub.into(),
    }
}

/// Returns the requirement for a topic's route and settings, which all of its clients read.
pub(crate) fn describe_topic(topic: &str) -> Requirement {
    Requirement::Inspect(Target::topic(topic), (Get, Actions::from(Pub) | Sub))
}

/// Returns the requirements of a request to a server of `cluster`. A missing field is checked as an
/// empty name, which only a wildcard matches.
pub(crate) fn requirements(request: &RemotingCommand, cluster: &str) -> Vec<Requirement> {
    if protocol::access::is_query_by_destination(request) {
        let topic = request.ext_fields.get("topic").unwrap_or_default();
        return vec![Requirement::FilteredQuery(Target::topic(topic))];
    }
    if let Some(requirement) = tool_requirement(request) {
        return vec![requirement];
    }
    let permission = Permission::for_request(request);
    match permission.wants(request) {
        Wants::Rights(rights) => {
            rights.into_iter().map(|(it, right)| Requirement::Access(it.into(), right)).collect()
        }
        Wants::Admin => administrative(request, cluster),
        Wants::Account if permission == Permission::Account => informational(request, cluster),
        // The body is malformed, so the handler rejects the request.
        Wants::Account => Vec::new(),
    }
}

/// Returns the requirement of a request with which a tool reads the resources of its user.
fn tool_requirement(request: &RemotingCommand) -> Option<Requirement> {
    let field = |name: &str| request.ext_fields.get(name);
    match request.request_code() {
        Code::PULL_MESSAGE => {
            let group = field("consumerGroup")
                .filter(|name| message::group::treatment(name).is_browsing)?;
            let flags: i32 = field("sysFlag")?.parse().ok()?;
            let topic = Target::topic(field("topic")?);
            (flags & COMMIT_OFFSET == 0)
                .then(|| Requirement::Browse { topic, group: Target::group(group) })
        }
        Code::LIST_DELAYED => Some(Requirement::FilteredList(field("topic").map(Target::topic))),
        Code::LIST_TRANSACTIONS | Code::GET_QUOTAS => Some(Requirement::FilteredList(None)),
        _ => None,
    }
}

/// Returns the requirements of a request that only administrators may send in RocketMQ 4.9.
pub(crate) fn administrative(request: &RemotingCommand, cluster: &str) -> Vec<Requirement> {
    let (field, body) = (|name| request.ext_fields.get(name).unwrap_or_default(), &request.body);
    let (action, mut targets) = match request.request_code() {
        Code::UPDATE_AND_CREATE_TOPIC => (Create, vec![Target::topic(field("topic"))]),
        Code::UPDATE_AND_CREATE_TOPIC_LIST => {
            let all = CreateTopicListRequestBody::decode(body).into_iter();
            let all = all.flat_map(|it| it.topic_config_list);
            (Create, all.map(|it| Target::topic(&it.topic_name)).collect())
        }
        Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
            let all = SubscriptionGroupConfig::decode(body).into_iter();
            (Create, all.map(|it| Target::group(&it.group_name)).collect())
        }
        Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            let all = SubscriptionGroupList::decode(body).into_iter();
            let all = all.flat_map(|it| it.group_config_list);
            (Create, all.map(|it| Target::group(&it.group_name)).collect())
        }
        Code::DELETE_TOPIC_IN_BROKER | Code::DELETE_TOPIC_IN_NAMESRV | Code::PURGE_TOPIC => {
            (Delete, vec![Target::topic(field("topic"))])
        }
        Code::DELETE_SUBSCRIPTIONGROUP => (Delete, vec![Target::group(field("groupName"))]),
        Code::LIST_DELAYED
        | Code::LIST_TRANSACTIONS
        | Code::GET_DECOMMISSION_STATUS
        | Code::GET_QUOTAS
        | Code::GET_TIER_STATUS
        | Code::GET_BACKUP_END
        | Code::AUTH_GET_USER
        | Code::AUTH_LIST_USER
        | Code::AUTH_GET_ACL
        | Code::AUTH_LIST_ACL
        | Code::EXPLAIN_ACCESS => (Get, Vec::new()),
        _ => (Update, Vec::new()),
    };
    if targets.is_empty() {
        targets.push(Target::cluster(cluster));
    }
    targets.into_iter().map(|target| Requirement::Manage(target, action)).collect()
}

fn informational(request: &RemotingCommand, cluster: &str) -> Vec<Requirement> {
    let field = |name| request.ext_fields.get(name).unwrap_or_default();
    let (topic, group) = (|| Target::topic(field("topic")), |name| Target::group(field(name)));
    let get = |target| Requirement::Inspect(target, (Get, Actions::default()));
    let list = |target| Requirement::Inspect(target, (List, Actions::default()));
    let get_or_sub = |target| Requirement::Inspect(target, (Get, Sub.into()));
    match request.request_code() {
        // The broker checks the message that these requests name.
        Code::VIEW_MESSAGE_BY_ID | Code::END_TRANSACTION => Vec::new(),
        Code::GET_BROKER_RUNTIME_INFO | Code::GET_BROKER_HA_STATUS => vec![Requirement::Status],
        // The response contains only the denials that the sender would receive anyway.
        Code::CHECK_PERMISSIONS => Vec::new(),
        Code::GET_TOPIC_CONFIG => vec![describe_topic(field("topic"))],
        Code::GET_SUBSCRIPTIONGROUP_CONFIG => vec![get_or_sub(group("group"))],
        Code::CHECK_CLIENT_CONFIG => {
            let body = CheckClientRequestBody::decode(&request.body).unwrap_or_default();
            if message::group::treatment(&body.group).is_browsing {
                // A tool checks its filter before a pull that needs no rule for the group.
                vec![describe_topic(&body.subscription_data.topic)]
            } else {
                vec![get_or_sub(Target::group(&body.group))]
            }
        }
        Code::SEARCH_OFFSET_BY_TIMESTAMP
        | Code::GET_MAX_OFFSET
        | Code::GET_MIN_OFFSET
        | Code::GET_EARLIEST_MSG_STORETIME => vec![get_or_sub(topic())],
        Code::QUERY_CONSUMER_OFFSET | Code::POLLING_INFO => {
            vec![get_or_sub(topic()), get_or_sub(group("consumerGroup"))]
        }
        Code::GET_TOPIC_STATS_INFO | Code::QUERY_TOPIC_CONSUME_BY_WHO => vec![get(topic())],
        Code::GET_CONSUME_STATS | Code::GET_CONSUMER_CONNECTION_LIST | Code::GET_POP_LAG => {
            vec![get(group("consumerGroup"))]
        }
        Code::GET_POP_HISTORY => vec![get(topic()), get(group("consumerGroup"))],
        Code::QUERY_TOPICS_BY_CONSUMER => vec![get(group("group"))],
        Code::QUERY_CONSUME_TIME_SPAN | Code::QUERY_SUBSCRIPTION_BY_CONSUMER => {
            vec![get(topic()), get(group("group"))]
        }
        Code::QUERY_CORRECTION_OFFSET => vec![get(topic()), get(group("compareGroup"))],
        Code::GET_ALL_TOPIC_CONFIG | Code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => {
            vec![list(Target::topic(""))]
        }
        Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG
        | Code::GET_ALL_MESSAGE_REQUEST_MODE
        | Code::GET_ALL_CONSUMER_OFFSET
        | Code::GET_BROKER_CONSUME_STATS => vec![list(Target::group(""))],
        _ => vec![get(Target::cluster(cluster))],
    }
}
