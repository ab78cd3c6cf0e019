//! Directed tests of the commands against the simulated RocketMQ broker.

use std::time::Duration;

use hotfire_client::health::Kind;
use hotfire_client::{
    AccountChange, ClientError, DecommissionOptions, DecommissionState, DecommissionStatus,
    JoinAction, JoinPlan, ScalingError,
};
use message::{group, permission, topic};
use protocol::RequestCode;
use protocol::body::{MessageModel, TopicConfig};

use super::action;
use super::cluster::{MixedCluster, options};
use super::model::{
    ARCHIVE, CLUSTER, DEAD_LETTERS, GROUP, Model, NEW_SYSTEM_TOPIC, Service, TOPICS,
};
use super::server::{NEW, OLD, dead_letter_body};

const LIMIT: Duration = Duration::from_secs(300);

fn with_cluster(model: Model, has_acl: bool, test: impl AsyncFnOnce(&MixedCluster)) {
    let world = sim::World::new(1);
    let control = world.control();
    world.block_on(async {
        test(&MixedCluster::start(&control, model, has_acl, &control.stream("test")).await).await;
    });
}

/// Joins the hotfire broker, and returns the applied plan.
async fn join(cluster: &MixedCluster, include_fifo: bool) -> JoinPlan {
    let command = cluster.command(LIMIT, async move |admin| {
        let plan = admin.plan_join(NEW, include_fifo).await.unwrap();
        admin.join(&plan).await.unwrap();
        plan
    });
    command.await.unwrap()
}

async fn decommission(
    cluster: &MixedCluster,
    options: DecommissionOptions,
) -> Result<DecommissionStatus, ScalingError> {
    let command =
        async move |admin: hotfire_client::Admin| admin.decommission(OLD, &options, |_| ()).await;
    cluster.command(LIMIT, command).await.unwrap()
}

async fn cancel(cluster: &MixedCluster) {
    let command = cluster.command(LIMIT, async |admin| admin.cancel_decommission(OLD).await);
    command.await.unwrap().unwrap();
}

/// Returns whether `Archive`, `Audit` and `Orders` are writable.
fn writable(cluster: &MixedCluster) -> [bool; 3] {
    [ARCHIVE, TOPICS[0], TOPICS[1]].map(|name| cluster.model.lock().is_writable(name))
}

fn is_denial(result: &Result<DecommissionStatus, ScalingError>) -> bool {
    matches!(result, Err(ScalingError::Request(error)) if error.is_denied())
}

#[test]
fn a_migration_with_faults_loses_nothing() {
    for seed in 1..=20 {
        let world = sim::World::new(seed);
        let control = world.control();
        let result = world.block_on(action::run(&control, &control.stream("test")));
        assert_eq!(result, Ok(()), "seed {seed}");
    }
}

#[test]
fn dead_letters_are_copied_last_and_once() {
    with_cluster(Model::new(false, 70), false, async |cluster| {
        join(cluster, false).await;
        cluster.model.lock().append(topic::SCHEDULE);
        let status = decommission(cluster, options()).await.unwrap();
        assert_eq!((status.state, status.delayed), (DecommissionState::Closed, 1));
        assert_eq!(cluster.copied_dead_letters(), [""; 0]);

        cluster.model.lock().run(Service::Schedule, &cluster.control.stream("schedule"));
        let status = decommission(cluster, options()).await.unwrap();
        assert_eq!(status.lag, 1, "the lag must include a retry topic without an offset");
        assert_eq!(Vec::from_iter(status.idle_groups), [GROUP]);

        cluster.model.lock().offsets.insert(format!("%RETRY%{GROUP}@{GROUP}"), 1);
        for _ in 0..2 {
            let status = decommission(cluster, options()).await.unwrap();
            assert_eq!(status.state, DecommissionState::Done);
            assert_eq!(
                cluster.copied_dead_letters(),
                Vec::from_iter((0..70).map(dead_letter_body))
            );
        }
    });
}

