//! Formats numbers, sizes, durations and times as strings. An unknown value is never formatted as 0.

use jiff::Timestamp;
pub(crate) use text::size;
use text::{grouped, preview};

use crate::locale::{Text, current_zone};

/// The maximum number of characters of a tag or key in a table cell.
const SHOWN_MAX: usize = 60;
/// The placeholder for an unknown or absent value.
pub(crate) const NONE: &str = "–";

/// Formats a number with thousands separators, or returns the placeholder if it is unknown.
pub(crate) fn count<T: TryInto<i64>>(number: Option<T>) -> String {
    match number.and_then(|number| number.try_into().ok()) {
        None => NONE.to_owned(),
        Some(number @ 0..) => grouped(number.unsigned_abs()),
        Some(number) => format!("-{}", grouped(number.unsigned_abs())),
    }
}

/// Formats a number of messages, such as "1 message".
pub(crate) fn messages(number: i64) -> Text {
    let (digits, plural) = (count(Some(number)), if number == 1 { "" } else { "s" });
    t!("{digits} message{plural}", "{digits} 条消息")
}

/// Formats a rate per second, with one decimal place for fractional rates below 10.
pub(crate) fn rate(rate: Option<f64>) -> String {
    match rate {
        None => NONE.to_owned(),
        Some(rate) if rate < 10.0 && rate.fract() != 0.0 => format!("{rate:.1}"),
        Some(rate) => grouped(rate.round() as u64),
    }
}

/// Formats a duration in its largest whole unit.
pub(crate) fn duration(ms: u64) -> Text {
    let (seconds, minutes, hours) = (ms / 1_000, ms / 60_000, ms / 3_600_000);
    match ms {
        ..1_000 => t!("{ms} ms", "{ms} 毫秒"),
        _ if seconds < 120 => t!("{seconds} s", "{seconds} 秒"),
        _ if minutes < 120 => t!("{minutes} min", "{minutes} 分钟"),
        _ if hours < 48 => t!("{hours} h", "{hours} 小时"),
        _ => t!("{} days", "{} 天", hours / 24),
    }
}

/// A time in the visitor's zone. The parts form a string that the console and the CLI parse to the
/// same instant, such as `2026-12-20 17:30:00.250+08:00`.
pub(crate) struct LocalTime {
    /// The date and the time in whole seconds.
    pub(crate) seconds: String,
    /// The milliseconds, with the leading point.
    pub(crate) fraction: String,
    /// `Z` or the offset from UTC.
    pub(crate) offset: String,
}

impl LocalTime {
    pub(crate) fn new(ms: u64) -> Self {
        let at = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let Some(at) = at.map(|at| at.to_zoned_datetime(current_zone())) else {
            return Self {
                seconds: ms.to_string(),
                fraction: String::new(),
                offset: String::new(),
            };
        };
        let offset = at.strftime("%:z").to_string();
        Self {
            seconds: at.strftime("%Y-%m-%d %H:%M:%S").to_string(),
            fraction: format!(".{:03}", ms % 1_000),
            offset: if offset == "+00:00" { "Z".to_owned() } else { offset },
        }
    }

    /// Returns the string that identifies the instant exactly.
    pub(crate) fn exact(&self) -> String {
        format!("{}{}{}", self.seconds, self.fraction.trim_start_matches(".000"), self.offset)
    }

    /// Returns the time of day as `HH:MM`.
    pub(crate) fn clock(&self) -> &str {
        self.seconds.get(11..16).unwrap_or_default()
    }
}

/// Shortens user-supplied text to one line for a table cell.
pub(crate) fn short(text: Option<&str>) -> String {
    text.map_or_else(|| NONE.to_owned(), |text| preview(text.as_bytes(), SHOWN_MAX))
}

/// Returns true if `text` is a JSON object or array.
pub(crate) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '['])
        && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

/// Decodes the `\uXXXX` escapes of JSON text. Quotes, backslashes, control characters and unpaired
/// surrogates stay escaped.
pub(crate) fn decode_escapes(mut text: &str) -> String {
    const ESCAPE_LEN: usize = 6;
    let mut decoded = String::with_capacity(text.len());
    while let Some(start) = text.find('\\') {
        decoded.push_str(&text[..start]);
        text = &text[start..];
        let unit = |index: usize| {
            let escape = text.get(index * ESCAPE_LEN..(index + 1) * ESCAPE_LEN)?;
            u16::from_str_radix(escape.strip_prefix("\\u")?, 16).ok()
        };
        let character = char::decode_utf16((0..2).map_while(unit)).next().and_then(Result::ok);
        match character.filter(|it| !it.is_control() && !matches!(it, '"' | '\\')) {
            Some(character) => {
                decoded.push(character);
                text = &text[character.len_utf16() * ESCAPE_LEN..];
            }
            None => {
                let (kept, rest) = text.split_at(if text.starts_with("\\\\") { 2 } else { 1 });
                decoded.push_str(kept);
                text = rest;
            }
        }
    }
    decoded + text
}

#[cfg(test)]
mod tests {
    use jiff::tz::{Offset, TimeZone};

    use super::*;
    use crate::locale::Locale;

    #[test]
    fn displayed_time_carries_its_zone_and_parses_in_the_cli() {
        let shanghai = Locale { zone: TimeZone::fixed(Offset::constant(8)), ..Locale::API };
        for (locale, ms, shown) in [
            (Locale::API, 1_700_000_000_000, "2023-11-14 22:13:20Z"),
            (shanghai, 1_700_000_000_250, "2023-11-15 06:13:20.250+08:00"),
        ] {
            assert_eq!(locale.scope(|| LocalTime::new(ms).exact()), shown);
            assert_eq!(shown.parse(), Ok(text::Position::Time(ms)));
        }
    }

    #[test]
    fn unknown_values_are_not_shown_as_zero() {
        assert_eq!(
            [count(None::<i64>), count(Some(0)), count(Some(-1_200))],
            [NONE, "0", "-1,200"]
        );
        assert_eq!([None, Some(0.25), Some(1234.5)].map(rate), [NONE, "0.2", "1,235"]);
    }

    #[test]
    fn only_the_escapes_of_printable_characters_are_decoded() {
        assert_eq!(decode_escapes(r"\u8ba2\u5355 \uD83D\uDE00\u003c"), "订单 😀<");
        for kept in [r"\\u8ba2", r"\u0022\u005c\u001b\n", r"\ud83d", r"\u8b订", "\\"] {
            assert_eq!(decode_escapes(kept), kept);
        }
    }
}
