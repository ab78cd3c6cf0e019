//! Summarizes an administrative change for the audit log.
//!
//! Only listed fields are included, because requests can contain secret keys and passwords.

use protocol::body::{
    AclInfo, CreateTopicListRequestBody, DecommissionRequestBody, Quota,
    SetMessageRequestModeRequestBody, SubscriptionGroupConfig, SubscriptionGroupList,
};
use protocol::{RemotingCommand, RequestCode};

/// The header fields that identify the object of a change or its new value.
const FIELDS: [&str; 21] = [
    "topic",
    "group",
    "groupName",
    "srcGroup",
    "destGroup",
    "queueId",
    "timestamp",
    "offset",
    "readQueueNums",
    "writeQueueNums",
    "perm",
    "msgId",
    "consumerGroup",
    "accessKey",
    "admin",
    "globalWhiteAddrs",
    "username",
    "subject",
    "resource",
    "change",
    "member",
];

/// Returns the objects that `request` changes, as `name=value` pairs.
pub(super) fn summarize(request: &RemotingCommand) -> String {
    let header =
        FIELDS.iter().filter_map(|name| Some(format!("{name}={}", request.ext_fields.get(name)?)));
    // The body comes first, so that irrelevant header fields cannot push it out of a truncated line.
    summarize_body(request).into_iter().chain(header).collect::<Vec<_>>().join(" ")
}

fn summarize_body(request: &RemotingCommand) -> Option<String> {
    let body = &request.body;
    Some(match request.request_code() {
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => {
            format!("group={}", SubscriptionGroupConfig::decode(body).ok()?.group_name)
        }
        RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST => {
            let groups = SubscriptionGroupList::decode(body).ok()?.group_config_list;
            list("groups", groups.iter().map(|group| group.group_name.as_str()))
        }
        RequestCode::UPDATE_AND_CREATE_TOPIC_LIST => {
            let topics = CreateTopicListRequestBody::decode(body).ok()?.topic_config_list;
            list("topics", topics.iter().map(|topic| topic.topic_name.as_str()))
        }
        RequestCode::UPDATE_AND_CREATE_ACL_CONFIG => {
            let accounts: Vec<acl::StoredAccount> = serde_json::from_slice(body).ok()?;
            list("accounts", accounts.iter().map(acl::StoredAccount::access_key))
        }
        RequestCode::SET_MESSAGE_REQUEST_MODE => {
            let body = SetMessageRequestModeRequestBody::decode(body).ok()?;
            format!("topic={} group={} mode={}", body.topic, body.consumer_group, body.mode)
        }
        RequestCode::AUTH_CREATE_ACL | RequestCode::AUTH_UPDATE_ACL => {
            let acl = AclInfo::decode(body).ok()?;
            let entries = acl.policies.iter().flat_map(|policy| &policy.entries);
            let rules = Vec::from_iter(
                entries
                    .map(|it| format!("{}:{}:{}", it.resource, it.decision, it.actions.join("|"))),
            );
            // The subject comes first, because the rules can fill the line.
            let subject = request.ext_fields.get("subject").unwrap_or(&acl.subject);
            format!("{subject} {}", list("rules", rules.iter().map(String::as_str)))
        }
        RequestCode::SET_DECOMMISSION_STATE => {
            format!("state={}", DecommissionRequestBody::decode(body).ok()?.state.name())
        }
        RequestCode::SET_QUOTA | RequestCode::DELETE_QUOTA => {
            let quota = Quota::decode(body).ok()?;
            let summary =
                format!("{}={} {}", quota.kind.name(), quota.name, quota.describe_limits());
            summary.trim_end().to_owned()
        }
        RequestCode::UPDATE_BROKER_CONFIG => {
            let lines = std::str::from_utf8(body).ok()?.lines().filter(|line| line.contains('='));
            let names = lines.filter_map(|line| line.trim().split(['=', ':', ' ', '\t']).next());
            list("settings", names)
        }
        _ => return None,
    })
}

fn list<'a>(label: &str, names: impl Iterator<Item = &'a str>) -> String {
    format!("{label}={}", names.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_names_the_object_and_omits_secrets() {
        for (code, fields, body, expected) in [
            (
                RequestCode::DELETE_TOPIC_IN_BROKER,
                &[("topic", "T"), ("Signature", "x")][..],
                "",
                "topic=T",
            ),
            (
                RequestCode::UPDATE_AND_CREATE_ACL_CONFIG,
                &[("accessKey", "shop"), ("secretKey", "x")],
                "",
                "accessKey=shop",
            ),
            (
                RequestCode::AUTH_CREATE_USER,
                &[("username", "shop")],
                r#"{"password":"x"}"#,
                "username=shop",
            ),
            (RequestCode::UPDATE_BROKER_CONFIG, &[], "a=x\nb = x\nc: x==\nx", "settings=a,b,c"),
            (
                RequestCode::SET_QUOTA,
                &[],
                r#"{"kind":"topic","name":"T","sendBytes":5}"#,
                "topic=T send-bytes=5",
            ),
            (
                RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP,
                &[],
                r#"{"groupName":"g"}"#,
                "group=g",
            ),
        ] {
            let mut request = RemotingCommand::request_without_header(code).with_body(body);
            request.ext_fields = fields.iter().copied().collect();
            assert_eq!(summarize(&request), expected);
        }
    }
}
