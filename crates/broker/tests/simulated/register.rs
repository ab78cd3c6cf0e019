//! Registration with name servers and unregistration at shutdown.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use protocol::body::{DataVersion, RegisterBrokerBody, TopicRouteData};
use protocol::frame::next_frame;
use protocol::header::{CreateTopicRequestHeader, GetRouteInfoRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, ClientConfig, Handles};
use runtime::Stream;
use sim::fault::{half_open, partition, wiped_disk};
use store::FlushMode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::scene::{SECOND, Scene, TOPIC, config, run};

async fn route(scene: &Scene, topic: &str) -> Option<TopicRouteData> {
    let handles = Handles::from(&scene.control.runtime(&scene.client));
    let header =
        GetRouteInfoRequestHeader { topic: topic.into(), ..GetRouteInfoRequestHeader::default() };
    let request = RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, &header);
    let answer = scene.control.on(&scene.client, async move {
        let client = Client::new(handles, None, ClientConfig::default());
        client.request("namesrv:9876", request, 3 * SECOND).await
    });
    let reply = answer.await.expect("the node is running").expect("the name server responds");
    (reply.response_code() == ResponseCode::SUCCESS)
        .then(|| TopicRouteData::decode(&reply.body).expect("a route"))
}

async fn create(scene: &Scene, topic: &str) {
    let header = CreateTopicRequestHeader {
        topic: topic.into(),
        default_topic: "TBW102".into(),
        read_queue_nums: 3,
        write_queue_nums: 3,
        perm: 6,
        topic_filter_type: "SINGLE_TAG".into(),
        ..CreateTopicRequestHeader::default()
    };
    let reply = scene.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &header).await;
    assert_eq!(reply.response_code(), ResponseCode::SUCCESS);
}

#[test]
fn topic_is_in_the_route_when_creation_returns() {
    run(51, config(FlushMode::Sync), async |scene| {
        assert!(route(&scene, "TBW102").await.is_some());
        assert!(route(&scene, "Created").await.is_none());
        create(&scene, "Created").await;
        let found = route(&scene, "Created").await.expect("it is registered");
        assert_eq!(found.queue_datas[0].write_queue_nums, 3);
        let broker = &found.broker_datas[0];
        assert_eq!(broker.broker_name, "broker-a");
        assert_eq!(broker.broker_addrs[&0], format!("{}:10911", scene.broker.ip()));
    });
}

#[test]
fn auto_created_topic_is_in_the_route_within_a_second() {
    run(52, config(FlushMode::Async), async |scene| {
        scene.send("made").await;
        scene.control.sleep(SECOND).await;
        assert!(route(&scene, TOPIC).await.is_some());
    });
}

#[test]
fn broker_reregisters_promptly_with_a_restarted_name_server() {
    run(53, config(FlushMode::Async), async |scene| {
        scene.control.kill(&scene.namesrv);
        scene.control.sleep(SECOND).await;
        scene.control.restart(&scene.namesrv);
        scene.start_namesrv().await;
        scene.control.sleep(8 * SECOND).await;
        assert!(route(&scene, "TBW102").await.is_some());
    });
}

/// The backoff must be capped. If it kept doubling, it would overflow and panic after about half an
/// hour.
#[test]
fn broker_reregisters_after_a_long_name_server_outage() {
    run(49, config(FlushMode::Async), async |scene| {
        scene.control.kill(&scene.namesrv);
        scene.control.sleep(3 * 3_600 * SECOND).await;
        scene.control.restart(&scene.namesrv);
        scene.start_namesrv().await;
        scene.control.sleep(40 * SECOND).await;
        assert!(route(&scene, "TBW102").await.is_some());
    });
}

#[test]
fn topic_creation_succeeds_while_the_name_server_is_unreachable() {
    run(54, config(FlushMode::Async), async |scene| {
        partition::both_ways(&scene.control, &scene.broker, &scene.namesrv);
        let begun = scene.control.elapsed();
        create(&scene, "Created").await;
        assert!(scene.control.elapsed() - begun < 3 * SECOND);
        partition::heal(&scene.control, &scene.broker, &scene.namesrv);
        scene.control.sleep(60 * SECOND).await;
        assert!(route(&scene, "Created").await.is_some());
    });
}

#[test]
fn a_broker_with_a_new_disk_takes_its_topics_out_of_the_route() {
    run(56, config(FlushMode::Sync), async |scene| {
        create(&scene, "Created").await;
        // The connection stays half open, so the name server does not notice the failure.
        scene.control.power_fail(&scene.broker);
        wiped_disk::wipe(&scene.control, &scene.broker);
        scene.control.sleep(SECOND).await;
        assert!(route(&scene, "Created").await.is_some());
        scene.control.restart(&scene.broker);
        let _broker = scene.start_broker().await;
        scene.control.sleep(SECOND).await;
        assert!(route(&scene, "TBW102").await.is_some());
        assert!(route(&scene, "Created").await.is_none(), "it has no such topic");
    });
}

