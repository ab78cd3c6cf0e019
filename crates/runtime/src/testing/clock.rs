//! Conformance tests for [`Clock`].

use std::time::Duration;

use crate::sync::{Either, race};
use crate::{Clock, Elapsed, Monotonic};

pub(super) async fn suite(clock: &Clock) {
    monotonic_time_never_decreases(clock).await;
    never_wakes_early(clock).await;
    a_past_deadline_completes_immediately(clock).await;
    wall_clock_sleeps_reach_their_deadline(clock).await;
    a_timeout_cancels_only_unfinished_futures(clock).await;
}

async fn monotonic_time_never_decreases(clock: &Clock) {
    let mut before = clock.monotonic();
    for round in 0..300 {
        if round % 100 == 0 {
            clock.sleep(Duration::from_millis(1)).await;
        }
        let now = clock.monotonic();
        assert!(now >= before, "the monotonic clock fell from {before:?} to {now:?}");
        before = now;
    }
    assert!(clock.now_ms() > 0, "the wall clock is at the Unix epoch");
}

async fn never_wakes_early(clock: &Clock) {
    for millis in [0, 1, 7, 30] {
        let asked = Duration::from_millis(millis);
        let begin = clock.monotonic();
        clock.sleep(asked).await;
        let slept = clock.monotonic().since(begin);
        assert!(slept >= asked, "asked for {asked:?}, slept {slept:?}");
    }
}

async fn a_past_deadline_completes_immediately(clock: &Clock) {
    clock.sleep_until(Monotonic(Duration::ZERO)).await;
    // A deadline beyond the clock's range must wait instead of overflowing.
    let never = clock.sleep_until(Monotonic(Duration::MAX));
    let first = race(never, clock.sleep(Duration::from_millis(1))).await;
    assert_eq!(first, Either::Right(()), "a deadline at the end of time passed");
}

async fn wall_clock_sleeps_reach_their_deadline(clock: &Clock) {
    for millis in [0, 1, 2, 30] {
        let at_ms = clock.now_ms() + millis;
        clock.sleep_until_ms(at_ms).await;
        assert!(clock.now_ms() >= at_ms, "woken before {at_ms}: {}", clock.now_ms());
    }
    clock.sleep_until_ms(0).await;
    let never = clock.sleep_until_ms(u64::MAX);
    let first = race(never, clock.sleep(Duration::from_millis(1))).await;
    assert_eq!(first, Either::Right(()), "a deadline at the end of time passed");
}

async fn a_timeout_cancels_only_unfinished_futures(clock: &Clock) {
    let limit = Duration::from_millis(20);
    let begin = clock.monotonic();
    assert_eq!(clock.timeout(limit, std::future::pending::<()>()).await, Err(Elapsed));
    let waited = clock.monotonic().since(begin);
    assert!(waited >= limit, "gave up after {waited:?} of {limit:?}");
    assert_eq!(clock.timeout(Duration::ZERO, std::future::ready(7)).await, Ok(7));
    assert_eq!(clock.timeout(Duration::MAX, clock.sleep(limit)).await, Ok(()));
}
