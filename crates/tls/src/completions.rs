//! Distinguishes a client that cancels a handshake from a client that distrusts the certificate.
//!
//! Both close the connection without an alert, but only the first also completes handshakes. Each
//! completed handshake therefore excuses one later abandoned handshake from the same address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use runtime::sync::Mutex;

/// The maximum count for one address. It bounds the attempts for which earlier successes hide a
/// client that has begun to fail.
const COUNT_MAX: u8 = 10;
/// The maximum number of addresses. A further address clears the counts, which active clients soon regain.
const ADDRESSES_MAX: usize = 4_096;

/// The number of completed handshakes that each address has not yet used.
#[derive(Default)]
pub(crate) struct Completions(Mutex<BTreeMap<IpAddr, u8>>);

impl Completions {
    /// Counts a completed handshake.
    pub(crate) fn add(&self, peer: IpAddr) {
        let mut counts = self.0.lock();
        if counts.len() >= ADDRESSES_MAX && !counts.contains_key(&peer) {
            counts.clear();
        }
        let count = counts.entry(peer).or_default();
        *count = COUNT_MAX.min(*count + 1);
    }

    /// Uses one completed handshake of `peer`. Returns false if none is left.
    pub(crate) fn take(&self, peer: IpAddr) -> bool {
        let mut counts = self.0.lock();
        let Some(count) = counts.get_mut(&peer) else { return false };
        *count -= 1;
        if *count == 0 {
            counts.remove(&peer);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn address(number: usize) -> IpAddr {
        Ipv4Addr::from_bits(number as u32).into()
    }

    #[test]
    fn the_counts_and_the_addresses_are_bounded() {
        let completions = Completions::default();
        (0..1_000).for_each(|_| completions.add(address(0)));
        assert!(!completions.take(address(1)));
        let excused = (0..1_000).filter(|_| completions.take(address(0))).count();
        assert_eq!(excused, usize::from(COUNT_MAX));

        (0..2 * ADDRESSES_MAX).for_each(|number| completions.add(address(number)));
        assert!(completions.0.lock().len() <= ADDRESSES_MAX);
    }
}
