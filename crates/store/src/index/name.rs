//! IndexFile names: the local creation time as `yyyyMMddHHmmssSSS`, represented as a number.
//!
//! RocketMQ sorts the files by name, so a backward clock step or the end of daylight saving time
//! would order a new file before an older one. Here each name is always greater than the previous
//! one.

use message::calendar::{self, DAY_MS};

/// The number of digits in a name.
const DIGITS: usize = 17;
/// The latest time with a four-digit year: 9999-12-31T23:59:59.999.
const LOCAL_MS_MAX: u64 = 253_402_300_799_999;

/// Returns the name for a file created at `local_ms`. It is greater than `last`, the previous
/// file's name (0 if there is none).
pub(super) fn next(local_ms: u64, last: u64) -> u64 {
    let now = of_time(local_ms);
    if now > last {
        return now;
    }
    match to_time(last) {
        Some(time) => of_time(time + 1).max(last + 1),
        // The previous name is not a valid time, so another program must have chosen it.
        None => last + 1,
    }
}

/// Formats a name as a file name.
pub(super) fn text(name: u64) -> String {
    format!("{name:0DIGITS$}")
}

/// Parses a file name. Returns `None` if it is not the name of an IndexFile.
pub(crate) fn parse(text: &str) -> Option<u64> {
    let digits = text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| text.parse().ok()).flatten()
}

/// Converts a local time to a name.
fn of_time(local_ms: u64) -> u64 {
    let local_ms = local_ms.min(LOCAL_MS_MAX);
    let (year, month, day) = calendar::date(local_ms / DAY_MS);
    let time = local_ms % DAY_MS;
    let (seconds, ms) = (time / 1000, time % 1000);
    let clock = [seconds / 3600, seconds / 60 % 60, seconds % 60];
    let pairs = [month, day, clock[0], clock[1], clock[2]];
    pairs.iter().fold(year, |name, pair| name * 100 + pair) * 1000 + ms
}

/// Converts a name to a local time. Returns `None` if it is not a valid time.
fn to_time(name: u64) -> Option<u64> {
    let (ms, rest) = (name % 1000, name / 1000);
    let pair = |at: u32| rest / 100u64.pow(at) % 100;
    let [second, minute, hour, day, month] = [0, 1, 2, 3, 4].map(pair);
    let days = calendar::days(rest / 10_000_000_000, month, day)?;
    let time = days * DAY_MS + ((hour * 60 + minute) * 60 + second) * 1000 + ms;
    // An out-of-range hour or day does not survive the round trip.
    (of_time(time) == name).then_some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_the_local_creation_time() {
        assert_eq!(next(0, 0), 19_700_101_000_000_000);
        assert_eq!(next(1_709_210_096_789, 0), 20_240_229_123_456_789, "a leap day");
        assert_eq!(text(next(951_827_696_007, 0)), "20000229123456007");
        assert_eq!(parse("20000229123456007"), Some(20_000_229_123_456_007));
        for foreign in ["2000022912345600", "2000022912345600x", "+0000229123456007", ""] {
            assert_eq!(parse(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn a_clock_that_steps_back_never_makes_an_older_name() {
        let last = next(1_709_251_199_999, 0);
        assert_eq!(last, 20_240_229_235_959_999);
        let after = next(1_709_251_199_999 - 3_600_000, last);
        assert_eq!(after, 20_240_301_000_000_000, "one millisecond later, on the next day");
        assert_eq!(next(0, after), after + 1);
        assert_eq!(next(0, 20_249_999_999_999_999), 20_250_000_000_000_000, "not a valid time");
    }

    #[test]
    fn every_day_of_four_centuries_round_trips() {
        for day in 0..146_097 {
            let name = of_time(day * DAY_MS + 86_399_999);
            assert_eq!(to_time(name), Some(day * DAY_MS + 86_399_999), "{name}");
        }
    }
}
