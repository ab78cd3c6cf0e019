//! Determines for how long a group has consumed a topic on its other brokers.
//!
//! A receive pops at only one broker, so a group can reach another broker much later. The group has
//! no offsets there, but must not skip the messages that have arrived in the meantime.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::header::{NotificationRequestHeader, PopMessageRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Monotonic;

use crate::call::{Call, Repeat, Target};

/// The time that a broker has to report the age.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The assumed age on a broker that does not respond, in ms. It is the time for which a group stays
/// new. Waiting instead would block a new group on all brokers during the outage of one broker.
const ASSUMED_MS: u64 = 600_000;

/// The time since a group's start in a topic.
#[derive(Clone, Copy)]
pub(super) struct GroupAge {
    /// The age in ms, or `None` if the group is new on all other brokers.
    ms: Option<u64>,
    queried_at: Monotonic,
}

impl GroupAge {
    /// Returns the highest age of `group` on the topic's brokers other than `target`.
    pub(super) async fn query(call: &Call<'_>, target: Target<'_>, group: &str) -> Self {
        let (call, queried_at) = (call.with_timeout(QUERY_TIMEOUT), call.now());
        let route = call.link.endpoint.routes.cached(target.topic, Duration::MAX);
        let mut queries = Vec::new();
        for other in route.iter().flat_map(|route| &route.0) {
            if other.name != target.broker {
                queries.push(query_broker(&call, Target { broker: &other.name, ..target }, group));
            }
        }
        Self { ms: join_all(queries).await.into_iter().flatten().max(), queried_at }
    }

    /// Returns an upper bound of the age at `time`, in ms.
    pub(super) fn ms_at(self, time: Monotonic) -> Option<u64> {
        Some(self.ms?.saturating_add(time.since(self.queried_at).as_millis() as u64))
    }
}

/// Returns the age in ms on one broker, or `None` if the group has not started there.
async fn query_broker(call: &Call<'_>, target: Target<'_>, group: &str) -> Option<u64> {
    let header = NotificationRequestHeader {
        consumer_group: group.to_owned(),
        topic: target.topic.to_owned(),
        queue_id: -1,
        ..NotificationRequestHeader::default()
    };
    let mut request = RemotingCommand::request(RequestCode::NOTIFICATION, &header);
    request.ext_fields.insert(PopMessageRequestHeader::GROUP_AGE, "true");
    match call.request(target, request, Repeat::Always).await {
        Ok(response) if response.response_code() != ResponseCode::SYSTEM_BUSY => {
            response.ext_fields.get(PopMessageRequestHeader::GROUP_AGE)?.parse().ok()
        }
        _ => Some(ASSUMED_MS),
    }
}
