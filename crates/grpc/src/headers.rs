//! Parses the request headers of a call.

use std::time::Duration;

use http::HeaderMap;
use protocol::Language;

/// The header that identifies a client.
pub(crate) const CLIENT_ID: &str = "x-mq-client-id";
/// The header whose value is signed.
pub(crate) const DATE_TIME: &str = "x-mq-date-time";
pub(crate) const LANGUAGE: &str = "x-mq-language";
pub(crate) const VERSION: &str = "x-mq-client-version";
pub(crate) const TIMEOUT: &str = "grpc-timeout";

/// Returns the value of a header, unless it is missing, empty or not UTF-8.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok().filter(|value| !value.is_empty())
}

/// The headers that the endpoint reads. A value that is missing or not UTF-8 is empty.
#[derive(Default)]
pub(crate) struct Headers<'a> {
    pub(crate) client: &'a str,
    pub(crate) authorization: &'a str,
    pub(crate) date_time: &'a str,
    pub(crate) language: &'a str,
    pub(crate) version: &'a str,
    pub(crate) timeout: &'a str,
}

impl<'a> Headers<'a> {
    /// Finds the headers in one pass, because each lookup would validate and hash its name.
    pub(crate) fn of(all: &'a HeaderMap) -> Self {
        let mut headers = Self::default();
        for (name, value) in all {
            let field = match name.as_str() {
                CLIENT_ID => &mut headers.client,
                "authorization" => &mut headers.authorization,
                DATE_TIME => &mut headers.date_time,
                LANGUAGE => &mut headers.language,
                VERSION => &mut headers.version,
                TIMEOUT => &mut headers.timeout,
                _ => continue,
            };
            if field.is_empty() {
                *field = std::str::from_utf8(value.as_bytes()).unwrap_or_default();
            }
        }
        headers
    }
}

/// Returns the time within which the client expects the response.
pub(crate) fn timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count.saturating_mul(3_600)),
        "M" => Duration::from_secs(count.saturating_mul(60)),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

/// Returns the language of the client's SDK.
pub(crate) fn language(text: &str) -> Language {
    match text {
        // The Node.js SDK reports this name.
        "HTTP" => Language::NODE_JS,
        "GOLANG" => Language::GO,
        name => Language::from_name(name),
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn parses_every_timeout_unit_and_ignores_invalid_values() {
        let parse = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(TIMEOUT, HeaderValue::from_bytes(value.as_bytes()).unwrap());
            timeout(Headers::of(&headers).timeout).map(|it| it.as_millis())
        };
        let valid = ["2H", "2M", "2S", "2m", "2999u", "2000000n"].map(parse);
        assert_eq!(valid, [7_200_000, 120_000, 2_000, 2, 2, 2].map(Some));
        assert_eq!(["", "S", "5", "-1S", "1.5S", "5秒"].map(parse), [None; 6]);
    }
}
