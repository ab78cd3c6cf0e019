//! Known brokers, the cluster check, and changes that must reach every replica.

use broker::{BrokerConfig, Role};
use hotfire_client::health::{Kind, Replica, Report};
use hotfire_client::{Admin, Client, ClientConfig};
use namesrv::NamesrvConfig;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{full_disk, partition};
use state::topics::plain;
use store::FlushMode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::deployment::{Deployment, run};
use crate::scene::{SECOND, config};

/// Starts a name server and the brokers, and returns an admin client.
async fn start(on: &Deployment, brokers: impl IntoIterator<Item = BrokerConfig>) -> Admin {
    on.start_namesrv("namesrv", NamesrvConfig::default()).await;
    brokers.into_iter().enumerate().for_each(|(at, config)| on.start(at, config));
    on.sleep(12).await;
    let runtime = on.control.runtime(&on.control.node("client"));
    Client::start(&runtime, ClientConfig::new(vec!["namesrv:9876".to_owned()])).admin()
}

async fn kill(on: &Deployment, at: usize) {
    on.control.kill(&on.node(at));
    on.sleep(2).await;
}

async fn assert_findings(admin: &Admin, expected: &[(Kind, &str)]) {
    let report = admin.check_cluster().await.unwrap();
    let found: Vec<_> = report.findings.iter().map(|it| (it.kind, &*it.name)).collect();
    assert!(found == expected && report.missed.is_empty(), "{report:?}");
}

async fn roles(admin: &Admin) -> Vec<&'static str> {
    admin.survey().await.unwrap().replicas.iter().map(Replica::role_label).collect()
}

/// Changes a setting everywhere, and returns the missed brokers and replicas.
async fn change(admin: &Admin, name: &str, value: &str) -> Vec<String> {
    let (survey, settings) = (admin.survey().await.unwrap(), [(name.into(), value.into())]);
    let missed = admin.change_settings(&survey, &settings).await.missed;
    missed.into_iter().map(|it| it.replica.unwrap_or(it.broker)).collect()
}

/// Returns the value of `hotfire_replica_in_sync` for a follower of broker 0.
async fn in_sync_metric(on: &Deployment, at: usize) -> Option<char> {
    metric(on, "hotfire_replica_in_sync", &on.address(at, 10911)).await
}