#[test]
fn an_interrupted_copy_repeats_at_most_one_batch() {
    with_cluster(Model::new(true, 200), false, async |cluster| {
        join(cluster, false).await;
        let key = format!("{DEAD_LETTERS}@{}", group::DECOMMISSION);
        let interruption = async {
            while cluster.model.lock().offsets.get(&key).is_none_or(|offset| *offset == 0) {
                cluster.control.sleep(Duration::from_micros(100)).await;
            }
            cluster.model.lock().denied = Some((RequestCode::UPDATE_CONSUMER_OFFSET, DEAD_LETTERS));
        };
        let (result, ()) =
            futures_util::future::join(decommission(cluster, options()), interruption).await;
        assert!(is_denial(&result), "{result:?}");
        cluster.model.lock().denied = None;
        assert_eq!(decommission(cluster, options()).await.unwrap().state, DecommissionState::Done);
        let expected = (0..64).chain(32..200).map(dead_letter_body);
        assert_eq!(cluster.copied_dead_letters(), Vec::from_iter(expected));
    });
}

#[test]
fn a_denied_copy_and_a_missing_master_stop_no_sends() {
    with_cluster(Model::new(true, 1), false, async |cluster| {
        join(cluster, false).await;
        for code in [RequestCode::PULL_MESSAGE, RequestCode::UPDATE_CONSUMER_OFFSET] {
            cluster.model.lock().denied = Some((code, DEAD_LETTERS));
            let result = decommission(cluster, options()).await;
            assert!(is_denial(&result), "{result:?}");
        }
        cluster.model.lock().is_master_down = true;
        let error = decommission(cluster, options()).await.unwrap_err();
        assert!(
            matches!(error, ScalingError::Request(ClientError::BrokerUnknown { .. })),
            "{error}"
        );
        assert_eq!(writable(cluster), [false, true, true]);
    });
}

#[test]
fn a_cancellation_undoes_a_partial_stop_and_works_without_hotfire() {
    with_cluster(Model::new(false, 0), false, async |cluster| {
        join(cluster, false).await;
        cluster.model.lock().denied = Some((RequestCode::UPDATE_AND_CREATE_TOPIC, TOPICS[1]));
        assert!(is_denial(&decommission(cluster, options()).await));
        assert_eq!(writable(cluster), [false, false, true]);
        cancel(cluster).await;
        assert_eq!(writable(cluster), [false, true, true]);

        cluster.model.lock().denied = None;
        decommission(cluster, options()).await.unwrap();
        cluster.control.kill(cluster.new_machine());
        cancel(cluster).await;
        assert_eq!(writable(cluster), [true; 3]);
    });
}

#[test]
fn a_cancellation_ends_a_running_decommission() {
    with_cluster(Model::new(false, 0), false, async |cluster| {
        join(cluster, false).await;
        cluster.model.lock().append(topic::TRANS_HALF);
        let cancellation = async {
            cluster.control.sleep(Duration::from_secs(5)).await;
            cancel(cluster).await;
        };
        let (result, ()) =
            futures_util::future::join(decommission(cluster, options()), cancellation).await;
        assert!(matches!(result, Err(ScalingError::Cancelled)), "{result:?}");
        assert_eq!(writable(cluster), [false, true, true]);
    });
}

#[test]
fn an_unknown_count_must_be_accepted() {
    for (settings, consumer, count) in [
        ("enablePopBufferMerge=TRUE", None, DecommissionStatus::DELAYED),
        ("", Some((MessageModel::Broadcasting, false)), DecommissionStatus::LAG),
    ] {
        let mut model = Model::new(true, 0);
        model.settings = settings;
        model.consumer = consumer;
        with_cluster(model, false, async |cluster| {
            join(cluster, false).await;
            let result = decommission(cluster, options()).await;
            assert!(matches!(result, Err(ScalingError::UnknownCounts(_))), "{result:?}");
            assert_eq!(writable(cluster), [false, true, true]);
            let mut accepting = options();
            accepting.accept_unknown = true;
            let status = decommission(cluster, accepting).await.unwrap();
            assert_eq!(status.state, DecommissionState::Done);
            assert_eq!(Vec::from_iter(status.unknown.keys()), [count]);
            assert!(!status.is_drained());
        });
    }
}

