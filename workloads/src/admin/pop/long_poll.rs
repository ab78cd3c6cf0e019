//! The procedure in which each kind of event must wake a waiting consumer.

use futures_util::future::join;
use hotfire_client::GroupChange;
use protocol::RequestCode as Code;
use runtime::sometimes;
use runtime::sync::{Either, Stop, race};
use serde_json::json;

use super::consumer::{Change, Consumer, Delivery, Pop, summary};
use crate::admin::context::Context;
use crate::admin::session::{Failure, Step};

/// The time for which a consumer waits, in ms.
const WAIT_MS: u64 = 4_500;
/// The time in which a waiting consumer must receive an available message, in ms.
const WAKE_MS: u64 = 2_000;

/// Wakes a consumer with a send, a returned message, an expired lease, the end of an ordered batch
/// and an offset reset. The procedure measures time, so it must run without faults.
pub(crate) async fn wake_consumer(cx: &Context<'_>) -> Step {
    let (session, is_ordered) = (cx.session, cx.rng.chance(0.5));
    cx.create(2, &GroupChange { ordered: Some(is_ordered), ..Default::default() }).await?;
    let consumer = &Consumer::connect(cx, is_ordered).await?;
    let is_filtered = cx.rng.chance(0.5);
    let one = if is_filtered { Pop { filter: ("TAG", "own"), ..Pop::ONE } } else { Pop::ONE };
    if consumer.is_grpc() {
        // A cancelled receive consumes nothing.
        race(consumer.pop(Pop { wait_ms: WAIT_MS, ..one }), session.sleep(200)).await;
        // The cancellation has arrived once a later call has returned.
        consumer.pop(one).await?;
    }
    let send = async {
        if is_filtered {
            // The consumer must keep watching the queue after a message that does not wake it.
            cx.send("rejected", &[("TAGS", "other")]).await?;
        }
        cx.send("first", &[("TAGS", "own")]).await
    };
    let mut last = wait(cx, consumer, one, ("a send", send), ("first", 0)).await?;
    for (retries, invisible_ms) in [(1, 0), (2, 300)] {
        let change = consumer.change(&last, Change::to(invisible_ms), true);
        last = wait(cx, consumer, one, ("the end of a lease", change), ("first", retries)).await?;
    }
    if is_ordered {
        cx.send("second", &[("TAGS", "own")]).await?;
        let end = async {
            match cx.rng.chance(0.5) {
                true => consumer.ack(&[(&last, true)]).await,
                false => consumer.forward(&last, true).await,
            }
        };
        wait(cx, consumer, one, ("the end of a batch", end), ("second", 0)).await?;
    }
    let reset = session.query(Code::INVOKE_BROKER_TO_RESET_OFFSET, json!({ "timestamp": 0 }));
    wait(cx, consumer, one, ("a reset", reset), ("first", 0)).await?;
    sometimes!("admin: each event woke a waiting consumer");
    Ok(())
}

/// Starts `one` as a long poll, and checks that it returns `expected` soon after `event`.
async fn wait<T>(
    cx: &Context<'_>,
    consumer: &Consumer<'_>,
    one: Pop,
    (name, event): (&str, impl Future<Output = Step<T>>),
    expected: (&str, u32),
) -> Step<Delivery> {
    let (started_ms, returned) = (cx.now_ms(), Stop::new());
    let has_rival = cx.rng.chance(0.25);
    let polling = async {
        if has_rival {
            cx.session.sleep(cx.pick(&[0, 20])).await;
        }
        let popped = consumer.pop(Pop { wait_ms: WAIT_MS, ..one }).await;
        returned.stop();
        popped
    };
    let waking = async {
        if has_rival {
            // Only one request watches the queues, so a request that ends must hand over to the other.
            let early = consumer.pop(Pop { wait_ms: 100, ..one }).await?.len();
            cx.check(&format!("the number of messages before {name}"), early, 0)?;
        }
        cx.session.sleep(cx.pick(&[0, 2, 200, 200])).await;
        event.await?;
        if cx.now_ms() > started_ms + WAKE_MS / 2 {
            return Err(Failure::Interrupted(format!("{name} was too slow")));
        }
        match race(returned.stopped(), cx.session.sleep(WAKE_MS)).await {
            Either::Left(()) => Ok(()),
            // A response can be slow, but the waiting request must have leased the message.
            Either::Right(()) => {
                let left = consumer.pop(one).await?.len();
                cx.check(
                    &format!("the number of messages left by a long poll after {name}"),
                    left,
                    0,
                )
            }
        }
    };
    let (popped, woken) = join(polling, waking).await;
    let mut popped = popped?;
    woken?;
    cx.check(&format!("the result of a long poll after {name}"), summary(&popped), [expected])?;
    Ok(popped.remove(0))
}
