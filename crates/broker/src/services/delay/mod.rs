//! Delayed messages: computes when a message is due and where it is stored until then.
//!
//! As in RocketMQ, a message with a delay level waits in `SCHEDULE_TOPIC_XXXX`, which has one queue
//! per level, and a timer message waits in `rmq_sys_wheel_timer`. The destination topic and queue
//! are saved in the message's properties. The store performs the delivery.

pub(crate) mod recall;

use message::delay::{self, Levels};
use message::{property, topic};
use protocol::ResponseCode;
use runtime::Clock;

use crate::base::{BrokerConfig, Refusal, properties};

/// The maximum delay: ten years of 366 days.
pub(crate) const DELAY_MAX_MS: u64 = 10 * 366 * 24 * 3_600_000;
/// The maximum delay as shown in error messages.
const DELAY_MAX: &str = "10 years";

/// When a message is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    /// Immediately.
    Now,
    /// After the delay of this level, which is known to be valid.
    Level(u32),
    /// At this Unix time, in ms.
    At(u64),
}

impl Due {
    /// Divides the remaining wait by the speed of a chaos plan. A level then becomes a timer.
    pub(crate) fn at_speed(self, config: &BrokerConfig, clock: &Clock) -> Self {
        let speed = u64::from(config.speed());
        if speed == 1 {
            return self;
        }
        let now_ms = clock.now_ms();
        let wait_ms = self.wait_ms(&config.store.delay_levels, now_ms);
        wait_ms.map_or(self, |wait_ms| Self::At(now_ms + wait_ms.div_ceil(speed)))
    }

    /// Returns the remaining wait, or `None` if the message is already due.
    pub(crate) fn wait_ms(self, levels: &Levels, now_ms: u64) -> Option<u64> {
        match self {
            Self::Now => None,
            Self::Level(level) => levels.delay_ms(level),
            Self::At(due_ms) => due_ms.checked_sub(now_ms),
        }
    }
}

/// The properties that specify a relative delay, each with its unit in ms. As in RocketMQ 5, the
/// first property that is present takes precedence.
const RELATIVE: [(&str, u64); 2] =
    [(property::TIMER_DELAY_SEC, 1_000), (property::TIMER_DELAY_MS, 1)];
const ABSOLUTE: [&str; 2] = [property::TIMER_DELIVER_MS, property::START_DELIVER_TIME];
/// The properties that control delayed delivery. They are removed when a message is rescheduled or
/// must not be delayed.
const DELAY_PROPERTIES: [&str; 8] = [
    property::DELAY,
    property::TIMER_DELAY_SEC,
    property::TIMER_DELAY_MS,
    property::TIMER_DELIVER_MS,
    property::START_DELIVER_TIME,
    property::TIMER_OUT_MS,
    property::REAL_TOPIC,
    property::REAL_QID,
];

/// Returns when a message with these properties is due. As in RocketMQ, a delay level takes
/// precedence over a timer.
///
/// # Errors
/// Returns MESSAGE_ILLEGAL if a delay is not a number or is too long, because rejecting the message
/// is better than delivering it at the wrong time.
pub(crate) fn due(raw: &[u8], levels: &Levels, now_ms: u64) -> Result<Due, Refusal> {
    if let Some(level) = number(raw, property::DELAY)? {
        // Levels above the highest are treated as the highest.
        let level = u32::try_from(level.max(0)).unwrap_or(u32::MAX);
        if let Some(level) = levels.clamp(level) {
            return Ok(Due::Level(level));
        }
    }
    let due_ms = match requested_time(raw, now_ms)? {
        Some((_, due_ms)) if due_ms <= i128::from(now_ms) => return Ok(Due::Now),
        None => return Ok(Due::Now),
        Some((name, due_ms)) if due_ms - i128::from(now_ms) > i128::from(DELAY_MAX_MS) => {
            let remark = format!("{name}: the maximum delay is {DELAY_MAX}");
            return Err(illegal(&remark));
        }
        Some((_, due_ms)) => due_ms,
    };
    Ok(Due::At(due_ms as u64))
}

