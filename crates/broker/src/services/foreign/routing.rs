//! Removes the foreign messages from the result of a pull.
//!
//! *Invariant:* the next offset passes a foreign message only after it is transferred, delivered or reported.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use message::record::View;
use message::{QueueOffset, topic};
use protocol::body::SubscriptionGroupConfig;
use store::{GetResult, GetStatus, QueueHandle};

use crate::services::consume::Pulls;
use crate::services::consume::deferral_log::ReadQueue;
use crate::services::consume::filtered_read::{matches, records};
use crate::services::consume::mixed::{
    Mixed, Policy, record_blocked, record_dropped, record_skipped,
};
use crate::services::consume::pull::policy_of;
use crate::services::foreign::dispatch::Dispatcher;
use crate::services::foreign::receivers::{filter_of, has_other_topics, origin_of};
use crate::services::foreign::transfer::Transfers;
use crate::services::pop::retry_topic;
use crate::services::pop::service::Pops;
use crate::services::retry::{TRANSFERRED, redelivery};

/// The sender of a pull.
pub(crate) struct Reader<'a> {
    pub(crate) pulls: &'a Pulls,
    pub(crate) leader: Option<(&'a Pops, &'a Transfers, &'a Arc<Dispatcher>)>,
    pub(crate) group: &'a SubscriptionGroupConfig,
    pub(crate) queue: &'a QueueHandle,
    /// The connection of its heartbeats, if it has sent any.
    pub(crate) member: Option<u64>,
    pub(crate) connection: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Route {
    Deliver,
    Omit,
    /// The message needs a copy, and ends the read until it has one.
    Transfer,
    EndRead,
}

impl Reader<'_> {
    /// Routes the messages of a mixed group's topic, or without `mixed` those of the group's retry topic.
    /// Returns the length of the omitted records.
    pub(crate) async fn route(&self, mixed: Option<&Mixed>, result: &mut GetResult) -> u64 {
        let runs = std::mem::take(&mut result.messages);
        let records = records(&runs);
        let mut routes = match mixed {
            Some(mixed) => self.route_messages(mixed, &records),
            None => self.route_retries(&records).await,
        };
        if mixed.is_none_or(|mixed| mixed.policy == Policy::Transfer) {
            self.transfer(&records, &mut routes).await;
        }
        let mut omitted = 0;
        for ((view, record), route) in records.into_iter().zip(routes) {
            match route {
                Route::Deliver => result.messages.push(record),
                Route::Omit => omitted += record.len() as u64,
                Route::Transfer | Route::EndRead => {
                    result.next_begin = QueueOffset(view.queue_offset.0);
                    record_blocked(
                        self.pulls,
                        &self.group.group_name,
                        self.queue,
                        view.queue_offset.0,
                    );
                    break;
                }
            }
        }
        result.count = result.messages.len() as u64;
        result.bytes = result.messages.iter().map(|record| record.len() as u64).sum();
        if result.count == 0 {
            result.status = GetStatus::NoMatchedMessage;
        }
        omitted
    }

    /// Copies the messages that need a transfer, and omits every message that has a copy.
    async fn transfer(&self, records: &[(View<'_>, Bytes)], routes: &mut [Route]) {
        let Some((pops, transfers, dispatcher)) = self.leader else { return };
        let queue = ReadQueue::new(&self.group.group_name, self.queue);
        let mut messages = Vec::new();
        for ((view, _), route) in records.iter().zip(routes.iter()) {
            messages.push((view, *route == Route::Transfer));
        }
        match transfers.transfer(pops, self.group, &queue, &messages).await {
            Ok(have_copies) => {
                for (route, has_copy) in routes.iter_mut().zip(have_copies) {
                    if has_copy {
                        *route = Route::Omit;
                    }
                }
            }
            Err(refusal) => tracing::warn!(
                group = queue.group,
                "failed to transfer a foreign message: {}; retrying",
                refusal.remark
            ),
        }
        messages.retain(|(_, needs_copy)| *needs_copy);
        for origin in BTreeSet::from_iter(messages.iter().map(|(view, _)| origin_of(view))) {
            dispatcher.spawn(&queue.group, origin);
        }
    }

    fn route_messages(&self, mixed: &Mixed, records: &[(View<'_>, Bytes)]) -> Vec<Route> {
        let group = &self.group.group_name;
        let deferred = self.leader.map_or_else(Vec::new, |(pops, ..)| {
            pops.filters.deferrals.of(&pops.log, &ReadQueue::new(group, self.queue))
        });
        let mut routes = Vec::new();
        for (view, _) in records {
            routes.push(match mixed.policy {
                // The catch-up would otherwise deliver the message a second time.
                Policy::Transfer if deferred.iter().any(|range| range.contains(view)) => {
                    Route::Transfer
                }
                _ if mixed.foreign(view).is_none() => Route::Deliver,
                Policy::Transfer => Route::Transfer,
                Policy::Wait => Route::EndRead,
                Policy::Skip => {
                    record_skipped(self.pulls, group, &mixed.own, self.queue, view.queue_offset.0);
                    Route::Omit
                }
            });
        }
        routes
    }

    async fn route_retries(&self, records: &[(View<'_>, Bytes)]) -> Vec<Route> {
        let mut routes = Vec::new();
        for (view, _) in records {
            let route =
                self.route_locally(view).await.unwrap_or_else(|| self.route_foreign_retry());
            routes.push(route);
            if route == Route::EndRead {
                break;
            }
        }
        routes
    }

    fn route_foreign_retry(&self) -> Route {
        let Self { pulls, group, member, connection, .. } = *self;
        // Retries have no order, so an ordered listener's foreign retries are transferred too.
        let has_listener =
            member.is_some() && redelivery::is_pulled(&pulls.clients, &group.group_name);
        match policy_of(pulls, group, member, connection) {
            Policy::Wait if !has_listener => Route::EndRead,
            Policy::Skip if !has_listener => Route::Deliver,
            _ => Route::Transfer,
        }
    }

    /// Returns the route of a retry, or `None` if it may be foreign.
    async fn route_locally(&self, view: &View<'_>) -> Option<Route> {
        let group = &self.group.group_name;
        let origin = origin_of(view);
        let mut own = None;
        if let Some((members, member)) =
            self.pulls.clients.consumers().group(group).zip(self.member)
        {
            own = filter_of(members, member, origin).cloned();
            if own.is_none()
                && has_other_topics(members, member, origin)
                && !topic::is_retry(origin)
                && self.pulls.tables.topic(origin).is_some()
            {
                return None;
            }
        }
        if own.as_ref().is_some_and(|own| matches(own, view)) {
            return Some(Route::Deliver);
        }
        let is_current = self.leader.is_some() && self.pulls.is_ready();
        match self.pulls.filters.activate(self.group, origin).await {
            Ok(Some(set)) if set.matching(view) != 0 => None,
            Ok(_) if view.property(TRANSFERRED).is_none() => Some(Route::Deliver),
            Ok(_) if self.member.is_none() => None,
            Ok(_) if own.is_none() => Some(Route::Deliver),
            // The dispatcher gives the consumer that failed the message time to connect.
            Ok(_)
                if view.reconsume_times > 0
                    && redelivery::is_pulled(&self.pulls.clients, group)
                    && retry_topic::is_available(&self.pulls.tables, group, origin) =>
            {
                None
            }
            Ok(_) if is_current => {
                record_dropped(self.pulls, group, view);
                Some(Route::Omit)
            }
            _ => Some(Route::EndRead),
        }
    }
}
