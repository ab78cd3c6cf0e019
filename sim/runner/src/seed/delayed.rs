//! Waits until delayed messages are due, or sets the clocks of their brokers forward.
//!
//! Pending messages are found by decoding the raw disks, not by querying the product.

use std::mem::take;
use std::time::Duration;

use invariants::disk::{Delayed, LogScan, Record};
use invariants::ledger::Fault;
use sim::fault::clock;
use sim::{Control, Node};

use super::director::Director;
use super::servers::Role;

/// The time in which brokers finish the sends of a producer that has died or timed out.
const ABANDONED_SEND_TIME: Duration = Duration::from_secs(10);
/// The time after its due time by which a message has certainly been delivered and, if it is a
/// retry, has failed again.
const AFTER_DUE: Duration = Duration::from_secs(2);
/// If clock skipping is enabled, the clock is set forward only for a message that is due later than
/// this.
const SKIP_FROM_MS: u64 = 90_000;
/// The clock is set to this long before the next due time, because a broker takes up to a minute to
/// notice a clock jump.
const SKIP_TO_MS: u64 = 61_000;
/// The maximum number of clock jumps. It far exceeds the number of delivery attempts of a message.
const SKIPS_MAX: u32 = 200;

/// Continues the run until every delayed message that is due within `limit` has been delivered.
/// With `skips`, a broker's clock is set forward when nothing is due soon, so that even messages
/// delayed by years are delivered.
pub(super) async fn wait(director: &mut Director, limit: Duration, skips: bool) {
    let end = director.control.elapsed() + limit;
    let skips_from = director.control.elapsed() + ABANDONED_SEND_TIME;
    let mut left = if skips { SKIPS_MAX } else { 0 };
    let mut known = Vec::new();
    loop {
        // Skipping time ends the window of deduplication, so no send may be in progress.
        let until_skips = skips_from.saturating_sub(director.control.elapsed());
        let left = if until_skips.is_zero() { &mut left } else { &mut 0 };
        let Some(mut next_ms) = next_due(director, left, &mut known) else { return };
        if !until_skips.is_zero() {
            next_ms = next_ms.min(until_skips.as_millis() as u64);
        }
        let rest = end.saturating_sub(director.control.elapsed());
        let pause = Duration::from_millis(next_ms) + AFTER_DUE;
        if pause > rest {
            return;
        }
        director.run_for(pause, |_| false).await;
    }
}

/// Applies `read` to the log of `node`. `known` keeps the decoded records for the next call.
fn read_log<T>(
    control: &Control,
    node: &Node,
    known: &mut Vec<Record>,
    read: fn(&LogScan) -> T,
) -> T {
    let log = LogScan::reusing(&control.disk_image(node).cache, take(known));
    let result = read(&log);
    *known = log.records;
    result
}

/// Returns the wall clock time of `node`.
pub(super) fn clock_ms(control: &Control, node: &Node) -> u64 {
    control.now_true_ms().saturating_add_signed(clock::error_ms(control, node))
}

/// Returns the time in ms until the next message is due on any broker, or 0 if a message is
/// overdue. Sets clocks forward at most `skips` times, and decrements `skips` for each jump.
fn next_due(director: &mut Director, skips: &mut u32, known: &mut Vec<Record>) -> Option<u64> {
    let brokers = director.servers().filter(|server| matches!(server.role, Role::Broker(_)));
    let nodes: Vec<_> = brokers.map(|server| server.node.clone()).collect();
    let mut next = None;
    for node in nodes {
        let control = &director.control;
        let first_due = |log: &LogScan| Delayed::of(log).undelivered().map(|it| it.due_ms).min();
        let Some(due_ms) = read_log(control, &node, known, first_due) else {
            continue;
        };
        let clock_ms = clock_ms(control, &node);
        let mut wait_ms = due_ms.saturating_sub(clock_ms);
        if wait_ms > SKIP_FROM_MS && *skips > 0 {
            *skips -= 1;
            runtime::sometimes!("runner: a clock was set to when a message is due");
            let by_ms = wait_ms - SKIP_TO_MS;
            clock::jump(control, &node, by_ms as i64);
            let off_by_ms = clock::error_ms(control, &node);
            director.observer.fault(node.name(), Fault::Clock { off_by_ms });
            wait_ms = SKIP_TO_MS;
        }
        next = next.into_iter().chain([wait_ms]).min();
    }
    next
}
