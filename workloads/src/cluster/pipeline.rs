//! Pipelines sends to every member of a replica group, as an asynchronous producer does.
//!
//! A handover takes only milliseconds, and a continuous stream would be too expensive to simulate.
//! The bursts therefore start at the planned shutdowns and transfers.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use hotfire_client::Client;
use invariants::history::ClusterOp;
use runtime::Monotonic;
use serde_json::json;

use super::{Attempt, Operator};
use crate::admin::session::Session;

/// The maximum number of bursts in a run.
const BURSTS_MAX: usize = 4;
/// The delay of each send from the start of its burst, in ms.
const DELAYS_MS: [u64; 9] = [0, 3, 7, 12, 19, 28, 40, 60, 90];
/// The time for connecting and creating the topic before a burst, in ms.
const LEAD_MS: u64 = 250;
/// The time for which a new leader holds sends in order.
const ORDERED_WAIT: Duration = Duration::from_secs(1);

impl Operator {
    pub(super) async fn pipeline_sends(&self) {
        let origin_ms = self.now_ms();
        for handover_ms in self.plan.restarts_ms.iter().take(BURSTS_MAX) {
            let start_ms = origin_ms + handover_ms;
            if let Some(wait_ms) = start_ms.checked_sub(self.now_ms() + LEAD_MS) {
                self.sleep(wait_ms).await;
                self.run(|client| self.send_to_members(client, start_ms)).await;
            }
        }
    }

    async fn send_to_members(&self, client: Client, start_ms: u64) -> Attempt {
        let name = self.plan.brokers.first().ok_or("the cluster has no replica group")?;
        let mut brokers = client.admin().clusters().await?.broker_addr_table;
        let group = brokers.remove(name).ok_or("the replica group is not registered")?;
        let mut bursts = Vec::new();
        for address in BTreeSet::from_iter(group.broker_addrs.into_values()) {
            bursts.push(self.send_burst(name, address, start_ms));
        }
        join_all(bursts).await;
        Ok(())
    }

    async fn send_burst(&self, broker_name: &str, address: String, start_ms: u64) {
        let topic = format!("Pipeline-{}", self.plan.number);
        let Some(session) = Session::connect(&self.stage, broker_name, address, topic).await else {
            return;
        };
        let clock = &self.stage.runtime.clock;
        // The creation proves that the leader is ready, so no successor has waited before this time.
        let deadline = clock.monotonic() + ORDERED_WAIT;
        if session.ok(session.topic_request(json!({}))).await.is_ok() {
            let mut sends = Vec::new();
            for delay_ms in DELAYS_MS {
                sends.push(self.send_at(&session, start_ms + delay_ms, deadline));
            }
            let stored = BTreeSet::from_iter(join_all(sends).await.into_iter().flatten());
            let offsets = stored.into_iter().map(|(_, offset)| offset).collect();
            self.record(start_ms, ClusterOp::Pipelined(offsets));
        }
        session.close().await;
    }

    /// Returns the sequence number and the queue offset of a send that is acknowledged by `deadline`.
    async fn send_at(
        &self,
        session: &Session,
        at_ms: u64,
        deadline: Monotonic,
    ) -> Option<(u32, u64)> {
        self.sleep(at_ms.saturating_sub(self.now_ms())).await;
        let sequence = self.progress.step.fetch_add(1, Ordering::Relaxed);
        let response = session.ok(session.send_request(&sequence.to_string(), &[])).await.ok()?;
        let offset = response.number("queueOffset").ok()?;
        (self.stage.runtime.clock.monotonic() < deadline).then_some((sequence, offset))
    }
}
