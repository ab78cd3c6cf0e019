//! Transaction checks, which query producers for the outcome of pending transactions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use message::record::{Fields, View};
use message::{PhysicalOffset, SysFlag, TransactionType, message_id, property, topic};
use protocol::header::CheckTransactionStateRequestHeader;
use protocol::{RemotingCommand, RequestCode};
use runtime::sync::{Either, race};

use super::begin::own_queue;
use super::decide::{destination, op_record};
use super::load::load;
use crate::halves::{Claim, Half};
use crate::put::{self, Put};
use crate::state::State;
use crate::undecided::{QUEUE, steady_ms};

/// The maximum number of checks between yields to other tasks.
const BATCH_MAX: usize = 256;
/// The maximum sleep of the check task. A new half message wakes the task earlier.
const SLEEP_MAX: Duration = Duration::from_secs(3_600);
/// The backoff in ms after the store rejects an append.
const PAUSE_WHILE_BUSY_MS: u64 = 5_000;
/// How long before its segment can expire a half message is moved to `TRANS_CHECK_MAX_TIME_TOPIC`,
/// in ms. The margin is capped at a quarter of the retention time.
const BEFORE_RETENTION_MS: u64 = 3_600_000;

/// Loads the pending transactions from the log, and then checks each one when it is due, until
/// shutdown.
pub(crate) async fn keep_checking(state: Arc<State>) {
    if !load(&state).await {
        return;
    }
    let transactions = &state.transactions;
    while !state.draining.is_stopped() {
        let changed = transactions.changed.reached();
        let now_ms = steady_ms(&state.clock);
        let due = transactions.halves().take_due(now_ms, BATCH_MAX);
        if due.is_empty() {
            let next_ms = transactions.halves().next_check_ms();
            let until = next_ms.map_or(SLEEP_MAX, |next_ms| {
                Duration::from_millis(next_ms.saturating_sub(now_ms)).min(SLEEP_MAX)
            });
            let woken = race(transactions.changed.wait(changed + 1), state.clock.sleep(until));
            let Either::Right(_) = race(state.draining.stopped(), woken).await else { return };
            continue;
        }
        let (begin, count) = (state.clock.monotonic(), due.len());
        for (queue_offset, half) in due {
            check(&state, queue_offset, half).await;
        }
        let took = state.clock.monotonic().since(begin);
        tracing::debug!(count, ?took, "looked at undecided half messages");
        runtime::sync::give_way().await;
    }
}

/// Checks one half message. A failure affects only this message.
async fn check(state: &State, queue_offset: u64, half: Half) {
    let halves = || state.transactions.halves();
    let now_ms = steady_ms(&state.clock);
    let record = match state.store.message_at(PhysicalOffset(half.physical)).await {
        Ok(Some(record)) => record,
        Ok(None) if half.physical < state.store.min_offset().0 => {
            let offset = half.physical;
            tracing::error!(offset, "an undecided transaction was deleted with its segment");
            return halves().forget(queue_offset);
        }
        // The record is not durable yet, or the disk is temporarily failing.
        _ => return halves().postpone(queue_offset, now_ms + state.config.transaction_timeout_ms),
    };
    let Ok(view) = View::parse(&record) else { return halves().forget(queue_offset) };
    let reserved_ms = state.config.store.retention.reserved_ms;
    let before_ms = BEFORE_RETENTION_MS.min(reserved_ms / 4);
    // Retention uses the wall clock.
    let aside_ms = view.store_timestamp.saturating_add(reserved_ms - before_ms);
    let aside_in_ms = aside_ms.saturating_sub(state.clock.now_ms());
    if half.checks >= state.config.transaction_checks_max || aside_in_ms == 0 {
        return set_aside(state, queue_offset, half, &record).await;
    }
    let group = view.property(property::PGROUP).and_then(|group| std::str::from_utf8(group).ok());
    let group = group.unwrap_or_default();
    if ask(state, group, half, queue_offset, &view) {
        halves().asked(queue_offset, now_ms + state.config.transaction_check_interval_ms);
    } else {
        runtime::sometimes!("broker: nobody could be asked about a half message");
        halves().nobody_to_ask(queue_offset, group, now_ms + aside_in_ms);
    }
}

