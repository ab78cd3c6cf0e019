//! Requests that arrive after a message is acknowledged but before dispatch has made it visible.

use std::time::Duration;

use protocol::header::{
    GetEarliestMsgStoreTimeRequestHeader, GetEarliestMsgStoreTimeResponseHeader,
    ResetOffsetRequestHeader, SearchOffsetRequestHeader, SearchOffsetResponseHeader,
    SendMessageRequestHeader,
};
use protocol::{RequestCode, ResponseCode};
use sim::fault::slow_disk;
use store::FlushMode;

use crate::pop::pop;
use crate::reset::{reset, to_time};
use crate::scene::{SECOND, Scene, TOPIC, config, header_of, pull_header, run, send_header};

/// Blocks dispatch for about `lag`, and meanwhile sends three messages to the empty queue 0.
async fn send_invisible(scene: &Scene, lag: Duration) {
    let to_queue = |queue_id| SendMessageRequestHeader { queue_id, ..send_header("") };
    scene.send_as(&to_queue(1), "creates the topic").await;
    // The first pull creates the group.
    scene.pull(0).await;
    scene.control.sleep(SECOND).await;
    slow_disk::files(&scene.control, &scene.broker, "consumequeue", lag);
    scene.send_as(&to_queue(2), "makes dispatch create a file").await;
    scene.control.sleep(SECOND / 10).await;
    slow_disk::files(&scene.control, &scene.broker, "consumequeue", Duration::ZERO);
    for body in ["a", "b", "c"] {
        scene.send(body).await;
    }
    assert_eq!(scene.pull(0).await.header.max_offset, 0, "the messages are not visible yet");
}

#[test]
fn pull_from_an_acknowledged_offset_waits_for_the_message() {
    run(1, config(FlushMode::Async), async |scene| {
        send_invisible(&scene, SECOND).await;
        let pulled = scene.pull(1).await;
        assert_eq!(pulled.code, ResponseCode::SUCCESS, "{}", pulled.remark);
        assert_eq!(pulled.bodies(), ["b", "c"]);
    });
}

#[test]
fn pull_beyond_the_end_moves_to_the_acknowledged_end() {
    for (from, code) in [(3, ResponseCode::PULL_NOT_FOUND), (9, ResponseCode::PULL_OFFSET_MOVED)] {
        run(2, config(FlushMode::Async), async |scene| {
            send_invisible(&scene, SECOND).await;
            let pulled = scene.pull(from).await;
            assert_eq!((pulled.code, pulled.header.next_begin_offset), (code, 3));
        });
    }
}

#[test]
fn pull_fails_instead_of_rewinding_if_dispatch_is_stalled() {
    run(3, config(FlushMode::Async), async |scene| {
        send_invisible(&scene, 60 * SECOND).await;
        let response = scene.request(RequestCode::PULL_MESSAGE, &pull_header(1)).await;
        assert_eq!(response.response_code(), ResponseCode::SYSTEM_BUSY);
    });
}

#[test]
fn pop_does_not_rewind_a_committed_offset() {
    run(4, config(FlushMode::Async), async |scene| {
        send_invisible(&scene, SECOND).await;
        scene.commit("CG", 2).await;
        let mut popped = pop(&scene).await;
        scene.control.sleep(2 * SECOND).await;
        popped.extend(pop(&scene).await);
        let bodies = popped.iter().map(|popped| popped.body());
        assert_eq!(Vec::from_iter(bodies.filter(|body| body.len() == 1)), ["c"]);
    });
}

#[test]
fn reset_includes_the_acknowledged_messages() {
    let to_offset = ResetOffsetRequestHeader { queue_id: Some(0), offset: Some(2), ..to_time(-1) };
    for (header, expected) in [(to_time(-1), 3), (to_time(i64::MAX), 3), (to_offset, 2)] {
        run(5, config(FlushMode::Async), async |scene| {
            send_invisible(&scene, SECOND).await;
            assert_eq!(reset(&scene, header).await.map(|offsets| offsets[0]), Ok(expected));
        });
    }
}

#[test]
fn search_by_time_includes_the_acknowledged_messages() {
    run(6, config(FlushMode::Async), async |scene| {
        send_invisible(&scene, SECOND).await;
        let (topic, timestamp) = (TOPIC.into(), i64::MAX);
        let header = SearchOffsetRequestHeader { topic, timestamp, ..Default::default() };
        let response = scene.request(RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, &header).await;
        assert_eq!(header_of::<SearchOffsetResponseHeader>(&response).offset, 3);
    });
}

#[test]
fn queue_with_acknowledged_messages_has_an_earliest_time() {
    run(7, config(FlushMode::Async), async |scene| {
        send_invisible(&scene, SECOND).await;
        let header =
            GetEarliestMsgStoreTimeRequestHeader { topic: TOPIC.into(), ..Default::default() };
        let response = scene.request(RequestCode::GET_EARLIEST_MSG_STORETIME, &header).await;
        assert_ne!(header_of::<GetEarliestMsgStoreTimeResponseHeader>(&response).timestamp, -1);
    });
}
