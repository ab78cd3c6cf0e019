//! Recognizes the sends that fail because their topic has no route. Such a send reaches no broker.
//!
//! A producer without a route next requests the route of the template topic, from which a broker could
//! create the topic. An idle client requests both routes only in its periodic refresh.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use message::topic;
use runtime::Monotonic;
use runtime::sync::Mutex;

/// The intervals that count as the clients' default refresh interval of 30 s.
const REFRESH_INTERVALS: Range<Duration> = Duration::from_secs(25)..Duration::from_secs(35);
/// The maximum number of tracked clients. A gateway does not report that a client has left.
const CLIENTS_MAX: usize = 65_536;

/// A connection, and the address of the client for which a gateway uses it.
pub(crate) type Client = (u64, Option<SocketAddr>);

#[derive(Default)]
struct Lookups {
    /// The topic of the last request, if it was missing.
    missing: Option<String>,
    /// The time of the last request for the missing template.
    template_at: Option<Monotonic>,
}

/// The failed lookups of each client.
#[derive(Default)]
pub(crate) struct MissingRoutes(Mutex<BTreeMap<Client, Lookups>>);

impl MissingRoutes {
    /// Records the result of a request for the route of `name`. Returns the topic of a failed send.
    pub(crate) fn observe(
        &self,
        now: Monotonic,
        client: Client,
        name: &str,
        is_found: bool,
    ) -> Option<String> {
        let mut clients = self.0.lock();
        let previous = clients.get_mut(&client).and_then(|lookups| lookups.missing.take());
        if is_found {
            return None;
        }
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        let lookups = clients.entry(client).or_default();
        if name == topic::AUTO_CREATE {
            let earlier = lookups.template_at.replace(now);
            let is_refresh = earlier.is_some_and(|at| REFRESH_INTERVALS.contains(&now.since(at)));
            return previous.filter(|_| !is_refresh);
        }
        // A broker creates these topics, and a failed trace is no failed send.
        let is_internal =
            topic::is_retry(name) || topic::is_dead_letter(name) || topic::is_system(name);
        if !is_internal && topic::validate(name).is_ok() {
            lookups.missing = Some(name.to_owned());
        }
        None
    }

    pub(crate) fn forget(&self, connection: u64) {
        let of_connection = (connection, None)..(connection + 1, None);
        self.0.lock().extract_if(of_connection, |_, _| true).for_each(drop);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEMPLATE: &str = topic::AUTO_CREATE;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn only_a_missing_template_after_a_missing_user_topic_is_a_failed_send() {
        for (requests, expected) in [
            (&[("T", false), (TEMPLATE, false)][..], Some("T")),
            (&[("T", false), (TEMPLATE, true)], None),
            (&[("T", false), ("U", true), (TEMPLATE, false)], None),
            (&[("T", false), (TEMPLATE, false), (TEMPLATE, false)], None),
            (&[("%RETRY%g", false), (TEMPLATE, false)], None),
        ] {
            let routes = MissingRoutes::default();
            let mut failed = None;
            for (name, is_found) in requests {
                failed = routes.observe(at(0), (1, None), name, *is_found);
            }
            assert_eq!(failed.as_deref(), expected, "{requests:?}");
        }
    }

    #[test]
    fn a_periodic_refresh_is_no_failed_send() {
        let routes = MissingRoutes::default();
        let failures = [0, 30, 60, 61].map(|second| {
            routes.observe(at(second), (1, None), "T", false);
            routes.observe(at(second), (1, None), TEMPLATE, false).is_some()
        });
        assert_eq!(failures, [true, false, false, true]);
    }

    #[test]
    fn clients_of_a_gateway_are_distinct() {
        let routes = MissingRoutes::default();
        let [one, other] = [1, 2].map(|port| (7, Some(SocketAddr::from(([10, 0, 0, 1], port)))));
        routes.observe(at(0), one, "T", false);
        assert_eq!(routes.observe(at(0), other, TEMPLATE, false), None);
        assert_eq!(routes.observe(at(0), one, TEMPLATE, false).as_deref(), Some("T"));
        routes.forget(7);
        assert!(routes.0.lock().is_empty());
    }
}