/// Sends a check to one producer of the group, rotating between producers. Returns false if none is
/// connected.
fn ask(state: &State, group: &str, half: Half, queue_offset: u64, view: &View<'_>) -> bool {
    let Some((topic, queue_id)) = destination(view) else { return false };
    let text = |name| view.property(name).and_then(|text| std::str::from_utf8(text).ok());
    let unique_id = text(property::UNIQ_KEY).map(str::to_owned);
    let header = CheckTransactionStateRequestHeader {
        tran_state_table_offset: queue_offset as i64,
        commit_log_offset: half.physical as i64,
        msg_id: unique_id.clone(),
        transaction_id: text(property::TRANSACTION_ID).map(str::to_owned).or(unique_id),
        offset_msg_id: Some(message_id::encode(view.store_host, view.physical_offset)),
        topic: Some(topic.to_owned()),
    };
    let body = Fields {
        queue_id,
        flag: view.flag,
        queue_offset: view.queue_offset,
        physical_offset: view.physical_offset,
        sys_flag: view.sys_flag,
        born_timestamp: view.born_timestamp,
        born_host: view.born_host,
        store_timestamp: view.store_timestamp,
        store_host: view.store_host,
        reconsume_times: view.reconsume_times,
        prepared_transaction_offset: view.prepared_transaction_offset,
        body_crc: view.body_crc,
        body: view.body,
        topic,
        properties: &[view.properties],
    };
    let command = RemotingCommand::request(RequestCode::CHECK_TRANSACTION_STATE, &header);
    let command = command.with_body(Bytes::from(body.encode())).into_oneway();
    state.members.tell_a_producer(group, half.checks as usize, &command)
}

/// Stops checking a half message and moves it to `TRANS_CHECK_MAX_TIME_TOPIC`, where an operator
/// can find it.
async fn set_aside(state: &State, queue_offset: u64, half: Half, record: &Bytes) {
    if state.transactions.halves().claim(queue_offset) != Claim::Granted {
        return;
    }
    let Ok(view) = View::parse(record) else { return };
    let Ok(queue) = own_queue(state, topic::TRANS_CHECK_MAX_TIME).await else {
        return later(state, queue_offset);
    };
    let aside = Put {
        queue: &queue,
        flag: view.flag,
        sys_flag: SysFlag(view.sys_flag.0).with_transaction(TransactionType::None),
        born_timestamp: view.born_timestamp,
        born_host: view.born_host,
        store_host: view.store_host,
        reconsume_times: view.reconsume_times,
        prepared_transaction_offset: PhysicalOffset(0),
        body: view.body,
        body_crc: view.body_crc,
        properties: view.properties,
    };
    let ops = state.store.queue(topic::TRANS_OP_HALF, QUEUE);
    let op_body = queue_offset.to_string();
    let op = op_record(&view, &ops, op_body.as_bytes());
    let decided = |places: &[store::Appended]| {
        if let Some(op) = places.last() {
            state.transactions.halves().decided(queue_offset, op.queue_offset.0, op.end);
        }
    };
    match put::put_then(state, &[aside, op], true, decided).await {
        Ok(_) => {
            runtime::sometimes!("broker: a half message was set aside");
            tracing::warn!(
                offset = half.physical,
                checks = half.checks,
                "a transaction that nobody decided is set aside in TRANS_CHECK_MAX_TIME_TOPIC"
            );
        }
        Err(refusal) => {
            tracing::debug!(?refusal, "a transaction is set aside later");
            later(state, queue_offset);
        }
    }
}

/// Releases the claim on a half message and schedules another attempt after a backoff.
fn later(state: &State, queue_offset: u64) {
    let mut halves = state.transactions.halves();
    halves.give_back(queue_offset);
    halves.postpone(queue_offset, steady_ms(&state.clock) + PAUSE_WHILE_BUSY_MS);
}
