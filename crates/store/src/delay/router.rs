//! Selects the destination of a delayed message, whose topic may have been deleted or shrunk since
//! the message was sent.

use std::sync::Arc;

use message::property;
use message::record::View;
use runtime::sync::RwLock;

/// Maps the topic, queue id and log offset of a pending delayed message to its destination queue
/// id, or to `None` to drop the message. It is called under the append lock, so it must not append.
pub type DelayRouter = Arc<dyn Fn(&str, u32, u64) -> Option<u32> + Send + Sync>;

/// The routing decision for a pending delayed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route<'a> {
    /// Deliver the message to this topic and queue id.
    To(&'a str, u32),
    /// Drop the message.
    Dropped,
    /// The message's properties have no destination.
    Missing,
}

/// The store's current [`DelayRouter`], if any.
#[derive(Default)]
pub(crate) struct Router(RwLock<Option<DelayRouter>>);

impl Router {
    /// Replaces the routing function.
    pub(crate) fn set(&self, router: DelayRouter) {
        *self.0.write() = Some(router);
    }

    /// Returns the route of the pending message `view`.
    pub(crate) fn route<'a>(&self, view: &View<'a>) -> Route<'a> {
        let Some((topic, queue_id)) = destination(view) else { return Route::Missing };
        let router = self.0.read().clone();
        let Some(router) = router else { return Route::To(topic, queue_id) };
        router(topic, queue_id, view.physical_offset.0)
            .map_or(Route::Dropped, |queue_id| Route::To(topic, queue_id))
    }

    /// Returns true if the pending message in `record` must be dropped.
    pub(crate) fn drops(&self, record: &[u8]) -> bool {
        View::parse(record).is_ok_and(|view| self.route(&view) == Route::Dropped)
    }
}

/// Returns the destination topic and queue id in the properties of a delayed message.
fn destination<'a>(view: &View<'a>) -> Option<(&'a str, u32)> {
    let topic = std::str::from_utf8(view.property(property::REAL_TOPIC)?).ok()?;
    let queue_id = std::str::from_utf8(view.property(property::REAL_QID)?).ok()?;
    Some((topic, queue_id.parse().ok()?))
}