#[test]
fn a_half_open_connection_is_replaced_before_the_next_registration() {
    run(57, config(FlushMode::Sync), async |scene| {
        half_open::between(&scene.control, &scene.broker, &scene.namesrv);
        scene.control.sleep(17 * SECOND).await;
        create(&scene, "Created").await;
        assert!(route(&scene, "Created").await.is_some());
    });
}

#[test]
fn broker_unregisters_at_shutdown() {
    run(55, config(FlushMode::Async), async |scene| {
        scene.control.kill(&scene.broker);
        scene.control.restart(&scene.broker);
        let broker = scene.start_broker().await;
        assert!(route(&scene, "TBW102").await.is_some());
        let ended = scene.control.on(&scene.broker, async move { broker.shutdown().await });
        ended.await.expect("the node is running").expect("the shutdown is clean");
        assert!(route(&scene, "TBW102").await.is_none());
    });
}

#[test]
fn drained_broker_has_read_only_routes_but_accepts_sends() {
    let drained = broker::BrokerConfig { permission: 4, ..config(FlushMode::Async) };
    run(57, drained, async |scene| {
        create(&scene, TOPIC).await;
        let found = route(&scene, TOPIC).await.expect("it is registered");
        assert_eq!(found.queue_datas[0].perm, 4);
        assert_eq!(scene.send("by an old route").await.code, ResponseCode::SUCCESS);
    });
}

#[test]
fn a_broker_is_advertised_by_the_name_of_its_host() {
    let named =
        broker::BrokerConfig { advertise: Some("broker:10911".into()), ..config(FlushMode::Async) };
    run(58, named, async |scene| {
        let found = route(&scene, "TBW102").await.expect("it is registered");
        let expected = format!("{}:10911", scene.broker.ip());
        assert_eq!(found.broker_datas[0].broker_addrs[&0], expected);
    });
}

/// Returns a long topic name for this number.
fn long_name(number: u32) -> String {
    format!("{}-{number}", "long-name-".repeat(11))
}

/// Restarts the broker with 43,000 topics, which encode to 17 MB.
async fn restart_with_many_topics(scene: &Scene) {
    scene.control.kill(&scene.broker);
    let topic = |number| {
        let name = long_name(number);
        format!("\"{name}\":{{\"topicName\":\"{name}\",\"readQueueNums\":1}}")
    };
    let topics: Vec<String> = (0..43_000).map(topic).collect();
    let text = format!("{{\"topicConfigTable\":{{{}}}}}", topics.join(","));
    let path = "store/config/topics.json";
    scene.control.lay_file(&scene.broker, path, text.as_bytes()).expect("a path below the root");
    scene.restart().await;
}

#[test]
fn a_table_of_topics_beyond_one_frame_is_registered_in_parts() {
    run(59, config(FlushMode::Async), async |scene| {
        restart_with_many_topics(&scene).await;
        scene.control.sleep(5 * SECOND).await;
        for number in [0, 20_000, 42_999] {
            assert!(route(&scene, &long_name(number)).await.is_some(), "{number}");
        }
        scene.control.sleep(200 * SECOND).await;
        assert!(route(&scene, &long_name(0)).await.is_some(), "it is alive");
    });
}

/// Responds to one request. Returns `None` if the peer has disconnected.
async fn answer_one(stream: &mut Stream, buffer: &mut BytesMut) -> Option<RequestCode> {
    loop {
        if let Some(frame) = next_frame(buffer).ok()? {
            let request = frame.decode().ok()?;
            let mut answer = BytesMut::new();
            RemotingCommand::response_to(&request, ResponseCode::SUCCESS).encode(&mut answer);
            return stream.write_all(&answer).await.ok().map(|()| request.request_code());
        }
        if stream.read_buf(buffer).await.ok()? == 0 {
            return None;
        }
    }
}

/// A name server drops a broker when the connection that registered it closes.
#[test]
fn registration_is_repeated_if_its_connection_closes() {
    for seed in 0..8 {
        run(4_900 + seed, config(FlushMode::Async), async |scene| {
            scene.control.kill(&scene.namesrv);
            scene.control.restart(&scene.namesrv);
            let net = scene.control.runtime(&scene.namesrv).net;
            let registrations = Arc::new(AtomicU32::new(0));
            let heard = registrations.clone();
            scene.control.spawn_on(&scene.namesrv, async move {
                let listener = net.listen("namesrv:9876").await.expect("the port is free");
                let mut hangs_up = true;
                while let Ok(mut stream) = listener.accept().await {
                    let mut buffer = BytesMut::new();
                    while let Some(code) = answer_one(&mut stream, &mut buffer).await {
                        heard.fetch_add(
                            u32::from(code == RequestCode::REGISTER_BROKER),
                            Ordering::Relaxed,
                        );
                        if std::mem::take(&mut hangs_up) {
                            break;
                        }
                    }
                }
            });
            scene.control.sleep(20 * SECOND).await;
            assert_eq!(registrations.load(Ordering::Relaxed), 2, "seed {seed}");
        });
    }
}

