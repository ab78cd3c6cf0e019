//! The transaction listener: runs local transactions, responds to transaction checks, and sends
//! competing commits and rollbacks.

use std::sync::Arc;
use std::time::Duration;

use hotfire_client::{Client, TransactionListener, TransactionState};
use invariants::history::{Checked, What};
use invariants::identity::Identity;
use message::{Message, MessageExt, property};
use runtime::{Boxed, Clock, Tasks, sometimes};

use super::plan::{End, Other, Plan};
use super::table::{HalfMessage, TransactionTable};
use crate::recorder::Recorder;
use crate::stage::Stage;

/// The transaction listener of one producer.
pub(super) struct Listener {
    recorder: Recorder,
    clock: Clock,
    tasks: Tasks,
    /// The instance name of the producer's client.
    name: String,
    /// The producer's own client, and a second client with separate connections.
    clients: [Client; 2],
    plan: Arc<Plan>,
    transactions: Arc<TransactionTable>,
}

impl Listener {
    pub(super) fn new(
        stage: &Stage,
        name: String,
        clients: [Client; 2],
        (plan, transactions): (Arc<Plan>, Arc<TransactionTable>),
    ) -> Self {
        let (clock, tasks) = (stage.runtime.clock.clone(), stage.runtime.tasks.clone());
        Self { recorder: stage.recorder.clone(), clock, tasks, name, clients, plan, transactions }
    }

    /// Sends the competing commit or rollback `other` after its planned delay.
    fn decide_later(&self, half: HalfMessage, other: Other) {
        let (recorder, clock) = (self.recorder.clone(), self.clock.clone());
        let client = self.clients[usize::from(other.elsewhere)].clone();
        self.tasks.detach("workload.decide", async move {
            clock.sleep(Duration::from_millis(other.after_ms)).await;
            let (id, commits) = (half.id, other.commits);
            let state = if commits { TransactionState::Commit } else { TransactionState::RollBack };
            recorder.record(What::Deciding { id, commits });
            match client.decide(&half.broker_name, &half.names, state).await {
                Ok(is_first) => {
                    sometimes!("a half message was decided before", !is_first);
                    recorder.record(What::Decided { id, commits, is_first });
                }
                Err(error) => recorder.refused(format!("{id}: {error}")),
            }
        });
    }

    fn note(&self, id: Identity, state: TransactionState) {
        if state != TransactionState::Unknown {
            let commits = state == TransactionState::Commit;
            self.recorder.record(What::Deciding { id, commits });
        }
    }
}

impl TransactionListener for Listener {
    fn execute<'a>(&'a self, message: &'a Message) -> Boxed<'a, TransactionState> {
        Box::pin(async move {
            let id = Identity::of(message).expect("workloads stamp every message with an identity");
            let op = self.plan.op(id).expect("the message is in the plan");
            self.clock.sleep(Duration::from_millis(op.takes_ms)).await;
            if op.end == End::Abandoned {
                std::future::pending::<()>().await;
            }
            let half = self
                .transactions
                .half(id)
                .expect("the half message is stored before its local transaction runs");
            for other in &op.others {
                self.decide_later(half.clone(), *other);
            }
            let state = self.transactions.complete(id, op);
            self.note(half.id, state);
            state
        })
    }

    fn check<'a>(&'a self, message: &'a MessageExt) -> Boxed<'a, TransactionState> {
        Box::pin(async move {
            let of = |name| message.message.properties.get(name)?.parse::<u64>().ok();
            let Some(id) = Identity::of(&message.message) else {
                return TransactionState::Unknown;
            };
            self.recorder.record(What::Checked(Checked {
                producer: self.name.clone(),
                id,
                store_timestamp: message.store_timestamp,
                immunity_ms: of(property::CHECK_IMMUNITY_TIME_IN_SECONDS).map(|s| s * 1_000),
            }));
            let is_own = self.name.starts_with(&format!("producer-{}.", id.producer));
            sometimes!("a producer was asked about its own half message", is_own);
            sometimes!("a producer was asked about another's half message", !is_own);
            let Some(op) = self.plan.op(id) else { return TransactionState::Unknown };
            let (asked, state) = self.transactions.asked(id, op);
            let is_known = state != TransactionState::Unknown;
            sometimes!("a producer was asked again and knew", asked > 1 && is_known);
            self.note(id, state);
            state
        })
    }
}
