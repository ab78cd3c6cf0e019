//! Tests the commit point, and builds the responses for records that have not reached it.

use protocol::ResponseCode;
use runtime::sync::{Wait, Watermark};
use store::Store;

use crate::base::{Refusal, Role};
use crate::log::Replica;

/// Returns true if the record that ends at `end` may be acknowledged.
pub(crate) fn is_reached(end: u64, acknowledgeable: &Watermark) -> bool {
    end <= acknowledgeable.reached()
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
