//! Of requests that are made at once about one thing, the first goes alone.
//!
//! RocketMQ makes a group's table of offsets for a topic at the first commit, without a lock. Two that come
//! at once each make one, both are acknowledged, and one is lost: the group's next member may skip that queue.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::OnceCell;

/// By key, while requests are under way: whether the first of them has ended.
#[derive(Default)]
pub(crate) struct FirstAlone<K>(Mutex<BTreeMap<K, Weak<OnceCell<()>>>>);

impl<K: Ord> FirstAlone<K> {
    /// Makes the request, at once or when the first one has ended in any way: a broker that does not answer
    /// is waited for twice, not once for each.
    pub(crate) async fn run<F: Future>(&self, key: K, request: impl Fn() -> F) -> F::Output {
        let (first, mut own) = (self.join(key), None);
        first.get_or_init(|| async { own = Some(request().await) }).await;
        match own {
            Some(answer) => answer,
            None => request().await,
        }
    }

    fn join(&self, key: K) -> Arc<OnceCell<()>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            all.retain(|_, first| first.strong_count() > 0);
            let first = Arc::default();
            all.insert(key, Arc::downgrade(&first));
            first
        })
    }
}
