//! Decides when a send is acknowledged, and with which response code.
//!
//! A message is acknowledged once the store's `promised` watermark reaches the end of its record.
//! That watermark is the flushed offset under SYNC_FLUSH and the appended offset under ASYNC_FLUSH.
//! The fast path and the ordinary path both test it with [`is_reached`].

use protocol::ResponseCode;
use runtime::sync::{Either, Watermark, race};

use crate::refusal::Refusal;
use crate::state::State;

/// Returns true if the record that ends at `end` may be acknowledged.
pub(crate) fn is_kept(end: u64, promised: &Watermark) -> bool {
    end <= promised.reached()
}

/// Waits, up to the configured timeout, until the record that ends at `end` may be acknowledged.
/// Returns SUCCESS, or a code that names the unmet guarantee. The message is stored in either case.
///
/// # Errors
/// Returns SYSTEM_ERROR if the store failed or no quorum confirmed the message. The message may or
/// may not survive, so it is neither acknowledged nor reported as rejected.
pub(crate) async fn wait(state: &State, end: u64) -> Result<ResponseCode, Refusal> {
    let promised = state.store.promised();
    if is_kept(end, promised) {
        return Ok(state.code_when_kept(end));
    }
    match race(promised.wait(end), state.clock.sleep(state.sync_flush_timeout())).await {
        Either::Left(Ok(())) => Ok(state.code_when_kept(end)),
        Either::Left(Err(closed)) => Err(broken(&closed.reason)),
        Either::Right(()) => {
            runtime::sometimes!("broker: an ordinary send was not flushed in time");
            match state.code_when_late(end) {
                ResponseCode::SYSTEM_ERROR => Err(unconfirmed()),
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
pub(crate) async fn kept(end: u64, promised: &Watermark) -> Result<(), Refusal> {
    promised.wait(end).await.map_err(|closed| broken(&closed.reason))
}

/// Returns the error for a message that no quorum confirmed in time.
pub(crate) fn unconfirmed() -> Refusal {
    let remark = "no majority of this broker's members has confirmed the message in time; whether it \
                  survives is unknown";
    Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
}

/// Returns the error for a message that was appended before the store failed.
pub(crate) fn broken(reason: &str) -> Refusal {
    let remark = format!("the message was appended, but whether it survives is unknown: {reason}");
    Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_acknowledged_only_once_watermark_reaches_its_end() {
        let promised = Watermark::new(100);
        assert!(is_kept(100, &promised));
        assert!(!is_kept(101, &promised));
        promised.close("a sync failed");
        assert!(is_kept(100, &promised));
        assert!(!is_kept(101, &promised));
    }
}
