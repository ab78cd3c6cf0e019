//! Records the auditor's reads and writes.

use std::pin::pin;

use futures_util::future::select;
use invariants::history::{StateEvent, StateKey, StateOp, What};
use protocol::RemotingCommand;

use crate::admin::session::{Failure, Session, Step};

/// A key and the value that a request gives it.
pub(super) type Write = (StateKey, Option<u64>);

pub(super) fn record(session: &Session, started_ms: u64, op: StateOp) {
    let broker_name = session.broker_name.clone();
    session.stage.recorder.record(What::State(StateEvent { broker_name, started_ms, op }));
}

/// Records a request that is about to be sent, and returns the current time.
pub(super) fn record_start(session: &Session, op: StateOp) -> u64 {
    let started_ms = session.stage.recorder.now_ms();
    record(session, started_ms, op);
    started_ms
}

pub(super) fn record_read(session: &Session, started_ms: u64, key: StateKey, value: Option<u64>) {
    record(session, started_ms, StateOp::Read(key, value));
}

/// Runs `change`, and records the start and the acknowledgement of its `writes`.
pub(super) async fn write_all<T>(
    session: &Session,
    writes: &[Write],
    change: impl Future<Output = Step<T>>,
) -> Step<T> {
    let started_ms = session.stage.recorder.now_ms();
    for (key, value) in writes {
        record(session, started_ms, StateOp::Writing(key.clone(), *value));
    }
    let result = change.await?;
    for (key, _) in writes {
        record(session, started_ms, StateOp::Written(key.clone()));
    }
    Ok(result)
}

/// Sends a request that sets one key.
pub(super) async fn write(session: &Session, write: Write, change: RemotingCommand) -> Step {
    write_all(session, &[write], session.ok(change)).await.map(drop)
}

/// Sends a request twice concurrently. The first response is the acknowledgement, because a
/// repetition must not succeed before the change is durable either. After a failure, the other
/// request can take effect at any time, so the keys must not receive other values.
pub(super) async fn write_twice(
    session: &Session,
    writes: &[Write],
    change: RemotingCommand,
) -> Step {
    let (original, repetition) = (pin!(session.ok(change.clone())), pin!(session.ok(change)));
    let first = async {
        let (response, other) = select(original, repetition).await.factor_first();
        response.map(|_| other)
    };
    write_all(session, writes, first).await?.await.map(drop)
}

/// Ends the round unless the broker is the leader.
pub(super) async fn confirm_leader(session: &Session) -> Step {
    let failure = || Failure::Interrupted("the broker is no longer the leader".to_owned());
    (session.setting("brokerId").await? == "0").then_some(()).ok_or_else(failure)
}
