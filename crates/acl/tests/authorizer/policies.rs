//! The evaluation and the editing of ACL 2.0 policies.

use std::net::IpAddr;

use acl::{Acl, AclFile, Authorizer, Cause, Denial, Enforcement};
use protocol::RequestCode as Code;
use protocol::body::{AclInfo, PolicyEntryInfo, PolicyInfo};

use crate::{SECRET, authorizer, request, signed};

const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));

/// Returns a file whose account `u` has these keys and policy rules.
fn file(keys: &str, rules: &[&str]) -> String {
    format!("accounts: [{{accessKey: u, secretKey: {SECRET}, {keys}, policies: {rules:?}}}]")
}

/// Evaluates `ACTION RESOURCE` for the account `u`.
fn explain(acl: &Authorizer, query: &str) -> (bool, Cause) {
    let (action, resource) = query.split_once(' ').unwrap();
    let result = acl.explain("u", &resource.parse().unwrap(), action.parse().unwrap(), Some(PEER));
    result.map(|it| (it.allowed, it.cause)).unwrap()
}

#[test]
fn the_most_precise_rule_applies_and_a_denial_wins_a_tie() {
    for (rules, expected) in [
        (&[][..], false),
        (&["*=ALLOW ALL"], true),
        (&["Group:*=ALLOW ALL", "Topic:abc=ALLOW SUB", "Topic:abcd*=ALLOW PUB"], false),
        (&["*=ALLOW ALL", "Topic:*=DENY PUB"], false),
        (&["*=DENY ALL", "Topic:*=ALLOW PUB"], true),
        (&["Topic:*=DENY PUB", "Topic:a*=ALLOW PUB"], true),
        (&["Topic:a*=ALLOW PUB", "Topic:ab*=DENY PUB"], false),
        (&["Topic:abc*=DENY PUB", "Topic:abc=ALLOW PUB"], true),
        (&["Topic:abc=ALLOW PUB", "Topic:abc=DENY PUB"], false),
        (&["Topic:abc=DENY PUB", "Topic:abc=ALLOW PUB"], false),
        (&["Topic:*=ALLOW PUB", "Topic:abc=ALLOW SUB"], true),
        (&["Topic:*=ALLOW PUB", "Topic:abc=DENY SUB"], true),
        (&["Topic:*=ALLOW PUB", "Topic:abc=DENY PUB@10.0.0.0/24"], false),
        (&["Topic:*=ALLOW PUB", "Topic:abc=DENY PUB@10.0.1.0/24"], true),
        (&["Topic:abc=DEFAULT ALLOW PUB"], true),
        (&["Topic:abc=DEFAULT ALLOW PUB", "*=DENY PUB"], false),
        (&["Topic:abc=DEFAULT DENY PUB", "*=ALLOW PUB"], true),
    ] {
        let acl = authorizer(&file("strict: true", rules), Enforcement::default());
        let send = signed(request(Code::SEND_MESSAGE_V2, &[("b", "abc")]), "u", SECRET);
        let is_allowed = acl.authenticate(&send, PEER).unwrap().check(&send).is_ok();
        assert_eq!(
            (is_allowed, explain(&acl, "Pub Topic:abc").0),
            (expected, expected),
            "{rules:?}"
        );
    }
}

