//! Delays concurrent requests for the same key until the first request has completed.
//!
//! This works around a race in RocketMQ's broker, which creates a group's offset table for a topic
//! on the first commit, without locking. Two concurrent first commits each create a table. Both are
//! acknowledged, but one is lost, and the group's next consumer may then skip that queue's
//! messages.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use runtime::sync::Mutex;
use tokio::sync::OnceCell;

/// Tracks, for each key with requests in flight, whether the first request has completed.
#[derive(Default)]
pub(crate) struct FirstRequestGate<K>(Mutex<BTreeMap<K, Weak<OnceCell<()>>>>);

impl<K: Ord> FirstRequestGate<K> {
    /// Runs `request` immediately if it is the first for `key`, and otherwise after the first
    /// request has succeeded or failed. An unresponsive broker therefore costs two timeouts in
    /// total, not one per request.
    pub(crate) async fn run<F: Future>(&self, key: K, request: impl Fn() -> F) -> F::Output {
        let (first, mut own) = (self.join(key), None);
        first.get_or_init(|| async { own = Some(request().await) }).await;
        match own {
            Some(response) => response,
            None => request().await,
        }
    }

    fn join(&self, key: K) -> Arc<OnceCell<()>> {
        let mut all = self.0.lock();
        all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            all.retain(|_, first| first.strong_count() > 0);
            let first = Arc::default();
            all.insert(key, Arc::downgrade(&first));
            first
        })
    }
}
