//! Pulls: response codes, filters and long polling.

use std::time::Duration;

use protocol::header::PullMessageRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::full_disk;
use store::FlushMode;

use crate::scene::{SECOND, commit_header, config, pull_header, run, send_header};

/// The `sysFlag` of a pull that may be held and carries its subscription.
const HOLD: i32 = 2 | 4;

fn held(from: i64, expression: &str) -> PullMessageRequestHeader {
    PullMessageRequestHeader {
        sys_flag: HOLD,
        subscription: Some(expression.into()),
        ..pull_header(from)
    }
}

#[test]
fn every_pull_response_has_the_next_offset() {
    run(11, config(FlushMode::Async), async |scene| {
        for body in ["a", "b", "c"] {
            scene.send(body).await;
        }
        let expected = [
            (0, ResponseCode::SUCCESS, 3, "FOUND"),
            (3, ResponseCode::PULL_NOT_FOUND, 3, "OFFSET_OVERFLOW_ONE"),
            (9, ResponseCode::PULL_OFFSET_MOVED, 3, "OFFSET_OVERFLOW_BADLY"),
        ];
        for (from, code, next, remark) in expected {
            let pulled = scene.pull(from).await;
            assert_eq!((pulled.code, pulled.remark.as_str()), (code, remark));
            assert_eq!(pulled.header.next_begin_offset, next);
            assert_eq!((pulled.header.min_offset, pulled.header.max_offset), (0, 3));
        }
        let empty = PullMessageRequestHeader { queue_id: 2, ..pull_header(0) };
        assert_eq!(scene.pull_as(empty).await.code, ResponseCode::PULL_NOT_FOUND);
        let limited = PullMessageRequestHeader { max_msg_nums: 2, ..pull_header(0) };
        assert_eq!(scene.pull_as(limited).await.bodies(), ["a", "b"]);
    });
}

#[test]
fn tag_filter_returns_matches_and_skips_other_messages() {
    run(12, config(FlushMode::Async), async |scene| {
        for (body, tag) in [("a", "TagA"), ("b", "TagB"), ("c", "TagA"), ("d", "TagD")] {
            scene.send_as(&send_header(&format!("TAGS\u{1}{tag}")), body).await;
        }
        let of = |expression: &str| PullMessageRequestHeader {
            subscription: Some(expression.into()),
            ..pull_header(0)
        };
        let pulled = scene.pull_as(of("TagA || TagB")).await;
        assert_eq!(pulled.bodies(), ["a", "b", "c"]);
        assert_eq!(pulled.header.next_begin_offset, 4);
        let none = scene.pull_as(of("TagX")).await;
        assert_eq!(none.code, ResponseCode::PULL_RETRY_IMMEDIATELY);
        assert_eq!(none.header.next_begin_offset, 4);
        let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &of("||"));
        assert_eq!(
            scene.ask(request).await.response_code(),
            ResponseCode::SUBSCRIPTION_PARSE_FAILED
        );
    });
}

#[test]
fn a_pull_at_the_tail_is_held_until_a_message_comes() {
    run(13, config(FlushMode::Sync), async |scene| {
        scene.send("made").await;
        let begun = scene.control.elapsed();
        let (waiting, control) = (scene.clone(), scene.control.clone());
        let later = scene.clone();
        scene.control.spawn_on(&scene.client, async move {
            control.sleep(5 * SECOND).await;
            later.another_client().send("late").await;
        });
        let pulled = waiting.pull_as(held(1, "*")).await;
        let took = scene.control.elapsed() - begun;
        assert_eq!(pulled.bodies(), ["late"]);
        assert!(took >= 5 * SECOND && took < 6 * SECOND, "it took {took:?}");
    });
}

#[test]
fn held_pull_skips_filtered_messages_until_its_deadline() {
    run(14, config(FlushMode::Async), async |scene| {
        scene.send_as(&send_header("TAGS\u{1}TagB"), "unwanted").await;
        let begun = scene.control.elapsed();
        let (control, later) = (scene.control.clone(), scene.clone());
        scene.control.spawn_on(&scene.client, async move {
            control.sleep(5 * SECOND).await;
            let other = later.another_client();
            other.send_as(&send_header("TAGS\u{1}TagB"), "unwanted too").await;
        });
        let pulled = scene.pull_as(held(1, "TagA")).await;
        let took = scene.control.elapsed() - begun;
        assert!(took >= 15 * SECOND && took < 16 * SECOND, "it took {took:?}");
        assert_eq!(pulled.messages.len(), 0);
        assert_eq!(pulled.header.next_begin_offset, 2);
        assert!(
            [ResponseCode::PULL_NOT_FOUND, ResponseCode::PULL_RETRY_IMMEDIATELY]
                .contains(&pulled.code)
        );
    });
}

/// A consumer commits with each pull and again at shutdown. Both commits may arrive in one read.
#[test]
fn the_commit_of_a_pull_does_not_overtake_a_later_one() {
    run(10, config(FlushMode::Async), async |scene| {
        scene.send("made").await;
        scene.commit("CG", 3).await;
        for (pulled, committed) in [(5, 9), (9, 2)] {
            let pull = PullMessageRequestHeader {
                sys_flag: 1 | 4,
                commit_offset: pulled,
                ..pull_header(0)
            };
            let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull);
            let header = commit_header("CG", committed);
            let commit = RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &header);
            scene.tell(vec![pull.clone(), commit]).await;
            scene.control.sleep(SECOND).await;
            assert_eq!(scene.committed("CG").await, Ok(committed));
            scene.tell(vec![pull]).await;
            scene.control.sleep(SECOND).await;
            assert_eq!(scene.committed("CG").await, Ok(pulled));
        }
    });
}

