//! Tests the commit point, and builds the responses for records that were rejected or have not
//! reached it.

use protocol::{Cause, ResponseCode};
use runtime::sync::{Wait, Watermark};
use store::{AppendError, Busy, Store};

use crate::base::{Refusal, Role};
use crate::log::Replica;

/// Returns true if the record that ends at `end` may be acknowledged.
pub(crate) fn is_reached(end: u64, acknowledgeable: &Watermark) -> bool {
    end <= acknowledgeable.reached()
}

/// Returns SLAVE_NOT_AVAILABLE on a synchronous master that could store a record but not confirm it.
/// A request calls this first if its repetition would add duplicates. `refusal` follows the broker's
/// name in the remark.
pub(crate) fn require_slave(replica: &Replica, refusal: &str) -> Result<(), Refusal> {
    let status = replica.ha.as_ref().filter(|ha| ha.election().is_none()).map(ha::Ha::status);
    if status.is_some_and(|it| it.sync && !it.replicas.iter().any(|slave| slave.in_sync)) {
        let remark = format!("{} {refusal} until a slave is in sync", replica.name);
        return Err(Refusal::new(ResponseCode::SLAVE_NOT_AVAILABLE, remark));
    }
    Ok(())
}

/// Returns true if the record at `offset` is acknowledged, but is still in the write buffer of
/// `transientStorePoolEnable`.
pub(crate) fn is_buffered(store: &Store, offset: u64) -> bool {
    (store.visible().reached()..store.acknowledgeable().reached()).contains(&offset)
}

/// Waits until readers find all messages that are acknowledged now.
pub(crate) fn wait_until_published(store: &Store) -> Wait {
    store.published().wait(store.acknowledgeable().reached())
}

/// Returns the response code for a message that did not meet the durability guarantee in time.
pub(super) fn timeout_code(replica: &Replica, end: u64) -> ResponseCode {
    if replica.config().peers.is_some() {
        // A new leader may lack the message, and clients treat the timeout codes as success.
        return ResponseCode::SYSTEM_ERROR;
    }
    if replica.store.disk_full().is_some() && end > replica.store.held().reached() {
        // The message may be only in memory, whereas a timeout code means that it is stored.
        return ResponseCode::SYSTEM_ERROR;
    }
    match replica.role.kind == Role::SyncMaster && end <= replica.store.held().reached() {
        true => ResponseCode::FLUSH_SLAVE_TIMEOUT,
        false => ResponseCode::FLUSH_DISK_TIMEOUT,
    }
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

/// Converts an append error to the error that the client receives.
///
/// The code determines whether a producer tries another broker. Java clients before 5.0 and the Go
/// and Node clients do so after SERVICE_NOT_AVAILABLE and SYSTEM_ERROR, but not after SYSTEM_BUSY.
/// A full disk affects only this broker, so it is never reported as SYSTEM_BUSY.
pub(crate) fn refuse(error: &AppendError) -> Refusal {
    let code = match error {
        AppendError::Busy { cause: cause @ Busy::Disk, .. } => {
            runtime::sometimes!("broker: a full disk refused a send");
            return Refusal {
                code: ResponseCode::SERVICE_NOT_AVAILABLE,
                cause: Some(Cause::DiskFull),
                ..Refusal::busy(error.to_string(), cause.retry_after_ms())
            };
        }
        AppendError::Busy { cause, .. } => {
            runtime::sometimes!("broker: flow control refused a send");
            return Refusal::busy(error.to_string(), cause.retry_after_ms());
        }
        AppendError::SegmentNotReady => ResponseCode::SYSTEM_ERROR,
        AppendError::TooLarge { .. } | AppendError::ZeroByte | AppendError::Topic { .. } => {
            ResponseCode::MESSAGE_ILLEGAL
        }
        AppendError::Poisoned(_) | AppendError::IsCopy => ResponseCode::SERVICE_NOT_AVAILABLE,
    };
    let is_timeout = matches!(error, AppendError::SegmentNotReady);
    Refusal { is_timeout, ..Refusal::new(code, format!("the message was not stored: {error}")) }
}

#[cfg(test)]
mod tests {
    use runtime::sync::Closed;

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

    #[test]
    fn append_errors_map_to_response_codes() {
        let closed = Closed { reason: "a sync failed".into() };
        let cases = [
            (AppendError::TooLarge { part: "body", len: 9, max: 8 }, ResponseCode::MESSAGE_ILLEGAL),
            (AppendError::ZeroByte, ResponseCode::MESSAGE_ILLEGAL),
            (AppendError::Poisoned(closed), ResponseCode::SERVICE_NOT_AVAILABLE),
        ];
        for (error, code) in cases {
            assert_eq!(refuse(&error).code, code);
            assert!(refuse(&error).remark.contains(&error.to_string()));
            assert_eq!(refuse(&error).retry_after_ms, None);
        }
    }

    #[test]
    fn flow_control_reports_cause_and_retry_delay() {
        let why = "9 bytes wait for their flush".into();
        let refused = refuse(&AppendError::Busy { cause: Busy::Flush, why });
        assert_eq!(refused.code, ResponseCode::SYSTEM_BUSY);
        assert_eq!(refused.remark, "[FLUSH] 9 bytes wait for their flush; retry after 200 ms");
        let request = protocol::RemotingCommand::request_without_header(
            protocol::RequestCode::SEND_MESSAGE_V2,
        );
        assert_eq!(refused.reply_to(&request).ext_fields.get("retryAfterMs"), Some("200"));
    }

    #[test]
    fn a_full_disk_sends_producers_to_another_broker() {
        let why = "store is 99 % full".into();
        let full = refuse(&AppendError::Busy { cause: Busy::Disk, why });
        assert_eq!(full.code, ResponseCode::SERVICE_NOT_AVAILABLE);
        assert_eq!(full.retry_after_ms, Some(1_000));
        assert!(full.remark.starts_with("[DISK] "), "{}", full.remark);
        let waited = refuse(&AppendError::SegmentNotReady);
        assert_eq!(waited.code, ResponseCode::SYSTEM_ERROR);
    }
}
