//! Address patterns in RocketMQ's syntax: `192.168.0.*`, `10.0.1-5.*`, `192.168.0.{1,7}`,
//! `10.0.0.0/8`, `fe80::1`, a comma-separated list, or `*` for all addresses.

use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// A set of IP addresses. The default set is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses(Vec<Pattern>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Pattern {
    All,
    /// One range per address component: four for IPv4 and eight for IPv6.
    Parts(Vec<RangeInclusive<u16>>),
}

/// The error for an invalid address pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid address pattern; use 192.168.0.7, 192.168.0.*, 192.168.0.1-9, \
     192.168.0.{{1,7}} or *"
)]
pub struct AddressError(String);

impl Addresses {
    /// Returns true if the set contains `address`.
    pub fn contain(&self, address: IpAddr) -> bool {
        // A dual-stack socket reports IPv4 peers as ::ffff:a.b.c.d.
        let parts: Vec<u16> = match address.to_canonical() {
            IpAddr::V4(address) => address.octets().map(u16::from).to_vec(),
            IpAddr::V6(address) => address.segments().to_vec(),
        };
        self.0.iter().any(|pattern| match pattern {
            Pattern::All => true,
            Pattern::Parts(ranges) => {
                let mut pairs = ranges.iter().zip(&parts);
                ranges.len() == parts.len() && pairs.all(|(range, part)| range.contains(part))
            }
        })
    }
}

impl Addresses {
    /// Returns true if the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Parses several patterns and returns their union.
    pub(crate) fn parse_all(texts: &[String]) -> Result<Self, AddressError> {
        let sets = texts.iter().map(|text| text.parse::<Self>());
        let sets = sets.collect::<Result<Vec<_>, _>>()?;
        Ok(Self(sets.into_iter().flat_map(|set| set.0).collect()))
    }
}

impl FromStr for Addresses {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let patterns = split(text).into_iter().filter(|one| !one.is_empty());
        let patterns =
            patterns.map(|one| pattern(&one).ok_or_else(|| AddressError(text.to_owned())));
        Ok(Self(patterns.collect::<Result<_, _>>()?))
    }
}

/// Splits a list at its commas, or expands a trailing `{a,b}` into one pattern per value.
fn split(text: &str) -> Vec<String> {
    if let Some((head, last)) = text.trim().strip_suffix('}').and_then(|text| text.split_once('{'))
    {
        return last.split(',').map(|last| format!("{head}{}", last.trim())).collect();
    }
    text.split(',').map(|one| one.trim().to_owned()).collect()
}

fn pattern(text: &str) -> Option<Pattern> {
    if text == "*" {
        return Some(Pattern::All);
    }
    if let Some((address, len)) = text.split_once('/') {
        return network(address.parse().ok()?, len.parse().ok()?);
    }
    if let Ok(address) = text.parse::<Ipv6Addr>() {
        return Some(Pattern::Parts(address.segments().map(|part| part..=part).to_vec()));
    }
    let (separator, count, radix, most): (char, usize, u32, u16) = match text.contains(':') {
        true => (':', 8, 16, 0xFFFF),
        false => ('.', 4, 10, 255),
    };
    // "::" represents the omitted zero components.
    let (head, tail) = text.split_once("::").unwrap_or((text, ""));
    let parts = |text: &str| {
        let parts = text.split(separator).filter(|part| !part.is_empty() || !text.is_empty());
        parts.map(|part| range(part, radix, most)).collect::<Option<Vec<_>>>()
    };
    let (mut ranges, tail) = (parts(head)?, parts(tail)?);
    if text.contains("::") {
        ranges.resize(count.checked_sub(tail.len())?.max(ranges.len()), 0..=0);
    }
    ranges.extend(tail);
    (ranges.len() == count).then_some(Pattern::Parts(ranges))
}

/// Returns the pattern for the CIDR block `address/len`.
fn network(address: IpAddr, len: u32) -> Option<Pattern> {
    let (parts, width): (Vec<u16>, u32) = match address {
        IpAddr::V4(address) => (address.octets().map(u16::from).to_vec(), 8),
        IpAddr::V6(address) => (address.segments().to_vec(), 16),
    };
    let range = |(at, part): (u32, u16)| {
        let free = width - len.saturating_sub(at * width).min(width);
        let mask = ((1u32 << free) - 1) as u16;
        part & !mask..=part | mask
    };
    let is_one = len <= parts.len() as u32 * width;
    is_one.then(|| Pattern::Parts((0..).zip(parts).map(range).collect()))
}

/// Parses one address component, such as `7`, `1-9` or `*`.
fn range(text: &str, radix: u32, most: u16) -> Option<RangeInclusive<u16>> {
    if text == "*" {
        return Some(0..=most);
    }
    let number = |text: &str| {
        let is_number = text.chars().all(|digit| digit.is_digit(radix));
        let number = u16::from_str_radix(text, radix).ok().filter(|number| *number <= most);
        number.filter(|_| is_number)
    };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = number(first)?..=number(last)?;
    (!range.is_empty()).then_some(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has(pattern: &str, address: &str) -> bool {
        let addresses: Addresses = pattern.parse().unwrap_or_else(|error| panic!("{error}"));
        addresses.contain(address.parse().expect("an address"))
    }

    #[test]
    fn patterns_match_expected_addresses() {
        for (pattern, inside, outside) in [
            ("192.168.0.7", "192.168.0.7", "192.168.0.8"),
            ("192.168.0.*", "192.168.0.255", "192.168.1.0"),
            ("192.168.*.*", "192.168.9.1", "192.169.0.0"),
            ("10.0.1-5.*", "10.0.5.200", "10.0.6.0"),
            ("10.0.0.{1, 7}", "10.0.0.7", "10.0.0.2"),
            ("10.0.0.1, 10.0.0.3", "10.0.0.3", "10.0.0.2"),
            ("192.168.0.7", "::ffff:192.168.0.7", "::1"),
            ("fe80::1", "fe80:0:0:0:0:0:0:1", "fe80::2"),
            ("fe80::*", "fe80::abc", "fe80::1:0"),
            ("1:2:3:4:5:6:7-9:*", "1:2:3:4:5:6:8:1", "1:2:3:4:5:6:a:1"),
            ("1::{1,2}", "1::2", "1::3"),
            ("10.20.30.40/8", "10.255.0.1", "11.0.0.1"),
            ("10.20.16.0/20", "10.20.31.255", "10.20.32.0"),
            ("10.20.30.40/32", "10.20.30.40", "10.20.30.41"),
            ("2001:db8::/33", "2001:db8:7fff::1", "2001:db8:8000::1"),
        ] {
            assert!(has(pattern, inside), "{pattern} has {inside}");
            assert!(!has(pattern, outside), "{pattern} has not {outside}");
        }
        assert!(has("*", "::1") && has("*.*.*.*", "1.2.3.4") && !has("", "1.2.3.4"));
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        for wrong in [
            "192.168.0",
            "192.168.0.256",
            "1.2.3.9-1",
            "1.2.3.4.5",
            "host",
            "1:2:3",
            "1.2.3.+4",
            "1..2.3",
            "1.2.3.4/33",
            "1.2.3/8",
        ] {
            let error = wrong.parse::<Addresses>().expect_err(wrong);
            assert!(error.to_string().contains(wrong), "{error}");
        }
    }
}
