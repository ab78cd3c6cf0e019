//! Derives the ports of unlisted broker names.
//!
//! The names `broker-a`, `broker-b` and so on form a *series*, as do `broker-0` to `broker-9`. If the
//! names in `gatewayBrokerNames` start a series, `gatewayAutoAddBrokers` opens the port of each later name
//! when that name registers. The port depends only on the name, so it is equal on all gateways and
//! after a restart. Otherwise, a cached route could apply one broker's offsets to another broker.

use crate::config::RESERVED;

const SUFFIXES: [&str; 2] = ["abcdefghijklmnopqrstuvwxyz", "0123456789"];

/// The length of the longest series.
pub(crate) const LEN_MAX: usize = SUFFIXES[0].len();

/// Returns the name at `index` in the series that contains `member`.
pub(crate) fn name_at(member: &str, index: usize) -> Option<String> {
    let (prefix, suffix) = member.rsplit_once('-').filter(|(_, suffix)| suffix.len() == 1)?;
    let suffixes = SUFFIXES.into_iter().find(|suffixes| suffixes.contains(suffix))?;
    Some(format!("{prefix}-{}", suffixes.chars().nth(index)?))
}

/// Returns the name at `index` in the series that starts with `listed`.
pub(crate) fn continuation(listed: &[String], index: usize) -> Option<String> {
    let member = listed.iter().find(|name| *name != RESERVED)?;
    let is_series = listed.iter().enumerate().all(|(position, name)| {
        name == RESERVED || name_at(member, position).as_ref() == Some(name)
    });
    name_at(member, index).filter(|_| is_series)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_start_of_a_series_is_continued() {
        for (listed, index, expected) in [
            ("broker-a", 2, Some("broker-c")),
            ("-,broker-b", 2, Some("broker-c")),
            ("eu-mq-0", 9, Some("eu-mq-9")),
            ("eu-mq-0", 10, None),
            ("broker-b", 1, None),
            ("broker-a,other-b", 2, None),
            ("broker-ab", 1, None),
            ("orders", 1, None),
        ] {
            let names: Vec<String> = listed.split(',').map(str::to_owned).collect();
            assert_eq!(continuation(&names, index).as_deref(), expected, "{listed}");
        }
    }
}
