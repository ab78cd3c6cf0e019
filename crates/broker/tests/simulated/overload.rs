//! Overload: the broker rejects excess requests instead of queueing them without bound.

use std::sync::{Arc, Mutex};

use broker::BrokerConfig;
use protocol::header::{PullMessageRequestHeader, SendMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::slow_disk;
use store::FlushMode;

use crate::scene::{SECOND, TOPIC, config, pull_header, run, send_header};

#[test]
fn sends_above_the_limit_are_rejected_as_busy() {
    let small = BrokerConfig { sends_in_flight_max: 3, ..config(FlushMode::Sync) };
    run(41, small, async |scene| {
        assert_eq!(scene.send("made").await.code, ResponseCode::SUCCESS);
        slow_disk::stall(&scene.control, &scene.broker);
        let codes = Arc::new(Mutex::new(Vec::new()));
        for _ in 0..8 {
            let batch = SendMessageRequestHeader { batch: true, ..send_header("") };
            let body = message::batch::encode(&[message::Message::new(TOPIC, "x")]);
            let request =
                RemotingCommand::request(RequestCode::SEND_BATCH_MESSAGE, &batch).with_body(body);
            let (asking, codes) = (scene.clone(), codes.clone());
            scene.control.spawn_on(&scene.client, async move {
                let reply = asking.ask(request).await;
                if reply.response_code() == ResponseCode::SYSTEM_BUSY {
                    assert_eq!(reply.ext_fields.get("retryAfterMs"), Some("100"));
                    assert!(reply.remark.expect("a cause").starts_with("[OVERLOAD]"));
                }
                codes.lock().expect("the lock is not poisoned").push(reply.code);
            });
        }
        scene.control.sleep(SECOND).await;
        assert_eq!(*codes.lock().expect("the lock is not poisoned"), [2; 5]);
        scene.control.sleep(10 * SECOND).await;
        assert_eq!(codes.lock().expect("the lock is not poisoned")[5..], [10; 3]);
        slow_disk::release(&scene.control, &scene.broker);
    });
}

#[test]
fn held_pulls_do_not_count_against_the_limit() {
    let small = BrokerConfig { pulls_in_flight_max: 1, ..config(FlushMode::Async) };
    run(42, small, async |scene| {
        scene.send("made").await;
        let woken = Arc::new(Mutex::new(0));
        for _ in 0..20 {
            let held = PullMessageRequestHeader { sys_flag: 6, ..pull_header(1) };
            let (asking, woken) = (scene.clone(), woken.clone());
            scene.control.spawn_on(&scene.client, async move {
                assert_eq!(asking.pull_as(held).await.bodies(), ["late"]);
                *woken.lock().expect("the lock is not poisoned") += 1;
            });
            scene.control.sleep(SECOND / 10).await;
        }
        assert_eq!(scene.pull(0).await.bodies(), ["made"]);
        scene.send("late").await;
        scene.control.sleep(SECOND).await;
        assert_eq!(*woken.lock().expect("the lock is not poisoned"), 20);
    });
}
