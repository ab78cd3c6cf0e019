//! Delay levels, which map a level number to a delivery delay.

/// The broker's default delay levels, starting with level 1.
pub const STANDARD: &str = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h";

/// The delay level of a message's first retry. Each further retry uses the next level.
pub const FIRST_RETRY_LEVEL: u32 = 3;

/// A table of delays, indexed by level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Levels(Vec<u64>);

/// An error from parsing a list of delay levels.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid delay {part:?}; use space-separated numbers with the unit s, m, h or d")]
pub struct DelayError {
    /// The invalid entry, or an empty string if the list is empty.
    pub part: String,
}

impl Levels {
    /// Parses a whitespace-separated list of delays, such as [`STANDARD`].
    ///
    /// # Errors
    /// Returns an error if the list is empty or an entry is invalid.
    pub fn parse(text: &str) -> Result<Self, DelayError> {
        let levels: Result<Vec<u64>, _> = text.split_whitespace().map(delay_ms).collect();
        match levels {
            Ok(levels) if levels.is_empty() => Err(DelayError { part: String::new() }),
            other => other.map(Self),
        }
    }

    /// Returns the highest level.
    pub fn max(&self) -> u32 {
        self.0.len() as u32
    }

    /// Limits `level` to the highest level. Returns `None` for level 0, which means no delay.
    pub fn clamp(&self, level: u32) -> Option<u32> {
        (level > 0).then(|| level.min(self.max()))
    }

    /// Returns the delay of `level` in milliseconds, or `None` for level 0. Levels above the
    /// highest level get the highest level's delay.
    pub fn delay_ms(&self, level: u32) -> Option<u64> {
        self.clamp(level).map(|level| self.0[level as usize - 1])
    }
}

impl Default for Levels {
    fn default() -> Self {
        Self::parse(STANDARD).expect("the standard levels are well formed")
    }
}

/// Parses the value of a `DELAY` property. Returns `None` unless it is a positive integer.
pub fn level(property: &str) -> Option<u32> {
    property.trim().parse::<i64>().ok().filter(|level| *level > 0).map(|level| {
        // Saturate, because large values are clamped to the highest level anyway.
        u32::try_from(level).unwrap_or(u32::MAX)
    })
}

/// Returns the ID of the schedule topic's queue that stores messages of `level`. Levels start at 1.
pub fn queue_id(level: u32) -> u32 {
    level.saturating_sub(1)
}

fn delay_ms(part: &str) -> Result<u64, DelayError> {
    let wrong = || DelayError { part: part.to_owned() };
    let unit = part.chars().last().ok_or_else(wrong)?;
    let unit_ms = match unit {
        's' => 1_000,
        'm' => 60_000,
        'h' => 3_600_000,
        'd' => 86_400_000,
        _ => return Err(wrong()),
    };
    let number: u64 = part[..part.len() - 1].parse().map_err(|_| wrong())?;
    number.checked_mul(unit_ms).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standard_levels_match_rocketmq_4_9() {
        let levels = Levels::default();
        assert_eq!(levels.max(), 18);
        assert_eq!(levels.delay_ms(1), Some(1_000));
        assert_eq!(levels.delay_ms(4), Some(30_000));
        assert_eq!(levels.delay_ms(18), Some(7_200_000));
        // The delays of all 16 retries add up to 4 h 45 min 40 s.
        let ladder: u64 = (3..19).filter_map(|level| levels.delay_ms(level)).sum();
        assert_eq!(ladder, ((4 * 60 + 45) * 60 + 40) * 1_000);
    }

    #[test]
    fn levels_are_clamped_and_zero_means_no_delay() {
        let levels = Levels::default();
        assert_eq!(levels.clamp(99), Some(18));
        assert_eq!(levels.clamp(0), None);
        assert_eq!(level("19"), Some(19));
        assert_eq!(level("99999999999"), Some(u32::MAX));
        assert_eq!((level("0"), level("-3"), level("x"), level("")), (None, None, None, None));
        assert_eq!(queue_id(1), 0);
    }

    #[test]
    fn invalid_delays_are_reported() {
        for part in ["5", "x", "s", "-1s", "99999999999999999999s", "3µ"] {
            assert_eq!(Levels::parse(part), Err(DelayError { part: part.into() }), "{part}");
        }
        assert_eq!(Levels::parse(" "), Err(DelayError { part: String::new() }));
        assert!(Levels::parse(&format!("{}d", u64::MAX)).is_err());
        assert_eq!(Levels::parse("1s  2d").map(|levels| levels.max()), Ok(2));
    }
}
