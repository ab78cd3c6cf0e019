//! Changes the replicated setting `decommissionState`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use protocol::ResponseCode;
use protocol::body::DecommissionRequestBody;
use protocol::body::DecommissionState::{self, Closed, Done, Draining, Off};
use state::{Change, Override};

use super::service::{Consumers, Decommission, busy};
use crate::base::Refusal;
use crate::commit::Committed;

/// The first record version of the replicas that enforce the setting.
const ENFORCED_SINCE: u32 = 2;

/// Makes the writer reject all messages until it is dropped.
struct Seal<'a>(&'a AtomicBool);

impl Drop for Seal<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Decommission {
    /// Enters the next state, repeats the current state, or cancels the decommission.
    pub(crate) async fn set_state(&self, request: &DecommissionRequestBody) -> Result<(), Refusal> {
        let (next, consumers) = (request.state, &request.consumers);
        let _changing = self.changing.lock().await;
        // This resolves an earlier change whose outcome was unknown.
        self.log.catch_up().await?;
        let current = self.decommission_state();
        self.writer.is_sealed.store(current == Done, Ordering::Release);
        let illegal = |remark: String| Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark));
        let oldest = self.ha.as_ref().and_then(|ha| ha.common_record_version());
        if next != Off && oldest.is_some_and(|version| version < ENFORCED_SINCE) {
            return illegal(
                "a replica runs an older version; find it with `hotfire cluster`, and upgrade it"
                    .into(),
            );
        }
        match (current, next) {
            (Closed, Done)
                if self.awaits_consumers(Duration::from_millis(request.reconnect_ms)) =>
            {
                return Err(busy("the leader is new, and waits for the consumers to reconnect"));
            }
            // The seal remains even if the outcome of the change is unknown.
            (Closed, Done) => std::mem::forget(self.seal_if_drained(consumers).await?),
            (Off, Draining) | (Draining, Closed) | (Draining | Closed, Off) => {}
            _ if current == next => {}
            _ => {
                return illegal(format!(
                    "the state cannot change from {} to {}",
                    current.name(),
                    next.name()
                ));
            }
        }
        let committed = self.submit(next).await?;
        if current == Off {
            self.has_begun_here.store(true, Ordering::Relaxed);
        }
        if next == Off {
            self.pull_offsets.lock().clear();
        }
        tracing::info!(state = next.name(), "changed the decommission state");
        committed.confirm(self)
    }

    /// Returns true if a consumer of the previous leader may not have reconnected. The backlog of a
    /// broadcast consumer, or of a group without an offset, is unknown until then.
    fn awaits_consumers(&self, reconnect_time: Duration) -> bool {
        !self.has_begun_here.load(Ordering::Relaxed)
            && self.clock.monotonic().since(self.leads_since) < reconnect_time
    }

    /// Stops all appends by clients, and verifies that no message is pending.
    async fn seal_if_drained(&self, consumers: &Consumers) -> Result<Seal<'_>, Refusal> {
        self.writer.is_sealed.store(true, Ordering::Release);
        let seal = Seal(&self.writer.is_sealed);
        let before = self.writer.appended_messages();
        // The record follows all those messages, even if their write is deferred.
        self.submit(Closed).await?.confirm(self)?;
        let status = self.status(consumers).await?;
        // A delivery or a commit can move a message to a part that has already been counted.
        if !status.is_drained() || self.writer.appended_messages() != before {
            return Err(busy("the broker still has pending messages"));
        }
        if self.store.awaits_repair(0..u64::MAX) {
            return Err(busy("a corrupt range that may contain pending messages awaits a repair"));
        }
        Ok(seal)
    }

    async fn submit(&self, state: DecommissionState) -> Result<Committed, Refusal> {
        let (name, value) = (DecommissionState::SETTING.to_owned(), state.name().to_owned());
        let via = self.advertised.get().map(ToString::to_string).unwrap_or_default();
        self.log
            .submit(vec![Change::Override { values: vec![Override::Setting { name, value }], via }])
            .await
    }
}
