//! A short-lived cache of the topic and group settings that a connection has requested.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use runtime::Monotonic;
use runtime::sync::Mutex;

/// The age at which a setting is requested again.
const AGE_MAX: Duration = Duration::from_secs(5);
/// The number of names at which the cache is emptied.
const NAMES_MAX: usize = 10_000;

/// The settings of one topic or group by broker name, each with the time of its request.
type ByBroker<T> = BTreeMap<String, (Arc<T>, Monotonic)>;

/// The cached settings of topics or of groups.
pub(crate) struct Configs<T>(Mutex<BTreeMap<String, ByBroker<T>>>);

impl<T> Default for Configs<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Configs<T> {
    /// Returns the settings of `name` on `broker`, unless they are missing or too old.
    pub(crate) fn get(&self, name: &str, broker: &str, now: Monotonic) -> Option<Arc<T>> {
        let all = self.0.lock();
        let (config, at) = all.get(name)?.get(broker)?;
        (now.since(*at) < AGE_MAX).then(|| config.clone())
    }

    /// Stores settings and returns them.
    pub(crate) fn put(&self, name: &str, broker: &str, now: Monotonic, config: T) -> Arc<T> {
        let (mut all, config) = (self.0.lock(), Arc::new(config));
        if all.len() >= NAMES_MAX {
            all.clear();
        }
        all.entry(name.to_owned()).or_default().insert(broker.to_owned(), (config.clone(), now));
        config
    }
}