#[test]
fn an_orderly_consumer_protects_the_topics_of_its_group() {
    let mut model = Model::new(false, 0);
    model.consumer = Some((MessageModel::Clustering, true));
    model.offsets.remove(&format!("{}@{GROUP}", TOPICS[0]));
    with_cluster(model, false, async |cluster| {
        let plan = join(cluster, false).await;
        let created = Vec::from_iter(plan.topics.iter().map(|topic| topic.topic_name.as_str()));
        assert_eq!(created, [ARCHIVE, TOPICS[0]]);
        join(cluster, true).await;
        let result = decommission(cluster, options()).await;
        assert!(matches!(&result, Err(ScalingError::FifoTopics(names)) if names == &[TOPICS[1]]));
        let mut including = options();
        including.include_fifo = true;
        assert_eq!(decommission(cluster, including).await.unwrap().state, DecommissionState::Done);
    });
}

#[test]
fn a_join_waits_for_a_consumers_report_or_shows_that_the_order_is_unknown() {
    for (empty_reports, action, detail) in [
        (2, JoinAction::Skip, "is consumed in order, and its keys would move"),
        (
            u32::MAX,
            JoinAction::Create,
            "queues: 1; unknown whether group billing consumes it in order",
        ),
    ] {
        let mut model = Model::new(false, 0);
        model.consumer = Some((MessageModel::Clustering, true));
        model.empty_reports = empty_reports;
        with_cluster(model, false, async |cluster| {
            let plan = join(cluster, false).await;
            let step = plan.steps.iter().find(|step| step.name == TOPICS[1]).unwrap();
            assert_eq!((step.action, step.detail.as_str()), (action, detail));
        });
    }
}

#[test]
fn a_decommission_waits_for_the_statistics_of_a_starting_broker() {
    with_cluster(Model::new(false, 0), false, async |cluster| {
        join(cluster, false).await;
        cluster.model.lock().startup_failures = 40;
        assert_eq!(decommission(cluster, options()).await.unwrap().state, DecommissionState::Done);
        assert_eq!(cluster.model.lock().startup_failures, 0);
    });
}

#[test]
fn the_cluster_check_reports_a_drain_instead_of_differing_topics() {
    async fn findings(cluster: &MixedCluster) -> Vec<Kind> {
        let report = cluster
            .command(LIMIT, async |admin| admin.compare(&admin.survey().await.unwrap()).await);
        let kinds = report.await.unwrap().findings.into_iter().map(|finding| finding.kind);
        kinds
            .filter(|kind| matches!(kind, Kind::TopicDiffers | Kind::DecommissionPending))
            .collect()
    }
    with_cluster(Model::new(false, 0), false, async |cluster| {
        join(cluster, false).await;
        assert_eq!(findings(cluster).await, []);
        decommission(cluster, options()).await.unwrap();
        assert_eq!(findings(cluster).await, [Kind::DecommissionPending]);
        // One read-only topic is an ordinary difference.
        cluster.model.lock().topics.get_mut(TOPICS[0]).unwrap().perm |= permission::WRITE;
        assert_eq!(findings(cluster).await, [Kind::TopicDiffers; 2]);
    });
}

