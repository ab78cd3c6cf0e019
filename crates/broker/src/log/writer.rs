//! The state that appending and acknowledging a message needs.

use std::sync::atomic::{AtomicBool, Ordering};

use protocol::body::DecommissionState;
use protocol::{Cause, ResponseCode};

use crate::base::{Refusal, Role};
use crate::log::deduplication::Deduplicator;
use crate::log::replica::{Replica, deref_to_replica};

/// The leader's writer of messages.
pub(crate) struct Writer {
    pub(crate) replica: Replica,
    /// The index of recent sends, if deduplication is enabled.
    pub(crate) deduplicator: Option<Deduplicator>,
    /// Set while the last step of a decommission runs or has an unknown outcome. Appends read it
    /// under the append lock.
    pub(crate) is_sealed: AtomicBool,
}

deref_to_replica!(Writer.replica);

impl Writer {
    /// Returns an error if a decommission has closed the broker to producers, or if its backup must
    /// be restored first.
    pub(crate) fn check_open(&self) -> Result<(), Refusal> {
        if self.decommission_state() >= DecommissionState::Closed {
            return Err(self.decommissioned());
        }
        self.check_send_gate()
    }

    /// Returns an error if a decommission forbids all further messages.
    pub(crate) fn check_unsealed(&self) -> Result<(), Refusal> {
        if self.is_sealed.load(Ordering::Acquire)
            || self.decommission_state() == DecommissionState::Done
        {
            return Err(self.decommissioned());
        }
        Ok(())
    }

    fn decommissioned(&self) -> Refusal {
        let remark = format!("{} is being decommissioned; use another broker", self.name);
        Refusal { cause: Some(Cause::Decommissioned), ..Refusal::unavailable(remark) }
    }

    /// Returns the response code for a message that may be acknowledged: SUCCESS, or
    /// SLAVE_NOT_AVAILABLE if a synchronous master has no in-sync slave.
    pub(crate) fn ack_code(&self, end: u64) -> ResponseCode {
        match &self.ha {
            Some(ha) if !ha.is_replicated(end) => {
                runtime::sometimes!("broker: no slave was there for a send");
                ResponseCode::SLAVE_NOT_AVAILABLE
            }
            _ => ResponseCode::SUCCESS,
        }
    }

    /// Returns an error if only this broker has the transaction decision, send-back or recall that
    /// ends at `end`, so that the promotion of a slave would undo it.
    pub(crate) fn check_replicated(&self, end: u64) -> Result<(), Refusal> {
        match self.ack_code(end) {
            ResponseCode::SUCCESS => Ok(()),
            code => {
                let remark =
                    "the change is stored only on this broker, because no slave is in sync";
                Err(Refusal::new(code, remark))
            }
        }
    }

    /// Returns the response code for a message that did not meet the durability guarantee in time.
    pub(crate) fn timeout_code(&self, end: u64) -> ResponseCode {
        if self.config().peers.is_some() {
            // A new leader may lack the message, and clients treat the timeout codes as success.
            return ResponseCode::SYSTEM_ERROR;
        }
        if self.store.disk_full().is_some() && end > self.store.held().reached() {
            // The message may be only in memory, whereas a timeout code means that it is stored.
            return ResponseCode::SYSTEM_ERROR;
        }
        match self.role.kind == Role::SyncMaster && end <= self.store.held().reached() {
            true => ResponseCode::FLUSH_SLAVE_TIMEOUT,
            false => ResponseCode::FLUSH_DISK_TIMEOUT,
        }
    }
}
