//! The R family: a failed message is redelivered, and finally becomes a dead letter.

mod dead_letter_after_retries;
mod group_retry_limit;
mod retry_backoff;
mod retry_count_increments;
mod retry_is_timely;
mod retry_stays_in_group;

use crate::invariant::Invariant;

/// The prefix of a group's retry topic.
const RETRY: &str = "%RETRY%";
/// The prefix of a group's dead-letter topic.
const DEAD: &str = "%DLQ%";
/// The default number of retries before a message becomes a dead letter.
const ATTEMPTS: u32 = 16;
/// The group that has its own retry limit, and that limit.
const LIMITED: (&str, u32) = ("group-1000-twin", 3);

/// The path and contents of the group table that every broker starts with. One group has its own
/// retry limit, and another explicitly requests RocketMQ's default.
pub const GROUPS: (&str, &str) = (
    "store/config/subscriptionGroup.json",
    r#"{"subscriptionGroupTable":{
        "group-1000-twin":{"groupName":"group-1000-twin","retryMaxTimes":3},
        "group-1001-twin":{"groupName":"group-1001-twin","retryMaxTimes":-1}}}"#,
);

/// Returns the number of retries that `group` gets before a message becomes a dead letter.
fn attempts(group: &str) -> u32 {
    let (limited, attempts) = LIMITED;
    if group == limited { attempts } else { ATTEMPTS }
}

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::<retry_backoff::RetryBackoff>::default(),
        Box::<retry_count_increments::RetryCountIncrements>::default(),
        Box::<dead_letter_after_retries::DeadLetterAfterRetries>::default(),
        Box::new(retry_stays_in_group::CHECK),
        Box::new(group_retry_limit::CHECK),
    ]
}