#[test]
fn a_join_copies_only_the_readable_accounts() {
    for (has_timers, settings, action) in [
        (false, "aclEnable=true", Some(JoinAction::Create)),
        (true, "authenticationEnabled=true", Some(JoinAction::Skip)),
        (true, "aclEnable=true", None),
        (false, "aclEnable=false", None),
    ] {
        let mut model = Model::new(has_timers, 0);
        model.settings = settings;
        model.users = vec![["the-shop", "12345678", "Normal"]];
        with_cluster(model, true, async |cluster| {
            let plan = join(cluster, false).await;
            let step = plan.steps.iter().find(|step| step.name == "the-shop");
            assert_eq!(step.map(|step| step.action), action, "{settings}");
            assert_eq!(plan.lacks_accounts, action == Some(JoinAction::Skip), "{settings}");
            let accounts = cluster.command(LIMIT, async |admin| {
                admin.accounts_at(&admin.masters().await.unwrap()[1].address).await.unwrap()
            });
            let accounts = accounts.await.unwrap();
            let mut rules = accounts.iter().flat_map(|account| &account.rules);
            let is_copied = rules.any(|rule| rule.to_string() == "Topic:Orders=PUB");
            assert_eq!(is_copied, action == Some(JoinAction::Create), "{settings}");
        });
    }
}

async fn plan(cluster: &MixedCluster) -> Result<JoinPlan, ScalingError> {
    cluster.command(LIMIT, async |admin| admin.plan_join(NEW, false).await).await.unwrap()
}

/// Returns the kind, the name and the reason of each skipped definition.
fn skipped(plan: &JoinPlan) -> Vec<String> {
    let steps = plan.steps.iter().filter(|step| step.action == JoinAction::Skip);
    let steps = steps.filter(|step| matches!(step.kind, "account" | "white-list"));
    steps.map(|step| format!("{} {}: {}", step.kind, step.name, step.detail)).collect()
}

async fn create_account(cluster: &MixedCluster, name: &'static str, secret: &str, is_admin: bool) {
    let secret = Some(secret.to_owned());
    let change = AccountChange { secret, admin: Some(is_admin), ..AccountChange::default() };
    let command = cluster.command(LIMIT, async move |admin| {
        let address = &admin.masters().await.unwrap()[1].address;
        admin.create_account_at(address, name, &change).await.unwrap();
    });
    command.await.unwrap();
}

#[test]
fn a_join_needs_the_proxys_account_as_an_administrator_with_the_same_key() {
    for (existing, reason) in [
        (None, Some("cannot be read from RocketMQ")),
        (Some(("another-key", true)), Some("already exists with another secret key")),
        (Some(("proxy-secret", false)), Some("is a super user on RocketMQ, but no administrator")),
        (Some(("proxy-secret", true)), None),
    ] {
        let mut model = Model::new(true, 0);
        model.settings = "authenticationEnabled=true\n\
                          innerClientAuthenticationCredentials={\"accessKey\":\"the-proxy\"}";
        model.users = vec![["the-proxy", "proxy-secret", "Super"]];
        with_cluster(model, true, async |cluster| {
            if let Some((secret, is_admin)) = existing {
                create_account(cluster, "the-proxy", secret, is_admin).await;
            }
            let plan = plan(cluster).await.unwrap();
            let expected = reason.map(|reason| format!("account the-proxy: {reason}"));
            assert_eq!(skipped(&plan), Vec::from_iter(expected));
            assert_eq!(plan.lacks_accounts, reason.is_some());
        });
    }
}

#[test]
fn users_that_only_a_proxy_enforces_need_accounts_and_a_white_list() {
    for (has_users, has_acl, expected) in [
        (true, true, &["account the-shop", "white-list *"][..]),
        (true, false, &["account *"]),
        (false, false, &[]),
    ] {
        let mut model = Model::new(true, 0);
        model.settings = "authenticationMetadataProvider=LocalAuthenticationMetadataProvider";
        model.users.extend(has_users.then_some(["the-shop", "12345678", "Normal"]));
        with_cluster(model, has_acl, async |cluster| {
            let plan = plan(cluster).await.unwrap();
            let skipped = skipped(&plan);
            let names = Vec::from_iter(skipped.iter().filter_map(|line| line.split(':').next()));
            assert_eq!((&names[..], plan.lacks_accounts), (expected, has_users));
        });
    }
}

