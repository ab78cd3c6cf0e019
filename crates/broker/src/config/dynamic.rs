//! The current configuration, part of which can be updated while the broker runs.

use std::ops::Deref;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::config::BrokerConfig;

/// The maximum number of updates between restarts. Old versions are never freed, because readers
/// may still borrow them.
const CHANGES_MAX: usize = 1_000;

/// A configuration that dereferences to its latest version.
pub(crate) struct DynamicConfig {
    versions: Box<[OnceLock<Box<BrokerConfig>>]>,
    newest: AtomicUsize,
}

impl DynamicConfig {
    /// Creates the dynamic configuration from the startup configuration.
    pub(crate) fn new(config: BrokerConfig) -> Self {
        let versions: Box<[OnceLock<_>]> = (0..=CHANGES_MAX).map(|_| OnceLock::new()).collect();
        versions[0].get_or_init(|| Box::new(config));
        Self { versions, newest: AtomicUsize::new(0) }
    }

    /// Makes `config` the current version. Returns false if the update limit has been reached.
    /// Callers must not call this concurrently.
    pub(crate) fn change(&self, config: BrokerConfig) -> bool {
        let next = self.newest.load(Ordering::Acquire) + 1;
        let Some(place) = self.versions.get(next) else { return false };
        let is_ours = place.set(Box::new(config)).is_ok();
        if is_ours {
            self.newest.store(next, Ordering::Release);
        }
        is_ours
    }
}

impl Deref for DynamicConfig {
    type Target = BrokerConfig;

    fn deref(&self) -> &BrokerConfig {
        let newest = self.versions[self.newest.load(Ordering::Acquire)].get();
        newest.expect("a version is stored before it is published")
    }
}

#[cfg(test)]
mod tests {
    use store::StoreConfig;

    use super::*;

    #[test]
    fn readers_see_latest_version_and_keep_borrowed_one() {
        let live = DynamicConfig::new(BrokerConfig::new("b", StoreConfig::default()));
        let before: &BrokerConfig = &live;
        assert!(live.change(BrokerConfig { permission: 4, ..before.clone() }));
        assert_eq!((before.permission, live.permission), (6, 4));
        for _ in 1..CHANGES_MAX {
            assert!(live.change(live.clone()));
        }
        assert!(!live.change(live.clone()), "there is a bound");
        assert_eq!(live.permission, 4);
    }
}
