//! Dead letters, the pulls of tools, filtered lists and granting commands.

use acl::{Denial, Enforcement};
use protocol::{RemotingCommand, RequestCode as Code};

use crate::{SECRET, authorizer, request, signed};

/// Checks a request of a strict account that has these YAML keys.
fn check(keys: &str, code: Code, fields: &[(&str, &str)]) -> Result<(), Denial> {
    check_request(keys, request(code, fields))
}

fn check_request(keys: &str, request: RemotingCommand) -> Result<(), Denial> {
    let file = format!("accounts: [{{accessKey: u, secretKey: {SECRET}, strict: true, {keys}}}]");
    let acl = authorizer(&file, Enforcement::default());
    let request = signed(request, "u", SECRET);
    acl.authenticate(&request, [10, 0, 0, 7].into()).unwrap().check(&request)
}

#[test]
fn only_policy_rules_of_a_group_cover_its_dead_letters() {
    let fields = [("topic", "%DLQ%g")];
    for (keys, expected) in [
        ("policies: ['Group:g=ALLOW SUB']", true),
        ("policies: ['Group:h=ALLOW SUB']", false),
        ("groupPerms: [g=SUB]", false),
        ("defaultGroupPerm: SUB", false),
        ("policies: ['Group:g*=ALLOW SUB', '*=DENY ALL']", true),
        ("policies: ['Group:g=DEFAULT ALLOW SUB', 'Topic:*=DENY ALL']", false),
        ("policies: ['Group:*=ALLOW SUB', 'Topic:*=DENY ALL']", false),
        ("policies: ['Group:g=ALLOW SUB', 'Topic:%DLQ%*=DENY ALL']", false),
        ("policies: ['Group:g=DENY ALL', '*=ALLOW ALL']", false),
    ] {
        assert_eq!(check(keys, Code::QUERY_MESSAGE, &fields).is_ok(), expected, "{keys}");
    }
    let owner = "policies: ['Group:g=ALLOW ALL']";
    assert!(check(owner, Code::PURGE_TOPIC, &fields).is_ok());
    assert!(check(owner, Code::SEND_MESSAGE, &fields).is_err());
}

#[test]
fn a_tool_pulls_without_a_rule_for_its_group() {
    let reader = "policies: ['Topic:a=ALLOW SUB']";
    for (keys, group, flags, expected) in [
        (reader, "hotfire-consume", "4", true),
        (reader, "hotfire-consume", "5", false),
        (reader, "hotfire-other", "4", false),
        ("topicPerms: [a=SUB]", "hotfire-consume", "4", false),
        ("topicPerms: [a=SUB], defaultGroupPerm: SUB", "hotfire-consume", "4", true),
        ("policies: ['*=ALLOW GET']", "hotfire-consume", "4", false),
        ("policies: ['*=ALLOW SUB', 'Group:hotfire-*=DENY SUB']", "hotfire-dlq", "4", false),
    ] {
        let fields = [("topic", "a"), ("consumerGroup", group), ("sysFlag", flags)];
        let is_allowed = check(keys, Code::PULL_MESSAGE, &fields).is_ok();
        assert_eq!(is_allowed, expected, "{keys}, {group}, {flags}");
    }
}

#[test]
fn a_tool_checks_its_filter_without_a_rule_for_its_group() {
    for (topic, group, expected) in
        [("a", "hotfire-consume", true), ("b", "hotfire-consume", false), ("a", "g", false)]
    {
        let body = format!(r#"{{"group":"{group}","subscriptionData":{{"topic":"{topic}"}}}}"#);
        let request = request(Code::CHECK_CLIENT_CONFIG, &[]).with_body(body.into_bytes());
        let result = check_request("policies: ['Topic:a=ALLOW SUB']", request);
        assert_eq!(result.is_ok(), expected, "{topic}, {group}");
    }
}

#[test]
fn listing_the_delayed_messages_of_a_denied_topic_fails() {
    for (keys, expected) in [
        ("policies: ['Topic:a=ALLOW GET']", true),
        ("policies: ['Cluster:*=ALLOW GET']", true),
        ("policies: ['Topic:b=ALLOW GET']", false),
        ("policies: ['*=ALLOW GET', 'Topic:a=DENY ALL']", false),
        ("topicPerms: [a=SUB]", false),
    ] {
        assert_eq!(check(keys, Code::LIST_DELAYED, &[("topic", "a")]).is_ok(), expected, "{keys}");
    }
}

#[test]
fn the_granting_command_keeps_the_other_rules_of_the_resource() {
    for (keys, topic, expected) in [
        ("admin: false", "a", Some("--allow 'Topic:a=Pub'")),
        ("topicPerms: [a=SUB]", "a", Some("--allow 'Topic:a=Pub,Sub'")),
        (
            "policies: ['Topic:a=ALLOW GET', 'Topic:a=DENY DELETE']",
            "a",
            Some("--allow 'Topic:a=Pub,Get' --deny 'Topic:a=Delete'"),
        ),
        ("policies: ['Topic:a=DENY PUB']", "a", None),
        ("policies: ['Topic:a=ALLOW PUB@10.1.0.0/16']", "a", None),
        ("admin: false", "a' --admin '", None),
        ("admin: false", "a*", None),
        ("admin: false", "", None),
    ] {
        let remark = check(keys, Code::SEND_MESSAGE, &[("topic", topic)]).unwrap_err().remark();
        let options = remark
            .split_once("hotfire account update u ")
            .map(|(_, options)| options.trim_end_matches('"'));
        assert_eq!(options, expected, "{keys}, {topic}");
    }
}
