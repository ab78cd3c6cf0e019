//! The syntax of a consumer group's retry policy in the CLI and the console.

use std::time::Duration;

use protocol::body::GroupRetryPolicy;
use text::{duration, format_duration};

/// The prefix of an exponential policy.
const EXPONENTIAL: &str = "exponential:";
/// The multiplier of an exponential policy that specifies none.
const MULTIPLIER_DEFAULT: u32 = 2;
/// The accepted formats, for error messages.
const EXPECTED: &str = "expected default, a list of delays such as 10s,1m,1h, or \
                        exponential:FIRST,MAX[,MULTIPLIER] such as exponential:1s,10m";

/// Parses `default`, a list of delays, or `exponential:FIRST,MAX[,MULTIPLIER]`.
///
/// # Errors
/// Returns a description of the expected syntax.
pub fn parse(text: &str) -> Result<GroupRetryPolicy, String> {
    let text = text.trim().to_ascii_lowercase();
    let delay = |text: &str| duration(text.trim()).map_err(|_| EXPECTED.to_owned());
    if text == "default" {
        return Ok(GroupRetryPolicy::default());
    }
    let Some(parameters) = text.strip_prefix(EXPONENTIAL) else {
        let delays: Result<Vec<Duration>, String> = text.split(',').map(delay).collect();
        return Ok(GroupRetryPolicy::customized(&delays?));
    };
    let (first, max, multiplier) = match parameters.split(',').collect::<Vec<_>>()[..] {
        [first, max] => (first, max, Some(MULTIPLIER_DEFAULT)),
        [first, max, multiplier] => (first, max, multiplier.trim().parse().ok()),
        _ => return Err(EXPECTED.to_owned()),
    };
    let multiplier = multiplier.filter(|multiplier| *multiplier > 0);
    let multiplier = multiplier.ok_or("the multiplier must be a positive integer")?;
    let (first, max) = (delay(first)?, delay(max)?);
    if first > max {
        return Err("the first delay must not exceed the maximum delay".to_owned());
    }
    Ok(GroupRetryPolicy::exponential(first, max, multiplier))
}

/// Formats a policy in the syntax that [`parse`] accepts.
pub fn format(policy: &GroupRetryPolicy) -> String {
    if let Some(backoff) = policy.backoff() {
        let [first, max] = [backoff.initial, backoff.max]
            .map(|ms| format_duration(Duration::from_millis(u64::try_from(ms).unwrap_or(0))));
        return format!("{EXPONENTIAL}{first},{max},{}", backoff.multiplier);
    }
    match policy.delays() {
        Some(delays) => delays.into_iter().map(format_duration).collect::<Vec<_>>().join(","),
        None => "default".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_round_trip() {
        for text in ["default", "5s", "1s,1m30s,2h", "exponential:1s,10m,3"] {
            assert_eq!(format(&parse(text).unwrap()), text);
        }
        assert_eq!(format(&parse("Exponential:1s, 1m").unwrap()), "exponential:1s,1m,2");
        for invalid in
            ["", "5", "1s,", "exponential:1s", "exponential:1m,1s", "exponential:1s,1m,0"]
        {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