#[test]
fn account_settings_combine_with_policies() {
    let trace = "Get Topic:RMQ_SYS_TRACE_TOPIC";
    for (keys, rule, query, expected) in [
        ("admin: true", "*=DENY ALL", "Pub Topic:a", (true, Cause::Administrator)),
        ("disabled: true", "*=ALLOW ALL", "Pub Topic:a", (false, Cause::Disabled)),
        ("strict: false", "Topic:a=ALLOW PUB", "Get Topic:b", (true, Cause::NotStrict)),
        ("strict: true", "Topic:a=ALLOW PUB", "Get Topic:b", (false, Cause::NoRule)),
        ("strict: false", "Topic:b=DENY GET", "Get Topic:b", (false, Cause::Rule)),
        ("defaultTopicPerm: PUB", "*=DENY PUB", "Pub Topic:a", (false, Cause::Rule)),
        ("topicPerms: [a=PUB]", "Topic:*=ALLOW SUB", "Sub Topic:a", (false, Cause::Rule)),
        ("strict: true", "Cluster:Main=ALLOW UPDATE", "Update Cluster:Main", (true, Cause::Rule)),
        ("strict: true", "Topic:R*=ALLOW GET", trace, (true, Cause::Rule)),
        (
            "strict: true",
            "Topic:S*=ALLOW SUB",
            "Sub Topic:SCHEDULE_TOPIC_XXXX",
            (false, Cause::SharedResource),
        ),
    ] {
        let acl = authorizer(&file(keys, &[rule]), Enforcement::default());
        assert_eq!(explain(&acl, query), expected, "{keys}, {rule}");
    }
    assert!(Acl::parse(file("admin: false", &["*=DENY ALL"]).as_bytes()).is_err());
}

#[test]
fn a_denial_on_one_cluster_applies_to_a_name_server() {
    let rules = ["*=ALLOW ALL", "Cluster:Main=DENY UPDATE"];
    for (rules, expected) in [(&rules[..1], true), (&rules, false)] {
        let acl = authorizer(&file("strict: true", rules), Enforcement::default());
        assert_eq!(explain(&acl, "Update Cluster:*").0, expected);
    }
}

#[test]
fn a_login_ends_with_its_key_or_its_account() {
    let text = file("strict: true", &["*=ALLOW ALL"]);
    let heartbeat = signed(request(Code::HEART_BEAT, &[]), "u", SECRET);
    let acl = authorizer(&text, Enforcement::default());
    let login = acl.authenticate(&heartbeat, PEER).unwrap().login();
    assert!(!format!("{login:?}").contains(SECRET));
    for (from, to, expected) in [
        ("ALLOW", "DENY", true),
        (SECRET, "87654321", false),
        ("strict", "disabled", false),
        ("accessKey: u", "accessKey: v", false),
    ] {
        let acl = authorizer(&text.replace(from, to), Enforcement::default());
        assert_eq!(acl.resume(&login, None).is_ok(), expected, "{to}");
    }
}

#[test]
fn the_switches_and_white_lists_are_independent() {
    type Change = fn(&mut Enforcement);
    let cases: [(Change, _); 6] = [
        (|_| (), ["ok", "rule", "key", "key"]),
        (|it| it.skips_authentication = true, ["ok", "rule", "ok", "key"]),
        (|it| it.skips_authorization = true, ["ok", "ok", "key", "key"]),
        (|it| it.unauthenticated = [Code::SEND_MESSAGE].into(), ["ok", "rule", "ok", "key"]),
        (|it| it.unauthorized = [Code::PULL_MESSAGE].into(), ["ok", "rule", "key", "key"]),
        (
            |it| {
                it.unauthenticated.insert(Code::SEND_MESSAGE);
                it.unauthorized.insert(Code::SEND_MESSAGE);
            },
            ["ok"; 4],
        ),
    ];
    for (number, (change, expected)) in cases.into_iter().enumerate() {
        let mut enforcement = Enforcement::default();
        change(&mut enforcement);
        let acl = authorizer(&file("strict: true", &["Topic:a=ALLOW PUB"]), enforcement);
        let send = |topic| request(Code::SEND_MESSAGE, &[("topic", topic)]);
        let sends = [
            signed(send("a"), "u", SECRET),
            signed(send("b"), "u", SECRET),
            signed(send("a"), "u", "87654321"),
            send("a"),
        ];
        let results =
            sends.map(|send| match acl.authenticate(&send, PEER).and_then(|it| it.check(&send)) {
                Ok(()) => "ok",
                Err(denial) if denial.is_unauthenticated() => "key",
                Err(_) => "rule",
            });
        assert_eq!(results, expected, "case {number}");
        let secrets = signed(request(Code::GET_BROKER_CLUSTER_ACL_CONFIG, &[]), "u", SECRET);
        let checked = acl.authenticate(&secrets, PEER).unwrap().check(&secrets);
        assert_eq!(checked, Err(Denial::NotAdministrator("u".into())));
    }
}

