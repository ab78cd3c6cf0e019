//! Decides when a send is acknowledged, and with which response code.
//!
//! A message is acknowledged once the store's `promised` watermark reaches the end of its record.
//! That watermark is the flushed offset under SYNC_FLUSH and the appended offset under ASYNC_FLUSH.
//! The fast path and the ordinary path both test it with [`is_reached`].

use protocol::ResponseCode;
use runtime::sync::{Either, Watermark, race};
use store::{FlushMode, Store};

use crate::base::Refusal;
use crate::log::writer::Writer;

/// Returns true if the record that ends at `end` may be acknowledged.
pub(crate) fn is_reached(end: u64, acknowledgeable: &Watermark) -> bool {
    end <= acknowledgeable.reached()
}

/// Asserts that the record that ends at `end` is as durable as its flush mode requires. Call it
/// before every response that acknowledges a record.
pub(crate) fn assert_durable(store: &Store, flush: FlushMode, end: u64) {
    let durable = if flush == FlushMode::Sync { store.flushed() } else { store.appended() };
    runtime::always!(end <= durable.reached(), "a record was acknowledged before it was durable");
}

/// Waits, up to the configured timeout, until the record that ends at `end` may be acknowledged.
/// Returns SUCCESS, or a code that names the unmet guarantee. The message is stored in either case.
///
/// # Errors
/// Returns SYSTEM_ERROR if the store failed or no quorum confirmed the message. The message may or
/// may not survive, so it is neither acknowledged nor reported as rejected.
pub(crate) async fn wait(writer: &Writer, end: u64) -> Result<ResponseCode, Refusal> {
    let acknowledgeable = writer.store.acknowledgeable();
    if is_reached(end, acknowledgeable) {
        assert_durable(&writer.store, writer.config().store.flush, end);
        return Ok(writer.ack_code(end));
    }
    match race(acknowledgeable.wait(end), writer.clock.sleep(writer.ack_timeout())).await {
        Either::Left(Ok(())) => {
            assert_durable(&writer.store, writer.config().store.flush, end);
            Ok(writer.ack_code(end))
        }
        Either::Left(Err(closed)) => Err(store_failed(&closed.reason)),
        Either::Right(()) => {
            runtime::sometimes!("broker: an ordinary send was not flushed in time");
            match writer.timeout_code(end) {
                ResponseCode::SYSTEM_ERROR => Err(unconfirmed(&writer.store)),
                code => Ok(code),
            }
        }
    }
}

/// Waits without a timeout until the record that ends at `end` may be acknowledged. Used for
/// requests that have no response code for "stored, but not yet durable".
///
/// # Errors
/// Returns SYSTEM_ERROR if the store failed.
pub(crate) async fn wait_indefinitely(
    end: u64,
    acknowledgeable: &Watermark,
) -> Result<(), Refusal> {
    acknowledgeable.wait(end).await.map_err(|closed| store_failed(&closed.reason))
}

/// Returns the error for a message that no quorum confirmed in time.
pub(crate) fn quorum_timeout() -> Refusal {
    let remark = "no quorum of replicas confirmed the message in time; its outcome is unknown";
    Refusal::system(remark)
}

/// Returns the error for a message that was appended before the store failed.
pub(crate) fn store_failed(reason: &str) -> Refusal {
    let remark = format!("the message was appended, but its durability is unknown: {reason}");
    Refusal::system(remark)
}

/// Returns the refusal for an appended message that a full disk or a missing quorum left unconfirmed.
pub(crate) fn unconfirmed(store: &Store) -> Refusal {
    store.disk_full().map_or_else(quorum_timeout, store_failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_acknowledged_only_once_watermark_reaches_its_end() {
        let acknowledgeable = Watermark::new(100);
        assert!(is_reached(100, &acknowledgeable));
        assert!(!is_reached(101, &acknowledgeable));
        acknowledgeable.close("a sync failed");
        assert!(is_reached(100, &acknowledgeable));
        assert!(!is_reached(101, &acknowledgeable));
    }
}
