//! The settings that the server adds to a client's own. Performs no I/O.

use std::time::Duration;

use protocol::body::{CustomizedRetryPolicy, SubscriptionGroupConfig};

use super::pop::{COUNT_MAX, PLAIN_COUNT_MAX};
use crate::proto::{
    CustomizedBackoff, ExponentialBackoff, Publishing, RetryPolicy, SdkLanguage, Settings,
    Subscription, Time,
};

/// RocketMQ's default number of retries.
const RETRIES_DEFAULT: i32 = 16;
/// The retry after which an exponential backoff stops growing, as in RocketMQ.
const EXPONENT_MAX: i32 = 32;
/// The maximum invisible time, as in RocketMQ's proxy.
pub(super) const INVISIBLE_MAX: Duration = Duration::from_secs(12 * 3_600);

/// Completes a producer's settings with the values of RocketMQ's proxy.
pub(super) fn for_producer(own: Settings, body_len_max: usize) -> Settings {
    let publishing = Publishing {
        max_body_size: body_len_max.try_into().unwrap_or(i32::MAX),
        validate_message_type: true,
        ..own.publishing.unwrap_or_default()
    };
    // The SDKs for Java and Node.js do not start without an exponential backoff.
    let exponential = Some(exponential(10, 1_000));
    let backoff = RetryPolicy { max_attempts: 3, exponential, customized: None };
    Settings { publishing: Some(publishing), backoff: Some(backoff), ..own }
}

/// Completes a consumer's settings with those of its group.
pub(super) fn for_consumer(own: Settings, group: &SubscriptionGroupConfig, speed: u32) -> Settings {
    let subscription = own.subscription.unwrap_or_default();
    let batch_size = if group.consume_message_orderly { PLAIN_COUNT_MAX } else { COUNT_MAX };
    let subscription = Subscription {
        fifo: Some(group.consume_message_orderly),
        receive_batch_size: Some(batch_size),
        long_polling: Some(Time::from_ms(20_000)),
        ..subscription
    };
    let is_node = own.user_agent.as_ref().is_some_and(|it| it.language() == SdkLanguage::Node);
    Settings {
        subscription: Some(subscription),
        backoff: Some(backoff(group, is_node, speed)),
        ..own
    }
}

/// Returns a group's retry policy in a form that the SDK understands. The Python SDK reads only a list
/// of delays, and the Node.js SDK reads only an exponential backoff in whole seconds.
fn backoff(group: &SubscriptionGroupConfig, is_node: bool, speed: u32) -> RetryPolicy {
    let retries = if group.retry_max_times < 0 { RETRIES_DEFAULT } else { group.retry_max_times };
    let base = RetryPolicy { max_attempts: retries.saturating_add(1), ..RetryPolicy::default() };
    let delays: Vec<u64> =
        retry_delays(group, speed).iter().map(|it| it.as_millis() as u64).collect();
    if is_node && let (Some(first), Some(max)) = (delays.first(), delays.iter().max()) {
        let round = |ms: &u64| (*ms).max(1).next_multiple_of(1_000);
        return RetryPolicy { exponential: Some(exponential(round(first), round(max))), ..base };
    }
    let next = delays.into_iter().map(Time::from_ms).collect();
    RetryPolicy { customized: Some(CustomizedBackoff { next }), ..base }
}

/// Returns the delays before a group's first retries, divided by `speed`. The last delay repeats.
pub(super) fn retry_delays(group: &SubscriptionGroupConfig, speed: u32) -> Vec<Duration> {
    let policy = group.retry_policy();
    let delays: Vec<Duration> = match policy.delays() {
        Some(listed) => listed,
        None if policy.backoff().is_some() => {
            (0..=EXPONENT_MAX).map(|it| policy.delay(it)).collect()
        }
        // With RocketMQ's proxy, the default delays of gRPC consumers start at 1 s instead of 10 s.
        None => {
            let levels = CustomizedRetryPolicy::default().next.into_iter();
            levels.map(|ms| Duration::from_millis(ms as u64)).collect()
        }
    };
    let divide = |delay: Duration| {
        Duration::from_millis((delay.as_millis() as u64).div_ceil(u64::from(speed)))
    };
    delays.into_iter().map(|delay| delay.min(INVISIBLE_MAX)).map(divide).collect()
}

fn exponential(initial_ms: u64, max_ms: u64) -> ExponentialBackoff {
    let (initial, max) = (Some(Time::from_ms(initial_ms)), Some(Time::from_ms(max_ms)));
    ExponentialBackoff { initial, max, multiplier: 2.0 }
}

#[cfg(test)]
mod tests {
    use protocol::body::GroupRetryPolicy;

    use super::*;

    #[test]
    fn listed_delays_start_at_the_first_retry_and_node_gets_whole_seconds() {
        let mut group = SubscriptionGroupConfig { retry_max_times: 2, ..Default::default() };
        let delays = [200, 2_500].map(Duration::from_millis);
        group.set_retry_policy(&GroupRetryPolicy::customized(&delays));
        let listed = backoff(&group, false, 1);
        assert_eq!(listed.max_attempts, 3);
        assert_eq!(listed.customized.unwrap().next, [200, 2_500].map(Time::from_ms));
        assert_eq!(backoff(&group, true, 1).exponential, Some(exponential(1_000, 3_000)));
        assert_eq!(
            backoff(&group, false, 1_000).customized.unwrap().next,
            [1, 3].map(Time::from_ms)
        );
        assert_eq!(backoff(&group, true, 1_000).exponential, Some(exponential(1_000, 1_000)));
    }
}
