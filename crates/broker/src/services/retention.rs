//! The leader's part in retention.

use std::sync::Arc;

use runtime::Boxed;
use store::RetentionLeader;

use crate::base::Refusal;
use crate::log::deref_to_replica;
use crate::services::transactions::service::Transactions;
use crate::services::transactions::set_aside::set_aside_before;

/// Performs the steps that precede the deletion of a segment.
pub(crate) struct Retention {
    pub(crate) transactions: Arc<Transactions>,
}

deref_to_replica!(Retention.transactions);

impl Retention {
    /// Serves the store's cleaner until the role ends.
    pub(crate) async fn run(self) {
        let service = Arc::new(self);
        service.store.set_retention_leader(Arc::<Self>::downgrade(&service));
        service.draining.stopped().await;
    }

    /// Runs `step` until it completes, the role ends or the acknowledgement timeout expires.
    async fn bounded(&self, step: impl Future<Output = Result<(), Refusal>>) -> Result<(), String> {
        tokio::select! {
            biased;
            () = self.draining.stopped() => Err("this broker is no longer the leader".into()),
            done = step => done.map_err(|refusal| refusal.remark),
            () = self.clock.sleep(self.ack_timeout()) => Err("timed out waiting for a commit".into()),
        }
    }
}

impl RetentionLeader for Retention {
    fn set_aside_transactions(&self, end: u64) -> Boxed<'_, Result<(), String>> {
        Box::pin(self.bounded(set_aside_before(&self.transactions, end)))
    }
}
