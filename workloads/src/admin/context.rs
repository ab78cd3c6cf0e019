//! The environment of the procedures that draw their parameters and use several connections.

use std::fmt::Debug;

use hotfire_client::{Client, ClientError, GroupChange, Master};
use invariants::history::{Basis, Mismatch};
use protocol::RequestCode as Code;
use runtime::{Boxed, Rng};
use serde_json::json;

use super::session::{Failure, Session, Step};

/// An invisible time that outlasts every procedure, in ms.
pub(super) const LONG_MS: u64 = 600_000;

/// The environment of one procedure.
pub(crate) struct Context<'a> {
    /// The connection to the leader.
    pub(super) session: &'a Session,
    /// The client library, on which the command-line tools are built.
    pub(super) client: &'a Client,
    /// The address of the replica to which the procedure's producers and consumers connect.
    pub(super) entry: String,
    pub(super) rng: Rng,
}

/// Returns the least true time that `ms` can take on a drifting clock.
pub(crate) fn at_least(ms: u64) -> u64 {
    (ms - ms / 8).saturating_sub(2)
}

/// Returns the most true time that `ms` can take on a drifting clock.
pub(super) fn at_most(ms: u64) -> u64 {
    if ms == 0 { 0 } else { ms + ms / 8 + 2 }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        Self::Interrupted(error.to_string())
    }
}

impl Context<'_> {
    /// Runs a procedure. Followers and the client library reconnect to a restarted leader, so a
    /// mismatch is reported only if the leader's original process still responds.
    pub(super) fn run<'s>(
        &'s self,
        steps: impl Future<Output = Step> + Send + 's,
    ) -> Boxed<'s, Step> {
        Box::pin(async move {
            let result = steps.await;
            if let Err(Failure::Mismatch(_)) = result {
                self.session.setting("brokerId").await?;
            }
            result
        })
    }

    /// Returns true if producers and consumers connect to the leader.
    pub(super) fn is_direct(&self) -> bool {
        self.entry == self.session.address
    }

    /// Returns the procedure's broker.
    pub(super) fn master(&self) -> Master {
        let Session { broker_name, address, .. } = self.session;
        Master { cluster: String::new(), name: broker_name.clone(), address: address.clone() }
    }

    /// Returns the true time in ms.
    pub(super) fn now_ms(&self) -> u64 {
        self.session.stage.recorder.now_ms()
    }

    /// Waits until the true time `at_ms`.
    pub(super) async fn sleep_until(&self, at_ms: u64) {
        while self.now_ms() < at_ms {
            self.session.sleep(at_ms - self.now_ms()).await;
        }
    }

    /// Draws one of `choices`.
    pub(super) fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize].clone()
    }

    /// Returns the failure for an unexpected result.
    pub(super) fn mismatch(&self, details: String) -> Failure {
        let basis = if self.is_direct() { Basis::Process } else { Basis::Leader };
        Failure::Mismatch(Mismatch { basis, details })
    }

    /// Checks that `actual` equals `expected`.
    pub(super) fn check<A, E>(&self, what: &str, actual: A, expected: E) -> Step
    where
        A: PartialEq<E> + Debug,
        E: Debug,
    {
        if actual == expected {
            return Ok(());
        }
        Err(self.mismatch(format!("{what} is {actual:?}, expected {expected:?}")))
    }

    /// Creates the procedure's topic, and a group that starts at the first message.
    pub(super) async fn create(&self, queues: u32, group: &GroupChange) -> Step {
        let session = self.session;
        let fields = json!({ "readQueueNums": queues, "writeQueueNums": queues });
        session.ok(session.topic_request(fields)).await?;
        self.client.admin().change_group_at(&session.address, &session.name, group).await?;
        session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": 0 })).await.map(drop)
    }

    /// Sends a message to queue 0, and waits until it and all earlier records are visible.
    pub(super) async fn send(&self, body: &str, pairs: &[(&str, &str)]) -> Step {
        let session = self.session;
        let offset = session.ok(session.send_request(body, pairs)).await?.number("queueOffset")?;
        session.wait_for_messages(&session.name, offset as usize + 1).await
    }

    /// Returns the group's lag in all topics, as `hotfire group show` reports it.
    pub(super) async fn lag(&self) -> Step<i64> {
        let Session { address, name, .. } = self.session;
        Ok(self.client.admin().progress_of_at(address, name, None).await?.total_diff())
    }

    /// Returns the bodies of the messages in queue 0 of `topic`, from the offset `from`.
    pub(super) async fn read(&self, topic: &str, mut from: u64) -> Step<Vec<String>> {
        let (session, mut bodies) = (self.session, Vec::new());
        let end = session.query(Code::GET_MAX_OFFSET, json!({ "topic": topic })).await?;
        while from < end.number("offset")? {
            // After a lost tail, only the group of a tool may start at any offset.
            let fields =
                json!({ "topic": topic, "consumerGroup": "TOOLS_CONSUMER", "queueOffset": from });
            let pulled = session.ok(session.pull_request(fields)).await?;
            bodies.extend(pulled.messages()?);
            from = pulled.number("nextBeginOffset")?.max(from + 1);
        }
        Ok(bodies)
    }
}