#[test]
fn the_cluster_check_compares_neither_accounts_nor_system_topics_with_rocketmq() {
    async fn findings(cluster: &MixedCluster) -> Vec<Kind> {
        let report = cluster
            .command(LIMIT, async |admin| admin.compare(&admin.survey().await.unwrap()).await);
        let report = report.await.unwrap();
        assert!(report.missed.is_empty(), "{:?}", report.missed);
        report.findings.into_iter().map(|finding| finding.kind).collect()
    }
    let mut model = Model::new(true, 0);
    model.settings = "authenticationEnabled=true\naclEnable=true";
    model.users = vec![["the-shop", "12345678", "Normal"]];
    with_cluster(model, true, async |cluster| {
        assert_eq!(findings(cluster).await, [Kind::BrokerNotJoined]);
        let plan = join(cluster, false).await;
        assert!(plan.steps.iter().all(|step| step.name != NEW_SYSTEM_TOPIC));
        assert_eq!(findings(cluster).await, []);
        assert_eq!(cluster.model.lock().forbidden_request, None);
    });
}

#[test]
fn a_broker_stays_invisible_across_restarts_until_its_join() {
    with_cluster(Model::new(true, 0), false, async |cluster| {
        let restart = async || {
            cluster.control.power_fail(cluster.new_machine());
            cluster.restart_new_broker();
            cluster.control.sleep(Duration::from_secs(5)).await;
        };
        // An administrator of RocketMQ creates a topic on every broker of the cluster.
        let creation = cluster.command(LIMIT, async |admin| {
            let topic = TopicConfig { topic_name: "Early".to_owned(), ..TopicConfig::default() };
            admin.put_topic_at(&admin.masters().await.unwrap()[1].address, &topic).await.unwrap();
        });
        creation.await.unwrap();
        restart().await;
        assert_eq!(cluster.shared_routes().await, [""; 0]);
        let refusal = decommission(cluster, options()).await.unwrap_err();
        assert!(matches!(refusal, ScalingError::NotJoined(_)), "{refusal}");
        join(cluster, false).await;
        let deletion = cluster.command(LIMIT, async |admin| {
            admin.delete_topic_at(&admin.masters().await.unwrap()[1].address, CLUSTER).await
        });
        assert!(deletion.await.unwrap().unwrap_err().to_string().contains("waitForJoin"));
        restart().await;
        assert_eq!(cluster.shared_routes().await.len(), 3);
        assert!(plan(cluster).await.unwrap().steps.iter().all(|it| it.action == JoinAction::Skip));
    });
}

#[test]
fn a_lite_topic_stops_the_join_before_its_first_change() {
    let mut model = Model::new(true, 0);
    let topic = model.topics.get_mut(TOPICS[1]).unwrap();
    topic.attributes.insert("message.type".to_owned(), "LITE".to_owned());
    with_cluster(model, false, async |cluster| {
        let Err(ScalingError::Unsupported(causes)) = plan(cluster).await else {
            panic!("the plan would fail while it is applied");
        };
        assert!(causes.len() == 1 && causes[0].starts_with("topic Orders: "), "{causes:?}");
    });
}

#[test]
fn a_denial_stops_the_drain_before_its_first_change() {
    let mut model = Model::new(true, 1);
    model.settings = "authenticationEnabled=true";
    model.users = vec![["the-root", "87654321", "Normal"]];
    with_cluster(model, true, async |cluster| {
        join(cluster, false).await;
        for denied in [
            (RequestCode::UPDATE_AND_CREATE_TOPIC, TOPICS[1]),
            (RequestCode::PULL_MESSAGE, DEAD_LETTERS),
        ] {
            cluster.model.lock().denied = Some(denied);
            let check = async |admin: hotfire_client::Admin| {
                admin
                    .check_decommission(OLD, &options())
                    .await
                    .map(|()| DecommissionStatus::default())
            };
            // A dry run cannot test an update without executing it.
            let is_predicted = is_denial(&cluster.command(LIMIT, check).await.unwrap());
            assert_eq!(is_predicted, denied.0 == RequestCode::PULL_MESSAGE);
            assert!(is_denial(&decommission(cluster, options()).await), "{denied:?}");
            assert_eq!(writable(cluster), [false, true, true]);
        }
    });
}