/// Returns the timer property that applies and its delivery time. The time is an `i128`, so that no
/// value can wrap around into the past.
fn requested_time(raw: &[u8], now_ms: u64) -> Result<Option<(&'static str, i128)>, Refusal> {
    // The message has already been delayed once, and a consumer is resending it with its old
    // properties.
    if property::find(raw, property::TIMER_OUT_MS).is_some() {
        return Ok(None);
    }
    for (name, unit_ms) in RELATIVE {
        if let Some(delay) = number(raw, name)? {
            let due_ms = i128::from(now_ms) + i128::from(delay) * i128::from(unit_ms);
            return Ok(Some((name, due_ms)));
        }
    }
    for name in ABSOLUTE {
        if let Some(due_ms) = number(raw, name)? {
            return Ok(Some((name, i128::from(due_ms))));
        }
    }
    Ok(None)
}

/// Parses a property as an integer, if it is present.
fn number(raw: &[u8], name: &str) -> Result<Option<i64>, Refusal> {
    let Some(value) = property::find(raw, name) else { return Ok(None) };
    let number = std::str::from_utf8(value).ok().and_then(|text| text.trim().parse().ok());
    number.map(Some).ok_or_else(|| {
        let value = String::from_utf8_lossy(value);
        illegal(&format!("{name} is {value:?}; it must be an integer, at most {DELAY_MAX} ahead"))
    })
}

fn illegal(cause: &str) -> Refusal {
    Refusal::new(ResponseCode::MESSAGE_ILLEGAL, format!("the delay is illegal: {cause}"))
}

/// Adds the scheduling properties to a delayed message, and returns the system topic and queue in
/// which it waits. Returns `None` if the message is due immediately. `destination` is the topic and
/// queue to which the message will be delivered.
pub(crate) fn park(
    due: Due,
    destination: (&str, u32),
    properties: &mut Vec<u8>,
) -> Option<(&'static str, u32)> {
    let (topic, queue_id) = destination;
    let location = match due {
        Due::Now => return None,
        Due::Level(level) => {
            let requested = property::find(properties, property::DELAY);
            if requested != Some(level.to_string().as_bytes()) {
                properties::set(properties, property::DELAY, &level.to_string());
            }
            (topic::SCHEDULE, delay::queue_id(level))
        }
        Due::At(due_ms) => {
            properties::set(properties, property::TIMER_OUT_MS, &due_ms.to_string());
            (topic::TIMER, 0)
        }
    };
    properties::set(properties, property::REAL_TOPIC, topic);
    properties::set(properties, property::REAL_QID, &queue_id.to_string());
    Some(location)
}

/// The maximum length in bytes of a delayed message's properties. It leaves space for the timestamp
/// that the store adds when the message outlives its segment.
pub(crate) const PARKED_LEN_MAX: usize = property::LEN_MAX - 40;

/// Returns the delay level for the next retry of a message that has already been retried `failures`
/// times.
pub(crate) fn retry_level(failures: u32, levels: &Levels) -> u32 {
    delay::FIRST_RETRY_LEVEL.saturating_add(failures).min(levels.max())
}

