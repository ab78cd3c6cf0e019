//! Generates the unique message IDs that clients store in the `UNIQ_KEY` property.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU16, Ordering};

use crate::calendar::{self, DAY_MS};

/// A generator of unique message IDs for one client.
///
/// An ID consists of the IP address, the process ID, a random number, the time since the start of
/// the month, and a counter. It is written in uppercase hexadecimal and has 32 characters, or 56
/// with an IPv6 address.
///
/// IDs are unique as long as a client generates fewer than 65,536 per millisecond, even if the
/// clock moves backwards.
#[derive(Debug)]
pub struct UniqueIds {
    prefix: String,
    counter: AtomicU16,
}

impl UniqueIds {
    /// Creates a generator for a client at `ip` in process `pid`. `random` distinguishes clients in
    /// the same process.
    pub fn new(ip: IpAddr, pid: u32, random: u32) -> Self {
        let mut prefix = match ip {
            IpAddr::V4(ip) => hex(&ip.octets()),
            IpAddr::V6(ip) => hex(&ip.octets()),
        };
        prefix.push_str(&hex(&(pid as u16).to_be_bytes()));
        prefix.push_str(&hex(&random.to_be_bytes()));
        Self { prefix, counter: AtomicU16::new(0) }
    }

    /// Returns a new ID. `now_ms` is the current time in milliseconds since the Unix epoch.
    pub fn next_id(&self, now_ms: u64) -> String {
        let since = (now_ms - month_start_ms(now_ms)) as u32;
        let count = self.counter.fetch_add(1, Ordering::Relaxed);
        format!("{}{since:08X}{count:04X}", self.prefix)
    }
}

/// Returns the start of the UTC month that contains `now_ms`.
fn month_start_ms(now_ms: u64) -> u64 {
    let days = now_ms / DAY_MS;
    let (_, _, day) = calendar::date(days);
    (days + 1 - day) * DAY_MS
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02X}")).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn month_start_follows_the_calendar() {
        // 2026-11-20T10:00:00Z is 19 days and 10 hours after the start of its month.
        assert_eq!(1_795_168_800_000 - month_start_ms(1_795_168_800_000), 19 * DAY_MS + 36_000_000);
        // 2024-02-29 and 2024-03-01.
        assert_eq!(month_start_ms(1_709_164_800_000), 1_706_745_600_000);
        assert_eq!(month_start_ms(1_709_251_200_000), 1_709_251_200_000);
        assert_eq!(month_start_ms(5), 0);
    }

    #[test]
    fn id_layout_matches_the_java_client() {
        let ids = UniqueIds::new("192.0.0.2".parse().unwrap(), 0x1_0267, 0xe45f_fd2b);
        assert_eq!(ids.next_id(DAY_MS + 1), "C00000020267E45FFD2B05265C010000".to_owned());
        let after = ids.next_id(DAY_MS + 1);
        assert!(after.ends_with("0001") && after.len() == 32);
        let six = UniqueIds::new("::1".parse().unwrap(), 1, 2);
        assert_eq!(six.next_id(0).len(), 56);
    }

    #[test]
    fn ids_differ_within_a_millisecond_and_when_the_clock_is_set_back() {
        let ids = UniqueIds::new("127.0.0.1".parse().unwrap(), 1, 2);
        let made: BTreeSet<String> =
            (0..60_000).map(|number| ids.next_id(5_000 - number % 2)).collect();
        assert_eq!(made.len(), 60_000);
    }
}
