//! Tests of the decisions that need no broker.

use protocol::body::{Quota, QuotaKind};

use super::*;
use crate::operators::accounts::{AccessRule, AccountChange};
use crate::operators::admin::Master;

fn master(name: &str) -> Master {
    Master { cluster: "c".to_owned(), name: name.to_owned(), address: format!("{name}:1") }
}

fn two_brokers() -> Current {
    let brokers = Vec::from(["a", "b"].map(|name| BrokerState::new(master(name))));
    Current { brokers, ..Current::default() }
}

fn lines<T: ToString>(values: &[T]) -> Vec<String> {
    values.iter().map(T::to_string).collect()
}

fn granting(texts: &[&str]) -> AccountChange {
    let grant = texts.iter().map(|text| AccessRule::policy(text).unwrap()).collect();
    AccountChange { grant, ..AccountChange::default() }
}

#[test]
fn repeated_plan_has_only_the_remaining_steps_and_defaults_revert_drift() {
    let wanted = TopicSettings { retention: Some("30m".to_owned()), ..TopicSettings::defaults() };
    let mut current = two_brokers();
    current.brokers[0].topics.insert("T".to_owned(), wanted.apply("T", None).unwrap());
    let mut planner = Planner::new(&current);
    planner.put_topic("T", &wanted, Placement::Everywhere).unwrap();
    assert_eq!(lines(&planner.plan.steps), ["create topic T on b"]);

    let mut planner = Planner::new(&current);
    planner.put_topic("T", &TopicSettings::defaults(), Placement::Existing).unwrap();
    assert_eq!(lines(&planner.plan.steps[0].differences()), ["retention: 30m -> default"]);
}

#[test]
fn replaced_and_overridden_actions_are_losses() {
    let existing = granting(&["Topic:a*=ALLOW PUB|SUB", "Topic:b=DENY GET"]);
    let before = rules::edited("app", None, &existing);
    for (rule, expected) in [
        ("Topic:a*=ALLOW GET", "revoke Topic:a*=PUB|SUB"),
        ("Topic:a*=ALLOW ALL", ""),
        ("Topic:a*=ALLOW ALL@10.0.0.1", "revoke Topic:a*=PUB|SUB"),
        ("Topic:ab=DENY PUB|GET", "revoke Topic:ab=PUB"),
        ("Topic:c=DENY PUB", ""),
        ("Topic:b=ALLOW PUB", "remove the denial Topic:b=DENY GET"),
    ] {
        let after = rules::edited("app", Some(&before), &granting(&[rule]));
        assert_eq!(lines(&rules::losses(&before, &after)).concat(), expected, "{rule}");
    }
}

#[test]
fn different_or_hidden_secret_is_a_loss_and_is_never_shown() {
    let account = rules::edited("app", None, &AccountChange::default());
    let mut settings = AccountSettings::defaults();
    settings.change.secret = Some("hunter22".to_owned());
    for (stored, expected) in
        [(Some("hunter22"), (0, 0)), (Some("hunter11"), (1, 0)), (None, (1, 1))]
    {
        let replica = ReplicaAccounts {
            replica: master("a"),
            accounts: [("app".to_owned(), account.clone())].into(),
            secrets: stored.into_iter().map(|key| ("app".to_owned(), key.to_owned())).collect(),
        };
        let current = Current { replicas: vec![replica], ..Current::default() };
        let mut planner = Planner::new(&current);
        planner.put_account("app", &settings, Placement::Everywhere).unwrap();
        let plan = planner.plan;
        assert_eq!((plan.steps.len(), plan.unverified_secrets.len()), expected);
        for step in &plan.steps {
            assert_eq!(step.losses, [Loss::Secret]);
            let shown = format!("{step:?} {} {:?}", step.to_json(), permissions::request_for(step));
            assert!(!shown.contains("hunter"), "{shown}");
        }
    }
}

#[test]
fn omitted_limit_is_a_loss() {
    let mut quota = Quota::new(QuotaKind::Topic, "T");
    quota.send_messages = Some(5);
    quota.read_bytes = Some(9);
    let mut current = two_brokers();
    current.brokers[0].quotas.insert((quota.kind, quota.name.clone()), quota.clone());
    quota.read_bytes = None;
    let mut planner = Planner::new(&current);
    planner.put_quota(&quota);
    assert_eq!(lines(&planner.plan.steps[0].losses), ["remove the limit read-bytes=9"]);
    assert!(planner.plan.steps[1].losses.is_empty());
}

#[test]
fn every_change_of_a_fifo_topics_queues_is_a_loss() {
    let topic = |queues, kind: &str| TopicSettings {
        queues: Some(queues),
        message_type: Some(kind.to_owned()),
        ..TopicSettings::defaults()
    };
    for (before, after, placement, expected) in [
        (topic(4, "fifo"), topic(8, "fifo"), Placement::Existing, Some(Loss::MovedKeys)),
        (topic(4, "fifo"), topic(4, "fifo"), Placement::Missing, Some(Loss::MovedKeys)),
        (topic(4, "fifo"), topic(4, "normal"), Placement::Existing, Some(Loss::Ordering)),
        (topic(4, "normal"), topic(8, "fifo"), Placement::Everywhere, None),
    ] {
        let mut current = two_brokers();
        current.brokers[0].topics.insert("T".to_owned(), before.apply("T", None).unwrap());
        let mut planner = Planner::new(&current);
        planner.put_topic("T", &after, placement).unwrap();
        let losses = Vec::from_iter(planner.plan.steps.into_iter().flat_map(|step| step.losses));
        assert_eq!(losses, Vec::from_iter(expected), "{after:?}");
    }
}

#[test]
fn equal_steps_of_one_broker_names_replicas_are_one_change() {
    let replica = |broker: &str, address: &str, rule: &str| ReplicaAccounts {
        replica: Master { address: address.to_owned(), ..master(broker) },
        accounts: [("app".to_owned(), rules::edited("app", None, &granting(&[rule])))].into(),
        secrets: Default::default(),
    };
    let replicas = vec![
        replica("a", "a:1", "Topic:x=ALLOW PUB"),
        replica("a", "a:2", "Topic:x=ALLOW PUB"),
        replica("a", "a:3", "Topic:y=ALLOW PUB"),
        replica("b", "b:1", "Topic:x=ALLOW PUB"),
    ];
    let current = Current { replicas, ..Current::default() };
    let mut planner = Planner::new(&current);
    planner.put_account("app", &AccountSettings::defaults(), Placement::Everywhere).unwrap();
    let changes = planner.plan.changes();
    let addresses = Vec::from_iter(changes.iter().map(|step| step.target.address.as_str()));
    assert_eq!((planner.plan.steps.len(), addresses), (4, vec!["a:1", "a:3", "b:1"]));
}