/// Removes all properties that control delayed delivery.
pub(crate) fn clear(properties: &mut Vec<u8>) {
    properties::remove(properties, &DELAY_PROPERTIES);
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const YEAR_MS: i64 = 366 * 24 * 3_600_000;

    fn due_of(raw: &str) -> Result<Due, String> {
        due(raw.as_bytes(), &Levels::default(), NOW_MS).map_err(|refusal| {
            assert_eq!(refusal.code, ResponseCode::MESSAGE_ILLEGAL);
            refusal.remark
        })
    }

    #[test]
    fn level_takes_precedence_over_timer_and_is_clamped() {
        assert_eq!(due_of("A\x01b"), Ok(Due::Now));
        assert_eq!(due_of("DELAY\x013\x02TIMER_DELAY_SEC\x019"), Ok(Due::Level(3)));
        assert_eq!(due_of("DELAY\x0199"), Ok(Due::Level(18)));
        assert_eq!(due_of("DELAY\x019999999999"), Ok(Due::Level(18)));
        assert_eq!(due_of("DELAY\x010\x02TIMER_DELAY_SEC\x019"), Ok(Due::At(NOW_MS + 9_000)));
        assert_eq!(due_of("DELAY\x01-1"), Ok(Due::Now));
    }

    #[test]
    fn parses_relative_absolute_and_past_timers() {
        assert_eq!(due_of("TIMER_DELAY_MS\x01250"), Ok(Due::At(NOW_MS + 250)));
        assert_eq!(due_of("TIMER_DELIVER_MS\x011800000000001"), Ok(Due::At(NOW_MS + 1)));
        assert_eq!(due_of("__STARTDELIVERTIME\x011800000000001"), Ok(Due::At(NOW_MS + 1)));
        assert_eq!(due_of("TIMER_DELIVER_MS\x011800000000000"), Ok(Due::Now));
        assert_eq!(due_of("TIMER_DELIVER_MS\x01-9223372036854775808"), Ok(Due::Now));
        assert_eq!(due_of("TIMER_DELAY_SEC\x01-5"), Ok(Due::Now));
        assert_eq!(due_of("TIMER_DELAY_SEC\x015\x02TIMER_OUT_MS\x019"), Ok(Due::Now));
    }

    #[test]
    fn rejects_excessive_or_malformed_delays() {
        let ten_years_s = 10 * YEAR_MS / 1_000;
        assert!(due_of(&format!("TIMER_DELAY_SEC\x01{ten_years_s}")).is_ok());
        for raw in [
            format!("TIMER_DELAY_SEC\x01{}", ten_years_s + 1),
            format!("TIMER_DELAY_SEC\x01{}", i64::MAX),
            format!("TIMER_DELIVER_MS\x01{}", i64::MAX),
            "TIMER_DELAY_MS\x0199999999999999999999999".to_owned(),
            "TIMER_DELIVER_MS\x01tomorrow".to_owned(),
            "DELAY\x01soon".to_owned(),
        ] {
            let remark = due_of(&raw).expect_err(&raw);
            assert!(remark.contains("10 years"), "{remark}");
        }
    }

    fn parked(due: Due, raw: &str) -> (Option<(&'static str, u32)>, String) {
        let mut properties = raw.as_bytes().to_vec();
        let location = park(due, ("T", 7), &mut properties);
        (location, String::from_utf8(properties).expect("the properties are UTF-8"))
    }

    #[test]
    fn delayed_message_uses_rocketmq_system_topics() {
        let (location, properties) = parked(Due::Level(18), "DELAY\x0199\x02A\x01b");
        assert_eq!(location, Some(("SCHEDULE_TOPIC_XXXX", 17)));
        assert_eq!(properties, "A\x01b\x02DELAY\x0118\x02REAL_TOPIC\x01T\x02REAL_QID\x017");
        let (location, properties) = parked(Due::At(9), "REAL_TOPIC\x01U\x02");
        assert_eq!(location, Some(("rmq_sys_wheel_timer", 0)));
        assert_eq!(properties, "TIMER_OUT_MS\x019\x02REAL_TOPIC\x01T\x02REAL_QID\x017");
        assert_eq!(parked(Due::Now, "DELAY\x010"), (None, "DELAY\x010".into()));
    }

    #[test]
    fn clear_removes_only_delay_properties() {
        let mut properties = b"DELAY\x013\x02A\x01b\x02DELAY\x014\x02DELAYED\x01c\x02".to_vec();
        clear(&mut properties);
        assert_eq!(properties, b"A\x01b\x02DELAYED\x01c\x02");
    }
}