fn policy(policy_type: &str, rules: &[(&str, &str, &str)]) -> AclInfo {
    let entry = |(resource, decision, action): &(&str, &str, &str)| PolicyEntryInfo {
        resource: (*resource).into(),
        actions: vec![(*action).into()],
        source_ips: Vec::new(),
        decision: (*decision).into(),
    };
    let (policy_type, entries) = (policy_type.into(), rules.iter().map(entry).collect());
    AclInfo { subject: "User:u".into(), policies: vec![PolicyInfo { policy_type, entries }] }
}

/// Returns the rules of `u` as mqadmin lists them, after saving and loading the file.
fn listed(file: &AclFile) -> Vec<String> {
    let file = AclFile::parse(file.clone().into_text(1).unwrap().as_bytes()).unwrap();
    let mut lines = Vec::new();
    for policy in file.policies("User:u", "", false).into_iter().flat_map(|it| it.policies) {
        lines.extend(policy.entries.iter().map(|it| {
            format!(
                "{} {} {} {}",
                policy.policy_type,
                it.resource,
                it.decision,
                it.actions.join(",")
            )
        }));
    }
    lines
}

#[test]
fn edits_replace_the_rules_of_one_type_and_resource() {
    let text = file("topicPerms: [a=PUB, b=SUB]", &["*=DEFAULT ALLOW GET", "*=DENY DELETE"]);
    let mut file = AclFile::parse(text.as_bytes()).unwrap();
    file.put_policies(&policy("", &[("Topic:a", "Deny", "Sub"), ("*", "Allow", "List")])).unwrap();
    let expected = [
        "Custom Topic:b Allow Sub",
        "Custom Topic:a Deny Sub",
        "Custom * Allow List",
        "Default * Allow Get",
    ];
    assert_eq!(listed(&file), expected);

    for (invalid, cause) in [
        (policy("", &[("Topic:b", "Allow", "Pub"), ("Topic:c", "Allow", "Own")]), "\"Own\""),
        (
            policy("Plain", &[("Topic:a", "Allow", "Pub"), ("Topic:c", "Allow", "Get")]),
            "plain rule",
        ),
        (policy("Special", &[("Topic:b", "Allow", "Pub")]), "policy type"),
        (policy("", &[]), "without rules"),
    ] {
        let error = file.put_policies(&invalid).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(listed(&file), expected);
    }

    file.remove_policies("User:u", "", "*").unwrap();
    file.remove_policies("User:u", "", "Topic:b").unwrap();
    assert_eq!(listed(&file), [expected[1], expected[3]]);
    file.remove_policies("User:u", "Default", "").unwrap();
    assert_eq!(listed(&file), [expected[1]]);
    assert!(file.remove_policies("User:u", "", "a").is_err());
    file.remove_policies("User:u", "", "").unwrap();
    assert_eq!(listed(&file), [""; 0]);
}

#[test]
fn ten_thousand_rules_are_saved_and_evaluated() {
    let names = Vec::from_iter((0..10_000).map(|it| format!("Topic:t{it}{}", ["", "*"][it % 2])));
    let rules = names.iter().zip(["Allow", "Allow", "Deny"].into_iter().cycle());
    let rules = Vec::from_iter(rules.map(|(name, decision)| (name.as_str(), decision, "Pub")));
    let mut file = AclFile::parse(file("strict: true", &[]).as_bytes()).unwrap();
    file.put_policies(&policy("Custom", &rules)).unwrap();
    let acl = authorizer(&file.into_text(1).unwrap(), Enforcement::default());
    let results = ["t9996", "t9998", "t9999x", "t9995x"]
        .map(|it| explain(&acl, &format!("Pub Topic:{it}")).0);
    assert_eq!(results, [true, false, true, false]);
}
