//! Directed tests of the commands against the simulated RocketMQ broker.

use std::time::Duration;

use hotfire_client::health::Kind;
use hotfire_client::{
    ClientError, DecommissionOptions, DecommissionState, DecommissionStatus, JoinAction, JoinPlan,
    ScalingError,
};
use message::{group, permission, topic};
use protocol::RequestCode;
use protocol::body::MessageModel;

use super::action;
use super::cluster::{MixedCluster, options};
use super::model::{ARCHIVE, DEAD_LETTERS, GROUP, Model, Service, TOPICS};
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