/// Returns the last digit of a metric of broker 0, from the sample that contains `label`.
async fn metric(on: &Deployment, name: &str, label: &str) -> Option<char> {
    let net = on.control.runtime(&on.control.node("client")).net;
    let mut stream = net.connect(&on.address(0, 5557), SECOND).await.unwrap();
    stream
        .write_all(b"GET /metrics HTTP/1.1\r\nHost: b\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut page = String::new();
    stream.read_to_string(&mut page).await.unwrap();
    let mut samples = page.lines().filter(|it| it.starts_with(name));
    samples.find(|it| it.contains(label))?.chars().last()
}

#[test]
fn a_dead_member_is_reported_and_misses_only_local_settings() {
    run(6101, async |on| {
        let admin = start(&on, (0..3).map(|at| on.member(at, 3))).await;
        assert_findings(&admin, &[]).await;
        kill(&on, 2).await;
        assert_findings(&admin, &[(Kind::ReplicaOutOfSync, "n2")]).await;
        assert_eq!(in_sync_metric(&on, 1).await, Some('1'));
        assert_eq!(in_sync_metric(&on, 2).await, Some('0'));
        assert!(change(&admin, "fileReservedTime", "720").await.is_empty());
        assert_eq!(change(&admin, "regionId", "east").await, ["n2"]);
        on.start(2, on.member(2, 3));
        on.sleep(8).await;
        for at in 0..3 {
            let settings = admin.settings_at(&on.address(at, 10911)).await.unwrap();
            assert_eq!(settings["fileReservedTime"], "720");
            assert_eq!(settings["regionId"] == "east", at < 2);
        }
        assert_findings(&admin, &[]).await;

        assert_eq!(metric(&on, "hotfire_leader{", "").await, Some('1'));
        kill(&on, 1).await;
        kill(&on, 2).await;
        assert_eq!(metric(&on, "hotfire_leader{", "").await, Some('0'));
    });
}

#[test]
fn a_setting_misses_a_broker_whose_master_was_replaced_after_the_survey() {
    run(6101, async |on| {
        let admin = start(&on, (0..2).map(|at| on.replica(at))).await;
        assert_eq!(on.send(0).await, ResponseCode::SUCCESS);
        let survey = admin.survey().await.unwrap();
        kill(&on, 0).await;
        let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        let response = on.request(&on.address(1, 10911), promote).await;
        assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{response:?}");
        on.sleep(10).await;
        on.start(0, on.replica(0));
        on.sleep(20).await;

        let settings = [("fileReservedTime".to_owned(), "720".to_owned())];
        let missed = admin.change_settings(&survey, &settings).await.missed;
        assert_eq!(missed.len(), 1, "{missed:?}");
        assert!(missed[0].error.to_string().contains("no longer the master"), "{missed:?}");
        assert!(change(&admin, "fileReservedTime", "720").await.is_empty());
    });
}

#[test]
fn a_leader_is_listed_as_no_quorum_until_a_majority_returns() {
    run(6101, async |on| {
        let admin = start(&on, (0..3).map(|at| on.member(at, 3))).await;
        assert_eq!(roles(&admin).await, ["leader", "follower", "follower"]);
        kill(&on, 2).await;
        assert_eq!(roles(&admin).await, ["leader", "follower", "down"]);
        kill(&on, 1).await;
        on.sleep(5).await;
        assert_eq!(roles(&admin).await, ["no-quorum", "down", "down"]);
        on.start(1, on.member(1, 3));
        on.start(2, on.member(2, 3));
        on.sleep(60).await;
        assert_eq!(roles(&admin).await, ["leader", "follower", "follower"]);
    });
}

#[test]
fn a_slave_is_not_whole_until_it_has_reached_its_master() {
    run(6104, async |on| {
        let slave = BrokerConfig { id: 1, configured_id: 1, role: Role::Slave, ..on.replica(0) };
        start(&on, [slave]).await;
        assert_eq!(metric(&on, "hotfire_replica_whole{", "").await, Some('0'));
        let role = Role::SyncMaster;
        on.start(1, BrokerConfig { id: 0, configured_id: 0, role, ..on.replica(1) });
        on.sleep(30).await;
        assert_eq!(metric(&on, "hotfire_replica_whole{", "").await, Some('1'));
    });
}

#[test]
fn a_dead_slave_is_reported_until_it_is_forgotten() {
    run(6102, async |on| {
        let admin = start(&on, (0..3).map(|at| on.replica(at))).await;
        kill(&on, 1).await;
        assert_findings(&admin, &[(Kind::ReplicaOutOfSync, &on.address(1, 10911))]).await;
        assert_eq!(in_sync_metric(&on, 1).await, Some('0'));
        admin.forget_slaves("broker-a").await.unwrap();
        assert_findings(&admin, &[]).await;
    });
}

#[test]
fn a_stopped_broker_is_missed_until_it_is_forgotten() {
    run(6103, async |on| {
        let single = |at| BrokerConfig {
            name: format!("b{at}"),
            listen: on.address(at, 10911),
            ..config(FlushMode::Async)
        };
        let admin = start(&on, (0..3).map(single)).await;
        for at in 0..3 {
            if at == 2 {
                assert_findings(&admin, &[(Kind::BrokerNotJoined, "b2")]).await;
            }
            admin.put_topic_at(&on.address(at, 10911), &plain("T", 1, 6)).await.unwrap();
        }
        kill(&on, 2).await;
        assert_findings(&admin, &[(Kind::BrokerMissing, "b2")]).await;
        assert_eq!(change(&admin, "transactionCheckMax", "7").await, ["b2"]);
        assert_eq!(admin.all_masters().await.unwrap().len(), 2);

        on.start(2, single(2));
        on.sleep(3).await;
        assert_findings(&admin, &[(Kind::SettingDiffers, "transactionCheckMax")]).await;
        assert!(admin.forget_broker("b2").await.is_err());
        kill(&on, 2).await;
        assert!(admin.forget_broker("b2").await.unwrap());
        assert_findings(&admin, &[]).await;
    });
}

#[test]
fn settings_from_files_are_compared_except_those_of_a_machine() {
    let configured = |mut config: BrokerConfig, at: usize| {
        let timeout = if at == 2 { "5000" } else { "60000" };
        config.properties.push(("consumerStallTime".to_owned(), timeout.to_owned()));
        config.properties.push(("zoneName".to_owned(), format!("zone-{at}")));
        config
    };
    run(6122, async |on| {
        let admin = start(&on, (0..3).map(|at| configured(on.member(at, 3), at))).await;
        assert_findings(&admin, &[(Kind::MembersDiffer, "consumerStallTime")]).await;
    });
    run(6123, async |on| {
        let single = |at: usize| BrokerConfig {
            name: format!("b{at}"),
            namesrv: vec!["namesrv:9876".to_owned()],
            listen: on.address(at, 10911),
            ..config(if at == 0 { FlushMode::Sync } else { FlushMode::Async })
        };
        let admin = start(&on, (0..3).map(|at| configured(single(at), at))).await;
        assert_findings(&admin, &[(Kind::SettingDiffers, "consumerStallTime")]).await;
    });
}

#[test]
fn one_unflushed_member_is_reported_and_weakens_the_guarantee() {
    run(6120, async |on| {
        let member = |at, flush| {
            let mut config = on.member(at, 3);
            config.store.flush = flush;
            config
        };
        let admin = start(&on, (0..3).map(|at| member(at, FlushMode::Sync))).await;
        let guarantee = |report: Report| {
            let only = &report.guarantees[0];
            assert_eq!((only.mode, only.survives_disk_loss), (Some("replica-group"), Some(true)));
            only.survives_power_loss
        };
        assert_eq!(guarantee(admin.check_cluster().await.unwrap()), Some(true));
        kill(&on, 2).await;
        assert_eq!(guarantee(admin.check_cluster().await.unwrap()), None);
        on.start(2, member(2, FlushMode::Async));
        on.sleep(8).await;
        assert_eq!(guarantee(admin.check_cluster().await.unwrap()), Some(false));
        assert_findings(&admin, &[(Kind::MembersDiffer, "flushDiskType")]).await;
    });
}

#[test]
fn a_slave_that_restarts_alone_is_routed_and_a_restarted_name_server_learns_that_quickly() {
    run(6110, async |on| {
        let patient = |at| BrokerConfig { register_interval_ms: 30_000, ..on.replica(at) };
        start(&on, (0..2).map(patient)).await;
        on.sleep(40).await;
        assert_eq!(on.send(0).await, ResponseCode::SUCCESS);
        on.sleep(12).await;
        kill(&on, 0).await;
        kill(&on, 1).await;
        on.control.kill(&on.control.node("namesrv"));
        on.start(1, patient(1));
        on.sleep(70).await;
        on.start_namesrv("namesrv", NamesrvConfig::default()).await;
        on.sleep(4).await;
        assert!(route(&on).await.contains(&on.address(1, 10911)));
    });
}

#[test]
fn a_slave_without_its_master_reports_the_messages_that_it_withholds() {
    run(6121, async |on| {
        let admin = start(&on, (0..2).map(|at| on.replica(at))).await;
        let is_reported = async || {
            let findings = admin.check_cluster().await.unwrap().findings;
            findings.iter().any(|finding| finding.kind == Kind::MessagesWithheld)
        };
        assert_eq!(on.send(0).await, ResponseCode::SUCCESS);
        on.sleep(2).await;
        assert!(!is_reported().await);
        // The slave receives the next message, but its master never learns that.
        partition::one_way(&on.control, &on.node(1), &on.node(0));
        runtime::sync::race(on.send(0), on.control.sleep(SECOND / 2)).await;
        kill(&on, 0).await;
        on.sleep(30).await;
        assert!(is_reported().await);
    });
}

async fn route(on: &Deployment) -> String {
    let mut request = RemotingCommand::request_without_header(RequestCode::GET_ROUTEINFO_BY_TOPIC);
    request.ext_fields.insert("topic", crate::scene::TOPIC);
    String::from_utf8_lossy(&on.request("namesrv:9876", request).await.body).into_owned()
}

#[test]
fn a_replica_that_is_no_member_is_not_routed() {
    run(6111, async |on| {
        start(&on, (0..4).map(|at| on.member(at, if at < 3 { 3 } else { 4 }))).await;
        assert_eq!(on.send(0).await, ResponseCode::SUCCESS);
        on.sleep(8).await;
        assert_eq!(on.registered("namesrv").await.len(), 4);
        let route = route(&on).await;
        assert_eq!([2, 3].map(|at| route.contains(&on.address(at, 10911))), [true, false]);
    });
}

#[test]
fn a_group_with_full_disks_elects_a_leader_after_a_restart() {
    run(6112, async |on| {
        // As in production, the reserve must exceed the 1 MiB that the log allocates at startup.
        let member = |at| {
            let mut config = on.member(at, 3);
            config.store.segment_size = 4 << 20;
            config
        };
        (0..3).for_each(|at| full_disk::capacity(&on.control, &on.node(at), 1 << 30));
        start(&on, (0..3).map(member)).await;
        assert_eq!(on.send(0).await, ResponseCode::SUCCESS);
        let before = on.status(0).await.epoch;
        // The second round takes the space that the running members have released.
        for _ in 0..2 {
            (0..3).for_each(|at| full_disk::tighten(&on.control, &on.node(at), 1 << 30, 100));
            on.sleep(5).await;
        }
        for at in 0..3 {
            on.control.kill(&on.node(at));
            full_disk::tighten(&on.control, &on.node(at), 1 << 30, 100);
            on.start(at, member(at));
        }
        on.sleep(30).await;
        let statuses = [on.status(0).await, on.status(1).await, on.status(2).await];
        assert!(
            statuses.iter().any(|status| status.leads && status.epoch > before),
            "{statuses:?}"
        );
    });
}
