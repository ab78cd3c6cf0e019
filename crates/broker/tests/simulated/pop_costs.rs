//! The work of POP consumption, counted in state records, log bytes, queue visits and wakeups.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::join_all;
use message::record::views;
use protocol::header::{
    CreateTopicRequestHeader, PopMessageRequestHeader, SendMessageRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::probe::{self, Observer};
use sim::fault::slow_disk;
use sim::{Control, Node};
use state::change;
use store::FlushMode;

use crate::failover;
use crate::pop::{Popped, deliveries, header, pop, pop_with, popped};
use crate::scene::{SECOND, Scene, TOPIC, config, run, send_header};

const VISIT: &str = "broker: a visited POP queue was idle";

/// The probes that were reached, whatever their conditions.
#[derive(Default)]
struct Probes(RefCell<Vec<&'static str>>);

impl Observer for Probes {
    fn sometimes(&self, name: &'static str, _: bool) {
        self.0.borrow_mut().push(name);
    }

    fn buggify(&self, _: &'static str) -> bool {
        false
    }

    fn enables_checks(&self) -> bool {
        true
    }
}

/// Runs `work`, and returns how often it reaches the probe `name`.
async fn count(name: &str, work: impl Future) -> usize {
    let probes = Rc::new(Probes::default());
    probe::install(Some(probes.clone()));
    work.await;
    probes.0.take().into_iter().filter(|reached| *reached == name).count()
}

/// Returns the bodies of the records with POP updates in the first segment.
fn update_records(control: &Control, node: &Node) -> Vec<Bytes> {
    let files = control.disk_image(node).cache;
    let (_, log) = files.iter().find(|(path, _)| path.contains("/commitlog/")).unwrap();
    let records = views(log).map_while(Result::ok).filter(|(view, _)| {
        view.topic == message::topic::STATE
            && change::decode(view.body).unwrap().iter().any(state::Change::has_compact_form)
    });
    records.map(|(view, _)| log.slice_ref(view.body)).collect()
}

async fn acknowledge(scene: &Scene, popped: &Popped) {
    let response = scene.request(RequestCode::ACK_MESSAGE, &popped.ack()).await;
    assert_eq!(response.response_code(), ResponseCode::SUCCESS);
}

/// Sets the number of queues, and lets the group find all of them empty.
async fn set_queues(scene: &Scene, count: i32) {
    let topic = CreateTopicRequestHeader {
        topic: TOPIC.into(),
        read_queue_nums: count,
        write_queue_nums: count,
        perm: 6,
        topic_filter_type: "SINGLE_TAG".into(),
        ..CreateTopicRequestHeader::default()
    };
    let response = scene.request(RequestCode::UPDATE_AND_CREATE_TOPIC, &topic).await;
    assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{:?}", response.remark);
    assert!(pop(scene).await.is_empty());
}

/// Sends a message whose tag is its body, after the earlier requests have started to wait.
async fn send_later(scene: &Scene, queue_id: i32, tag: &str) {
    scene.control.sleep(SECOND / 5).await;
    let header =
        SendMessageRequestHeader { queue_id, ..send_header(&format!("TAGS\u{1}{tag}\u{2}")) };
    assert_eq!(scene.send_as(&header, tag).await.code, ResponseCode::SUCCESS);
}

fn waiting(expression: &str) -> PopMessageRequestHeader {
    PopMessageRequestHeader { poll_time: 20_000, exp: Some(expression.into()), ..header() }
}

#[test]
fn acknowledgements_during_a_flush_share_one_update_until_a_message_needs_the_next_flush() {
    run(1, config(FlushMode::Sync), async |scene| {
        join_all((0..10).map(|_| scene.send("a"))).await;
        scene.control.sleep(SECOND).await;
        let messages = pop(&scene).await;
        scene.control.sleep(SECOND).await;
        slow_disk::stall(&scene.control, &scene.broker);
        let records = || update_records(&scene.control, &scene.broker);
        let acknowledgements = (0..).zip(&messages).map(async |(number, message): (u32, _)| {
            scene.control.sleep(number * SECOND / 200).await;
            acknowledge(&scene, message).await;
        });
        // These steps precede the periodic write of the queued changes.
        let send = async {
            scene.control.sleep(SECOND / 10).await;
            assert_eq!(records().len(), 2);
            scene.send("b").await;
        };
        let release = async {
            scene.control.sleep(SECOND / 6).await;
            assert_eq!(records().len(), 3);
            slow_disk::release(&scene.control, &scene.broker);
        };
        let work = async { tokio::join!(join_all(acknowledgements), send, release) };
        assert_eq!(count("broker: a leader applied a record without decoding it", work).await, 2);
        assert_eq!(change::decode(&records()[2]).unwrap().len(), 1);
        assert!(records()[2].len() < 50);
        let _broker = scene.power_cycle().await;
        assert_eq!(scene.committed("CG").await, Ok(10));
    });
}

#[test]
fn pop_updates_are_binary_only_after_every_member_has_reported_its_version() {
    failover::run(2, async |cluster| {
        let restart = |at| {
            cluster.control.restart(&cluster.node(at));
            cluster.start(at, cluster.member(at));
        };
        let first_byte_of_lease = async || {
            cluster.lead(0).await;
            cluster.send(0, "a").await;
            cluster.control.sleep(5 * SECOND).await;
            let header = PopMessageRequestHeader { invisible_time: 3_600_000, ..header() };
            let request = RemotingCommand::request(RequestCode::POP_MESSAGE, &header);
            assert_eq!(popped(&cluster.request(0, request).await.unwrap()).len(), 1);
            update_records(&cluster.control, &cluster.node(0)).last().unwrap()[0]
        };
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        assert_eq!(first_byte_of_lease().await, 6);
        (0..3).for_each(|at| cluster.control.kill(&cluster.node(at)));
        (0..2).for_each(restart);
        assert_eq!(first_byte_of_lease().await, b'{');
        restart(2);
        assert_eq!(first_byte_of_lease().await, 6);
    });
}

#[test]
fn delivery_visits_no_idle_queues() {
    run(3, config(FlushMode::Sync), async |scene| {
        let waiting = waiting("*");
        for queues in [4, 64] {
            set_queues(&scene, queues).await;
            let deliver = async {
                for queue_id in queues - 4..queues {
                    let notified = scene.request(RequestCode::NOTIFICATION, &waiting);
                    tokio::join!(notified, send_later(&scene, queue_id, "a"));
                    acknowledge(&scene, &pop(&scene).await[0]).await;
                }
            };
            let visits = count(VISIT, deliver).await;
            assert!((4..=16).contains(&visits), "{visits} visits with {queues} queues");
        }
    });
}

#[test]
fn idle_queue_becomes_ready_at_its_deadline_and_after_a_rewind() {
    run(4, config(FlushMode::Sync), async |scene| {
        set_queues(&scene, 4).await;
        let brief = PopMessageRequestHeader { invisible_time: 1_000, ..waiting("*") };
        tokio::join!(pop_with(&scene, &brief), send_later(&scene, 0, "a"));
        let again = within_two_seconds(&scene, pop_with(&scene, &brief)).await;
        assert_eq!(deliveries(&again), [("a", 1)]);
        acknowledge(&scene, &again[0]).await;
        assert!(pop(&scene).await.is_empty());
        scene.commit("CG", 0).await;
        assert_eq!(deliveries(&pop(&scene).await), [("a", 0)]);
    });
}

/// Fails unless `work` ends before a waiting request would read its queues again anyway.
async fn within_two_seconds<T>(scene: &Scene, work: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        result = work => result,
        () = scene.control.sleep(2 * SECOND) => panic!("the request missed its wakeup"),
    }
}

#[test]
fn waiting_request_wakes_only_for_its_tag() {
    for code in [RequestCode::POP_MESSAGE, RequestCode::NOTIFICATION] {
        run(5, config(FlushMode::Sync), async |scene| {
            set_queues(&scene, 4).await;
            let sends = async {
                let others = async {
                    for queue_id in [0, 0, 1] {
                        send_later(&scene, queue_id, "other").await;
                    }
                };
                assert_eq!(count(VISIT, others).await, 0);
                send_later(&scene, 0, "own").await;
            };
            let waiting = waiting("own");
            let response = within_two_seconds(&scene, scene.request(code, &waiting));
            let (response, ()) = tokio::join!(response, sends);
            let found = match code {
                RequestCode::POP_MESSAGE => popped(&response),
                _ => pop_with(&scene, &waiting).await,
            };
            assert_eq!(deliveries(&found), [("own", 0)]);
        });
    }
}

#[test]
fn waiting_pop_skips_other_tags_after_a_limited_number_and_time() {
    run(6, config(FlushMode::Sync), async |scene| {
        set_queues(&scene, 4).await;
        let sends = async {
            scene.control.sleep(SECOND / 5).await;
            for (messages, seconds, committed) in [(256, 1, 256), (1, 6, 257)] {
                join_all((0..messages).map(|_| scene.send("untagged"))).await;
                scene.control.sleep(seconds * SECOND).await;
                assert_eq!(scene.committed("CG").await, Ok(committed));
            }
        };
        let waiting = waiting("own");
        assert!(tokio::join!(pop_with(&scene, &waiting), sends).0.is_empty());
    });
}
