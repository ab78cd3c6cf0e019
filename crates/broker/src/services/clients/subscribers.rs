//! The consumers of one group that subscribe to one topic, by filter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::body::SubscriptionData;
use runtime::Monotonic;

use crate::services::subscription::Filter;

/// A consumer's subscription to one topic.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Subscription {
    /// The subscription as sent by the client. Its version is the time of the client's last change.
    pub(crate) data: SubscriptionData,
    /// The compiled filter, or `None` if the expression is invalid.
    pub(crate) filter: Option<Filter>,
}

impl Subscription {
    /// Returns true if both subscriptions have the same expression and expression type.
    pub(crate) fn has_same_expression(&self, other: &Self) -> bool {
        self.data.sub_string == other.data.sub_string
            && self.data.expression_type == other.data.expression_type
    }
}

/// The consumers that have equal filters.
pub(crate) struct Variant {
    /// The subscription in the latest heartbeat.
    pub(crate) subscription: Arc<Subscription>,
    pub(crate) connections: BTreeSet<u64>,
}

/// The latest pull of a queue.
#[derive(Clone, Copy)]
pub(crate) struct LastPull {
    pub(crate) connection: u64,
    pub(crate) offset: u64,
    pub(crate) at: Monotonic,
}

#[derive(Default)]
pub(crate) struct Subscribers {
    /// A uniform group has one variant.
    pub(crate) variants: Vec<Variant>,
    /// The subscriptions of one variant share their parsed filter.
    by_connection: BTreeMap<u64, Arc<Subscription>>,
    /// Each subscription version, with the connection that sent it.
    versions: BTreeSet<(i64, u64)>,
    /// Keyed by queue ID.
    pub(crate) pulls: BTreeMap<u32, LastPull>,
}

impl Subscribers {
    pub(super) fn insert(&mut self, connection: u64, mut subscription: Subscription) {
        self.versions.insert((subscription.data.sub_version, connection));
        let known =
            self.variants.iter_mut().find(|known| known.subscription.filter == subscription.filter);
        if let Some(known) = &known {
            subscription.filter.clone_from(&known.subscription.filter);
        }
        let subscription = Arc::new(subscription);
        self.by_connection.insert(connection, subscription.clone());
        match known {
            Some(variant) => {
                variant.subscription = subscription;
                variant.connections.insert(connection);
            }
            None => self.variants.push(Variant { subscription, connections: [connection].into() }),
        }
    }

    pub(super) fn remove(&mut self, connection: u64, version: i64) {
        self.versions.remove(&(version, connection));
        self.by_connection.remove(&connection);
        self.variants.retain_mut(|variant| {
            variant.connections.remove(&connection);
            !variant.connections.is_empty()
        });
    }

    /// Returns the subscription of the consumer on a connection.
    pub(crate) fn on(&self, connection: u64) -> Option<&Arc<Subscription>> {
        self.by_connection.get(&connection)
    }

    /// Returns the subscription with the highest version, for tools that expect one per group.
    pub(crate) fn newest(&self) -> Option<&Arc<Subscription>> {
        self.on(self.versions.last()?.1)
    }

    /// Returns the connection that has sent this version, unless several filters have the version.
    pub(crate) fn sender_of(&self, version: i64) -> Option<u64> {
        let mut senders =
            self.versions.range((version, 0)..=(version, u64::MAX)).map(|(_, sender)| *sender);
        let first = senders.next()?;
        let variant = self.variants.iter().find(|variant| variant.connections.contains(&first))?;
        senders.all(|sender| variant.connections.contains(&sender)).then_some(first)
    }

    pub(crate) fn has_version_from(&self, version: i64) -> bool {
        self.versions.last().is_some_and(|(highest, _)| *highest >= version)
    }
}
