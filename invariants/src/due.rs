//! The due times of delayed messages: the delays that producers can request, and the delay of each
//! level.

use message::Message;

/// The delay of each level in seconds, starting with level 1.
const LEVELS_S: [u64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1_200, 1_800, 3_600, 7_200];

/// The highest delay level.
pub const LEVEL_MAX: u32 = LEVELS_S.len() as u32;

/// The maximum delay in ms: ten years of 366 days.
pub const WAIT_MS_MAX: i64 = 10 * 366 * 24 * 3_600_000;

/// Returns the delay of `level` (starting at 1) in ms. Levels above the highest are treated as the
/// highest.
pub fn level_ms(level: u32) -> u64 {
    LEVELS_S[(level.clamp(1, LEVEL_MAX) - 1) as usize] * 1_000
}

/// The delay that a producer requested for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// A delay level as the producer sent it. Levels above 18 are treated as 18.
    Level(u32),
    /// A relative delay in ms. Zero or a negative value means immediate delivery.
    After(i64),
    /// An absolute wall-clock time in ms. A time in the past means immediate delivery.
    At(i64),
}

impl Delay {
    /// Returns the delay that `message` requests, or `None` if it requests none.
    pub fn of(message: &Message) -> Option<Self> {
        let number = |name: &str| message.properties.get(name)?.parse::<i64>().ok();
        let level = number("DELAY").filter(|level| *level > 0);
        let level = level.map(|level| Delay::Level(u32::try_from(level).unwrap_or(u32::MAX)));
        let seconds = || number("TIMER_DELAY_SEC").map(|s| Delay::After(s.saturating_mul(1_000)));
        let millis = || number("TIMER_DELAY_MS").map(Delay::After);
        let at = || number("TIMER_DELIVER_MS").map(Delay::At);
        level.or_else(seconds).or_else(millis).or_else(at)
    }

    /// Returns the minimum delay in ms of true time, or `None` if it depends on a wall clock.
    pub fn wait_ms(self) -> Option<u64> {
        match self {
            Delay::Level(level) => Some(level_ms(level)),
            Delay::After(ms) => Some(u64::try_from(ms).unwrap_or(0)),
            Delay::At(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(name: &str, value: &str) -> Option<Delay> {
        Delay::of(&Message::new("t", "m").with_property(name, value))
    }

    #[test]
    fn delay_is_read_from_the_message_properties() {
        assert_eq!(asked("DELAY", "99"), Some(Delay::Level(99)));
        assert_eq!(asked("DELAY", "0"), None);
        assert_eq!(asked("TIMER_DELAY_SEC", "3"), Some(Delay::After(3_000)));
        assert_eq!(asked("TIMER_DELAY_SEC", &i64::MAX.to_string()), Some(Delay::After(i64::MAX)));
        assert_eq!(asked("TIMER_DELAY_MS", "-3"), Some(Delay::After(-3)));
        assert_eq!(asked("TIMER_DELIVER_MS", "7"), Some(Delay::At(7)));
        assert_eq!(asked("a", "b"), None);
    }

    #[test]
    fn sixteen_retries_take_four_and_three_quarter_hours() {
        let ladder_ms: u64 = (3..=LEVEL_MAX).map(level_ms).sum();
        assert_eq!(ladder_ms, ((4 * 60 + 45) * 60 + 40) * 1_000);
        assert_eq!(level_ms(19), level_ms(18));
        assert_eq!(Delay::Level(1).wait_ms(), Some(1_000));
    }
}
