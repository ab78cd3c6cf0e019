//! Recognizes the sends that fail because their topic has no route. Such a send reaches no broker.
//!
//! A producer without a route next requests the route of the template topic, from which a broker could
//! create the topic. Consumers and tools do not.

use std::collections::BTreeMap;

use message::topic;
use runtime::sync::Mutex;

/// The missing topic that each open connection has requested last.
#[derive(Default)]
pub(crate) struct MissingRoutes(Mutex<BTreeMap<u64, String>>);

impl MissingRoutes {
    /// Records the result of a request for the route of `name`. Returns the topic of a failed send.
    pub(crate) fn observe(&self, connection: u64, name: &str, is_found: bool) -> Option<String> {
        let mut last_missing = self.0.lock();
        let previous = last_missing.remove(&connection);
        if is_found {
            return None;
        }
        if name == topic::AUTO_CREATE {
            return previous;
        }
        // A broker creates these topics, and a failed trace is no failed send.
        let is_internal =
            topic::is_retry(name) || topic::is_dead_letter(name) || topic::is_system(name);
        if !is_internal && topic::validate(name).is_ok() {
            last_missing.insert(connection, name.to_owned());
        }
        None
    }

    pub(crate) fn forget(&self, connection: u64) {
        self.0.lock().remove(&connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_template_after_a_missing_user_topic_is_a_failed_send() {
        let template = topic::AUTO_CREATE;
        for (requests, expected) in [
            (&[("T", false), (template, false)][..], Some("T")),
            (&[("T", false), (template, true)], None),
            (&[("T", false), ("U", true), (template, false)], None),
            (&[("T", false), (template, false), (template, false)], None),
            (&[("%RETRY%g", false), (template, false)], None),
        ] {
            let routes = MissingRoutes::default();
            let mut failed = None;
            for (name, is_found) in requests {
                failed = routes.observe(1, name, *is_found);
            }
            assert_eq!(failed.as_deref(), expected, "{requests:?}");
        }
    }
}
