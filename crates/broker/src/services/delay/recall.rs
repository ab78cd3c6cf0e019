//! Recalls pending delayed messages, and builds the handles that identify them.

use std::time::Duration;

use message::record::View;
use message::{message_id, property};
use protocol::{RecallHandle, ResponseCode};
use runtime::Monotonic;
use store::{Appended, QueueHandle, Store, Waiting};

use crate::base::properties::text_of;
use crate::base::{BrokerConfig, Refusal};
use crate::commit::{Exemption, Written, ack};
use crate::log::Replica;

/// The interval at which a recall repeats its lookup while the delay index is changing.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// Recalls the pending messages that `handle` identifies, and waits for the durability guarantee.
/// Returns false if there are none. A producer's retry can store several such messages.
///
/// # Errors
/// Returns SYSTEM_BUSY if it is still unknown at `deadline` whether a message is pending.
pub(crate) async fn cancel(
    replica: &Replica,
    handle: &RecallHandle,
    deadline: Monotonic,
) -> Result<bool, Refusal> {
    // The delay index lags behind acknowledgements, so it proves that a message is absent only
    // after dispatch has reached this offset.
    let appended = replica.store.appended().reached();
    let mut has_recalled = false;
    loop {
        let is_current =
            replica.store.published().reached() >= appended && replica.store.are_delays_loaded();
        let pending = find_pending(&replica.store, handle).await?;
        let mut is_busy = false;
        for waiting in &pending {
            match replica.store.recall(waiting).await.map_err(|error| ack::refuse(&error))? {
                Some(end) => {
                    Written::up_to(end)
                        .wait(replica)
                        .await?
                        .accept_unreplicated(Exemption::LaterReceipt);
                    has_recalled = true;
                }
                // A delivery, another recall or retention is appending a record for the message.
                None => is_busy = true,
            }
        }
        if !is_busy && (has_recalled || is_current) {
            return Ok(has_recalled);
        }
        if replica.clock.monotonic() >= deadline {
            let remark = "failed to look up the delayed message in time; repeat the recall";
            return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, remark));
        }
        replica.clock.sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the messages in the delay index that `handle` identifies.
async fn find_pending(store: &Store, handle: &RecallHandle) -> Result<Vec<Waiting>, Refusal> {
    let mut found = Vec::new();
    let seen = store.each_delayed(handle.due_ms, u64::MAX, |waiting| {
        let is_same_time = waiting.due_ms == handle.due_ms;
        if is_same_time && is_named(&waiting, handle) {
            found.push(waiting);
        }
        is_same_time
    });
    seen.await?;
    Ok(found)
}

fn is_named(waiting: &Waiting, handle: &RecallHandle) -> bool {
    let Ok(view) = View::parse(&waiting.record) else { return false };
    text_of(&view, property::REAL_TOPIC) == Some(&handle.topic)
        && unique_id(&view) == handle.message_id
}

/// Returns the recall handle of a delayed message for `topic` that is stored at `location` in the
/// system queue `parked`. Returns `None` if the message has no unique key.
pub(crate) fn recall_handle(
    config: &BrokerConfig,
    topic: &str,
    parked: &QueueHandle,
    properties: &[u8],
    location: &Appended,
) -> Option<String> {
    let text = |name| std::str::from_utf8(property::find(properties, name)?).ok();
    let due_ms = if parked.topic() == message::topic::TIMER {
        text(property::TIMER_OUT_MS)?.parse().ok()?
    } else {
        location.store_timestamp + config.store.delay_levels.delay_ms(parked.queue_id() + 1)?
    };
    Some(encode_handle(config, topic, due_ms, text(property::UNIQ_KEY)?.to_owned()))
}

/// Encodes the handle with which a client recalls a message.
pub(crate) fn encode_handle(
    config: &BrokerConfig,
    topic: &str,
    due_ms: u64,
    message_id: String,
) -> String {
    let broker_name = config.name.clone();
    RecallHandle { topic: topic.to_owned(), broker_name, due_ms, message_id }.encode()
}

/// Returns the message's unique key, or its offset message ID if it has none.
pub(crate) fn unique_id(view: &View<'_>) -> String {
    let location = || message_id::encode(view.store_host, view.physical_offset);
    text_of(view, property::UNIQ_KEY).map_or_else(location, str::to_owned)
}