#[test]
fn a_pull_without_the_flag_is_not_held() {
    run(15, config(FlushMode::Async), async |scene| {
        scene.send("made").await;
        let begun = scene.control.elapsed();
        assert_eq!(scene.pull(1).await.code, ResponseCode::PULL_NOT_FOUND);
        assert!(scene.control.elapsed() - begun < SECOND);
    });
}

#[test]
fn invalid_pulls_are_rejected_with_specific_codes() {
    run(16, config(FlushMode::Async), async |scene| {
        scene.send("made").await;
        let base = pull_header(0);
        let cases = [
            (
                PullMessageRequestHeader { topic: "Unknown".into(), ..base.clone() },
                ResponseCode::TOPIC_NOT_EXIST,
            ),
            (PullMessageRequestHeader { queue_id: 4, ..base.clone() }, ResponseCode::SYSTEM_ERROR),
            (
                PullMessageRequestHeader { sys_flag: 0, ..base.clone() },
                ResponseCode::SUBSCRIPTION_NOT_EXIST,
            ),
            (
                PullMessageRequestHeader { expression_type: Some("SQL92".into()), ..base },
                ResponseCode::SUBSCRIPTION_PARSE_FAILED,
            ),
        ];
        for (header, code) in cases {
            let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
            let reply = scene.ask(request).await;
            assert_eq!(reply.response_code(), code, "{:?}", reply.remark);
        }
    });
}

#[test]
fn sql_filter_selects_messages_and_can_be_disabled() {
    run(19, config(FlushMode::Async), async |scene| {
        for (body, price) in [("cheap", "5"), ("dear", "50"), ("odd", "much")] {
            scene.send_as(&send_header(&format!("price\u{1}{price}")), body).await;
        }
        let header = |condition: &str| PullMessageRequestHeader {
            expression_type: Some("SQL92".into()),
            subscription: Some(condition.into()),
            ..pull_header(0)
        };
        assert_eq!(scene.pull_as(header("price BETWEEN 10 AND 60")).await.bodies(), ["dear"]);
        assert_eq!(
            scene.pull_as(header("price IN ('much', '5')")).await.bodies(),
            ["cheap", "odd"]
        );
        let none = scene.pull_as(header("price > 100")).await;
        assert_eq!(
            (none.code, none.header.next_begin_offset),
            (ResponseCode::PULL_RETRY_IMMEDIATELY, 3)
        );
        let forbid = RemotingCommand::request_without_header(RequestCode::UPDATE_BROKER_CONFIG);
        scene.ask(forbid.with_body("enablePropertyFilter=false\n")).await;
        let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header("price > 1"));
        assert_eq!(scene.ask(request).await.response_code(), ResponseCode::SYSTEM_ERROR);
    });
}

#[test]
fn shutdown_responds_to_held_pulls() {
    let config = broker::BrokerConfig { listen: "broker:10911".into(), ..config(FlushMode::Sync) };
    run(17, config, async |scene| {
        scene.send("made").await;
        let broker = scene.restart().await;
        let (control, node) = (scene.control.clone(), scene.broker.clone());
        scene.control.spawn_on(&scene.client, async move {
            control.sleep(2 * SECOND).await;
            let ended = control.on(&node, async move { broker.shutdown().await }).await;
            ended.expect("the node is running").expect("the shutdown is clean");
        });
        let begun = scene.control.elapsed();
        let pulled = scene.pull_as(held(1, "*")).await;
        assert_eq!(pulled.code, ResponseCode::PULL_NOT_FOUND);
        assert!(scene.control.elapsed() - begun < Duration::from_millis(2_500));
    });
}

/// After a restart, the reported queue end must not be lower than before. Queue entries become
/// visible before their files are written, so a full disk does not block consumers.
#[test]
fn queues_are_recovered_on_a_full_disk() {
    run(18, config(FlushMode::Sync), async |scene| {
        for body in ["a", "b", "c"] {
            scene.send(body).await;
        }
        // The group's first pull writes the group table.
        assert_eq!(scene.pull(0).await.header.max_offset, 3);
        // The power failure loses the queue's file, and the full disk prevents rebuilding it from
        // the log.
        scene.control.power_fail(&scene.broker);
        full_disk::capacity(&scene.control, &scene.broker, 0);
        scene.power_cycle().await;
        assert_eq!(scene.pull(2).await.bodies(), ["c"]);
        let beyond = scene.pull_as(held(9, "*")).await;
        assert_eq!(beyond.code, ResponseCode::PULL_OFFSET_MOVED, "{}", beyond.remark);
        assert_eq!((beyond.header.next_begin_offset, beyond.header.max_offset), (3, 3));
        // A new group would treat an error as "no offset" and start at the end of the queue.
        assert_eq!(scene.committed("new").await, Ok(0));
        full_disk::capacity(&scene.control, &scene.broker, u64::MAX);
        scene.control.sleep(5 * SECOND).await;
        assert_eq!(scene.pull(0).await.bodies(), ["a", "b", "c"]);
    });
}
