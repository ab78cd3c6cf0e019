//! Deduplication of CONSUMER_SEND_MSG_BACK requests.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::{Mutex, Watermark};

/// The maximum number of send-backs that are remembered.
const REMEMBERED_MAX: usize = 65_536;
/// How long a send-back is remembered. A client that received no response retries within seconds. A
/// later request is a new failure, for example after the group's offsets were reset.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// The recent send-backs. They keep a repeated request from storing a second retry message, even
/// while the first request is still in flight.
#[derive(Default)]
pub(crate) struct RecentSendBacks(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// The log end offset of each retry message.
    ends: BTreeMap<Key, Entry>,
    /// The insertion time and key of each entry, oldest first. It may include entries that have
    /// since been removed.
    order: VecDeque<(Monotonic, Key)>,
}

/// The physical offset of the original message, and the consumer group.
type Key = (u64, String);

struct Entry {
    at: Monotonic,
    /// 0 until the retry message is stored.
    end: Watermark,
}

/// Determines which request stores the retry message.
pub(crate) enum Claimed<'a> {
    /// The caller stores it.
    Granted(Claim<'a>),
    /// An earlier request stores it or has stored it. The watermark advances to the end of the
    /// record, or is closed if that request stores nothing.
    Duplicate(Watermark),
}

/// The right to store the retry message. Dropping it without storing lets another request claim it.
pub(crate) struct Claim<'a> {
    all: &'a RecentSendBacks,
    key: Key,
    end: Watermark,
}

impl Claim<'_> {
    /// Records that the retry message is stored and ends at `end` in the log.
    pub(crate) fn stored(self, end: u64) {
        self.end.raise_to(end);
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if self.end.reached() == 0 {
            self.all.0.lock().ends.remove(&self.key);
            self.end.close("no retry message was stored");
        }
    }
}

impl Entries {
    /// Removes the oldest entry.
    fn forget_first(&mut self) {
        let Some((at, key)) = self.order.pop_front() else { return };
        // The key may have been claimed again in the meantime.
        if self.ends.get(&key).is_some_and(|known| known.at == at) {
            self.ends.remove(&key);
        }
    }
}

impl RecentSendBacks {
    /// Claims the send-back of the message at `physical` for this group.
    pub(crate) fn claim(&self, group: &str, physical: u64, now: Monotonic) -> Claimed<'_> {
        let mut entries = self.0.lock();
        let is_old = |oldest: &(Monotonic, Key)| now.since(oldest.0) > REMEMBERED_FOR;
        while entries.order.len() >= REMEMBERED_MAX || entries.order.front().is_some_and(is_old) {
            entries.forget_first();
        }
        let key = (physical, group.to_owned());
        if let Some(known) = entries.ends.get(&key) {
            return Claimed::Duplicate(known.end.clone());
        }
        let end = Watermark::default();
        entries.ends.insert(key.clone(), Entry { at: now, end: end.clone() });
        entries.order.push_back((now, key.clone()));
        Claimed::Granted(Claim { all: self, key, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    fn known_end(claimed: &Claimed<'_>) -> Option<u64> {
        match claimed {
            Claimed::Granted(_) => None,
            Claimed::Duplicate(end) => Some(end.reached()),
        }
    }

    #[test]
    fn send_back_is_remembered_per_group_for_one_minute() {
        let recent = RecentSendBacks::default();
        let Claimed::Granted(claim) = recent.claim("g", 7, at(5)) else {
            panic!("the first claim is granted")
        };
        claim.stored(100);
        assert_eq!(known_end(&recent.claim("g", 7, at(65))), Some(100));
        assert_eq!(known_end(&recent.claim("h", 7, at(65))), None);
        assert_eq!(known_end(&recent.claim("g", 8, at(65))), None);
        assert_eq!(known_end(&recent.claim("g", 7, at(66))), None);
    }

    #[test]
    fn second_request_takes_over_if_first_fails() {
        let recent = RecentSendBacks::default();
        let first = recent.claim("g", 7, at(5));
        let Claimed::Duplicate(end) = recent.claim("g", 7, at(6)) else { panic!("it is claimed") };
        assert_eq!(end.reached(), 0);
        drop(first);
        assert!(end.closed().is_some(), "the waiter is released");
        assert_eq!(known_end(&recent.claim("g", 7, at(7))), None);
    }

    #[test]
    fn number_of_entries_is_bounded() {
        let recent = RecentSendBacks::default();
        for physical in 0..REMEMBERED_MAX as u64 + 10 {
            let Claimed::Granted(claim) = recent.claim("g", physical, at(5)) else { panic!("new") };
            claim.stored(1);
        }
        assert_eq!(recent.0.lock().ends.len(), REMEMBERED_MAX);
        assert_eq!(known_end(&recent.claim("g", 0, at(5))), None);
    }
}
