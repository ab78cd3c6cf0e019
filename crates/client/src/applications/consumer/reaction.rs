//! Decides how a push consumer handles a pull response, following RocketMQ's consumers. Performs no
//! I/O.

use std::time::Duration;

use message::QueueOffset;
use protocol::ResponseCode;

/// The action to take after a pull.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Consume the messages and continue at the response's next offset.
    Consume,
    /// No matching messages were found. Advance to the response's next offset and pull again after
    /// this delay.
    Advance(Duration),
    /// The pull offset is out of range. Continue at the offset in the response.
    Correct,
    /// The broker does not have the group or its latest subscription. Send a heartbeat and retry.
    Introduce,
    /// Retry the same pull after a backoff.
    Pause,
}

/// The delay after an empty response that arrived immediately and did not advance the offset. It
/// prevents busy looping against a broker that does not long-poll.
const IDLE_BACKOFF: Duration = Duration::from_millis(100);

/// Returns the action for a pull at offset `requested` whose response arrived after `waited`.
pub fn to_answer(
    code: ResponseCode,
    requested: QueueOffset,
    next_begin: QueueOffset,
    waited: Duration,
) -> Reaction {
    match code {
        ResponseCode::SUCCESS => Reaction::Consume,
        ResponseCode::PULL_NOT_FOUND | ResponseCode::PULL_RETRY_IMMEDIATELY => {
            let idle = next_begin <= requested && waited < IDLE_BACKOFF;
            Reaction::Advance(if idle { IDLE_BACKOFF } else { Duration::ZERO })
        }
        ResponseCode::PULL_OFFSET_MOVED => Reaction::Correct,
        ResponseCode::SUBSCRIPTION_NOT_EXIST
        | ResponseCode::SUBSCRIPTION_NOT_LATEST
        | ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST => Reaction::Introduce,
        _ => Reaction::Pause,
    }
}

/// Returns the backoff before retrying a message that has failed `failures` times. The backoff
/// starts at `first`, doubles with each failure, and is capped at `longest`.
pub fn redelivery_pause(failures: u32, first: Duration, longest: Duration) -> Duration {
    let doublings = failures.saturating_sub(1).min(20);
    first.saturating_mul(1 << doublings).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(15);

    fn react(code: ResponseCode, next_begin: u64, waited: Duration) -> Reaction {
        to_answer(code, QueueOffset(10), QueueOffset(next_begin), waited)
    }

    #[test]
    fn pulls_again_immediately_after_progress_or_a_long_poll() {
        let at_once = Reaction::Advance(Duration::ZERO);
        assert_eq!(react(ResponseCode::PULL_RETRY_IMMEDIATELY, 12, Duration::ZERO), at_once);
        assert_eq!(react(ResponseCode::PULL_NOT_FOUND, 10, LONG), at_once);
    }

    #[test]
    fn backs_off_after_an_immediate_empty_response() {
        let pause = Reaction::Advance(IDLE_BACKOFF);
        assert_eq!(react(ResponseCode::PULL_NOT_FOUND, 10, Duration::ZERO), pause);
        assert_eq!(react(ResponseCode::PULL_RETRY_IMMEDIATELY, 9, Duration::ZERO), pause);
    }

    #[test]
    fn only_a_moved_offset_is_corrected() {
        assert_eq!(react(ResponseCode::PULL_OFFSET_MOVED, 0, LONG), Reaction::Correct);
        assert_eq!(react(ResponseCode::SYSTEM_ERROR, 0, LONG), Reaction::Pause);
        assert_eq!(react(ResponseCode::SUBSCRIPTION_NOT_EXIST, 0, LONG), Reaction::Introduce);
    }

    #[test]
    fn backoff_doubles_up_to_the_maximum() {
        let (first, longest) = (Duration::from_secs(1), Duration::from_secs(30));
        let pauses: Vec<u64> =
            (1..8).map(|n| redelivery_pause(n, first, longest).as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30]);
        assert_eq!(redelivery_pause(u32::MAX, first, longest), longest);
    }
}