#[test]
fn deleted_route_is_restored_while_the_broker_has_the_topic() {
    run(60, config(FlushMode::Async), async |scene| {
        create(&scene, "Created").await;
        let header = protocol::header::DeleteTopicInNamesrvRequestHeader {
            topic: "Created".into(),
            ..Default::default()
        };
        let request = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_NAMESRV, &header);
        let handles = Handles::from(&scene.control.runtime(&scene.client));
        let client = Client::new(handles, None, ClientConfig::default());
        let deleted = scene
            .control
            .on(
                &scene.client,
                async move { client.request("namesrv:9876", request, 3 * SECOND).await },
            )
            .await;
        deleted.expect("the node is running").expect("the name server responds");
        assert!(route(&scene, "Created").await.is_none());
        scene.control.sleep(31 * SECOND).await;
        assert!(route(&scene, "Created").await.is_some());
    });
}

/// A registration carries a snapshot of the topics, so it misses topics created while it is in
/// flight.
#[test]
fn topic_created_during_a_registration_is_registered_next() {
    run(61, config(FlushMode::Async), async |scene| {
        for round in 0..20 {
            let (first, second) = (format!("First-{round}"), format!("Second-{round}"));
            let later = async {
                scene.control.sleep(SECOND / 10_000 * round).await;
                create(&scene, &second).await;
            };
            tokio::join!(create(&scene, &first), later);
            assert!(route(&scene, &first).await.is_some(), "{first}");
            assert!(route(&scene, &second).await.is_some(), "{second}");
        }
    });
}

/// Replaces the name server with a mock of RocketMQ's that reports `settings`. Returns the number
/// of topics and the data version of each registration that it receives.
fn mock_rocketmq(scene: &Scene, settings: &'static str) -> Arc<Mutex<Vec<(usize, DataVersion)>>> {
    scene.control.kill(&scene.namesrv);
    scene.control.restart(&scene.namesrv);
    let net = scene.control.runtime(&scene.namesrv).net;
    let registrations = Arc::new(Mutex::new(Vec::new()));
    let received = registrations.clone();
    scene.control.spawn_on(&scene.namesrv, async move {
        let listener = net.listen("namesrv:9876").await.expect("the port is free");
        let mut stream = listener.accept().await.expect("the broker connects");
        let mut buffer = BytesMut::new();
        while stream.read_buf(&mut buffer).await.is_ok_and(|len| len > 0) {
            while let Some(frame) = next_frame(&mut buffer).expect("the frame is valid") {
                let request = frame.decode().expect("the request is valid");
                let mut response = RemotingCommand::response_to(&request, ResponseCode::SUCCESS);
                if request.request_code() == RequestCode::GET_NAMESRV_CONFIG {
                    response = response.with_body(settings);
                } else if request.request_code() == RequestCode::REGISTER_BROKER {
                    let body =
                        RegisterBrokerBody::decode(&request.body).expect("the body is valid");
                    let topics = body.topic_config_serialize_wrapper;
                    let summary = (topics.topic_config_table.len(), topics.data_version);
                    received.lock().unwrap().push(summary);
                }
                let mut encoded = BytesMut::new();
                response.encode(&mut encoded);
                stream.write_all(&encoded).await.expect("the broker reads");
            }
        }
    });
    registrations
}

#[test]
fn creations_are_registered_as_increments_between_periodic_full_registrations() {
    run(62, config(FlushMode::Async), async |scene| {
        let registrations = mock_rocketmq(&scene, "deleteTopicWithBrokerRegistration=false\n");
        scene.control.sleep(10 * SECOND).await;
        for number in 0..60 {
            create(&scene, &format!("Topic-{number}")).await;
            scene.control.sleep(SECOND).await;
        }
        let all = registrations.lock().unwrap().clone();
        let increments = all.iter().filter(|(topics, _)| *topics == 1).count();
        assert!(increments >= 58, "{all:?}");
        assert_eq!(all.len() - increments, 3, "a full registration is sent every 30 s: {all:?}");
        assert!(all.windows(2).all(|pair| pair[0].1 != pair[1].1), "a version repeats: {all:?}");
    });
}

#[test]
fn a_name_server_that_deletes_omitted_topics_receives_no_increment() {
    run(63, config(FlushMode::Async), async |scene| {
        let registrations = mock_rocketmq(&scene, "deleteTopicWithBrokerRegistration=true\n");
        scene.control.sleep(10 * SECOND).await;
        create(&scene, "Created").await;
        let all = registrations.lock().unwrap().clone();
        assert_eq!(all.iter().map(|it| it.0 - all[0].0).collect::<Vec<_>>(), [0, 1]);
    });
}
