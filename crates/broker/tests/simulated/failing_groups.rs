//! Retry counts, failing groups and denied gRPC clients. The `admin` workload adds faults.

use broker::BrokerConfig;
use grpc::proto::Code;
use hotfire_client::health::Kind;
use hotfire_client::{Client, ClientConfig, Credentials};
use namesrv::NamesrvConfig;
use protocol::RequestCode;
use protocol::body::{Diagnosis, RetryCounts};
use serde_json::json;
use store::FlushMode;

use crate::access_scene::{ACCOUNTS, FILE, credentials, request, succeed};
use crate::deployment;
use crate::grpc::run_with_sdk;
use crate::grpc_sessions::consumer_settings;
use crate::retry::{all, join};
use crate::scene::{SECOND, Scene, TOPIC, config, run, send_header};
use crate::sdk::{Sdk, message};

pub(crate) async fn awaiting_retry(scene: &Scene) -> Option<u64> {
    scene.control.sleep(2 * SECOND).await;
    let fields = json!({ "consumerGroup": "CG", (RetryCounts::FIELD): true });
    let response = scene.ask(request(RequestCode::GET_CONSUME_STATS, &fields)).await;
    RetryCounts::decode(&response.body).unwrap().of_group("CG")
}

pub(crate) async fn is_failing(scene: &Scene) -> bool {
    let fields = json!({ "consumerGroup": "CG", (Diagnosis::FIELD): true });
    let response = scene.ask(request(RequestCode::GET_CONSUME_STATS, &fields)).await;
    let diagnosis = Diagnosis::decode(&response.body).unwrap();
    diagnosis.groups[0].findings.iter().any(|finding| finding.kind == "group-failing")
}

#[test]
fn retries_are_counted_after_a_power_loss_until_they_are_due_or_dropped() {
    run(8_801, config(FlushMode::Sync), async |scene| {
        join(&scene, "CG").await;
        scene.send_as(&send_header("DELAY\u{1}18"), "not a retry").await;
        for body in ["a", "b"] {
            scene.send(body).await;
        }
        assert_eq!(awaiting_retry(&scene).await, Some(0));
        // The delays are one minute and two hours.
        for (failed, level) in all(&scene, TOPIC).await.iter().zip([5, 18]) {
            let fields =
                json!({ "group": "CG", "offset": failed.physical_offset.0, "delayLevel": level });
            succeed(&scene, request(RequestCode::CONSUMER_SEND_MSG_BACK, &fields)).await;
        }
        assert_eq!(awaiting_retry(&scene).await, Some(2));
        let _broker = scene.power_cycle().await;
        assert_eq!(awaiting_retry(&scene).await, Some(2));
        scene.control.sleep(60 * SECOND).await;
        assert_eq!(awaiting_retry(&scene).await, Some(1));
        let retries = json!({ "topic": "%RETRY%CG" });
        succeed(&scene, request(RequestCode::DELETE_TOPIC_IN_BROKER, &retries)).await;
        assert_eq!(awaiting_retry(&scene).await, Some(0));
    });
}

#[test]
fn only_repeatedly_expired_leases_are_failures() {
    run_with_sdk(8_802, async |scene, sdk| {
        for number in 0..8 {
            sdk.send(message(&number.to_string(), |_| ())).await;
        }
        for attempt in 1..=5 {
            let received = sdk.receive(1).await;
            assert_eq!(received.len(), 8);
            assert_eq!(is_failing(&scene).await, attempt == 5, "attempt {attempt}");
            scene.control.sleep(11 * SECOND).await;
        }
    });
}

#[test]
fn a_follower_reports_the_grpc_clients_that_it_denies_at_startup() {
    deployment::run(8_803, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        for at in 0..3 {
            cluster.control.lay_file(&cluster.node(at), FILE, ACCOUNTS.as_bytes()).unwrap();
            let acl_file = Some(FILE.to_owned());
            let grpc_listen = Some(cluster.address(at, 8081));
            cluster.start(at, BrokerConfig { acl_file, grpc_listen, ..cluster.member(at, 3) });
        }
        cluster.sleep(15).await;
        let runtime = cluster.control.runtime(&cluster.control.node("client"));
        let unsigned = ClientConfig::new(vec!["namesrv:9876".to_owned()]);
        let signed = ClientConfig { credentials: Some(credentials("the-root")), ..unsigned };
        let admin = Client::start(&runtime, signed).admin();
        let leader = admin.masters().await.unwrap().remove(0).address;
        assert_eq!(leader, cluster.address(0, 10911));
        admin.change_group_at(&leader, "CG", &Default::default()).await.unwrap();
        let kinds_after = async |seconds| {
            cluster.sleep(seconds).await;
            let report = admin.check_cluster().await.unwrap();
            Vec::from_iter(report.findings.iter().map(|finding| finding.kind))
        };
        assert_eq!(kinds_after(1).await, []);

        let follower = cluster.address(1, 8081);
        let guest = Sdk::connect(&cluster.control, &follower, Some(credentials("the-guest"))).await;
        let (_, _, reply) = guest.telemetry(consumer_settings()).await;
        assert_eq!(reply.status.unwrap().code(), Code::OK, "SDKs show only a denied receive");
        assert_eq!(kinds_after(6).await, [Kind::GroupDenied]);
        let (_, diagnosis) = admin.diagnose_group("CG").await.unwrap().reached.remove(0);
        assert_eq!(diagnosis.unwrap().findings[0].kind, "group-denied");

        let wrong = Credentials { secret_key: "wrong".into(), ..credentials("the-shop") };
        let shop = Sdk::connect(&cluster.control, &follower, Some(wrong)).await;
        assert_eq!(shop.route(TOPIC).await.status.unwrap().code(), Code::UNAUTHORIZED);
        assert_eq!(kinds_after(70).await, [Kind::ClientDenied]);
        assert_eq!(kinds_after(300).await, []);
    });
}
