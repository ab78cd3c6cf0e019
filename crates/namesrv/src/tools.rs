//! Recognizes the connections of RocketMQ's admin tools, whose routes have no write names.
//!
//! A tool requests a route exactly as a producer does, but only a tool also lists brokers or topics.
//! The dashboard looks up each broker of a route in that list, and fails for a write name. Listing
//! the write names there too would repeat every queue and group on its pages.

use std::collections::BTreeSet;

use protocol::header::GetRouteInfoRequestHeader;
use protocol::{Language, RemotingCommand, RequestCode, version};
use runtime::sync::Mutex;

/// The requests that producers and consumers never send.
const LISTINGS: [RequestCode; 4] = [
    RequestCode::GET_BROKER_CLUSTER_INFO,
    RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER,
    RequestCode::GET_TOPICS_BY_CLUSTER,
    RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_NS,
];

/// The ids of the open connections that belong to tools.
#[derive(Default)]
pub(crate) struct Tools(Mutex<BTreeSet<u64>>);

impl Tools {
    /// Records the connection if `request` shows that it belongs to a tool.
    pub(crate) fn observe(&self, connection: u64, request: &RemotingCommand) {
        if !LISTINGS.contains(&request.request_code()) {
            return;
        }
        // In Go, and in Java before 4.9.0, a process's producers share its admin client's connections.
        let has_own_connection =
            request.language == Language::JAVA && request.version >= version::V4_9_0;
        // A gateway reports hotfire's version, has no account, and relays the requests of producers.
        let may_be_gateway =
            request.version == version::VERSION && request.ext_fields.get("AccessKey").is_none();
        if has_own_connection && !may_be_gateway {
            self.0.lock().insert(connection);
        }
    }

    /// Returns true if a tool has sent this request for a route. hotfire's client also sends
    /// listings, but it understands write names. Only that client requests standard JSON.
    pub(crate) fn has_sent(&self, connection: u64, header: &GetRouteInfoRequestHeader) -> bool {
        header.accept_standard_json_only.is_none() && self.0.lock().contains(&connection)
    }

    pub(crate) fn forget(&self, connection: u64) {
        self.0.lock().remove(&connection);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listing_from_a_separate_java_client_identifies_a_tool() {
        let (listing, route) = (LISTINGS[0], RequestCode::GET_ROUTEINFO_BY_TOPIC);
        for (client, code, language, version, is_signed, is_tool) in [
            ("dashboard", listing, Language::JAVA, version::V5_3_3, false, true),
            ("exporter", LISTINGS[1], Language::JAVA, version::V4_9_8, true, true),
            ("producer", route, Language::JAVA, version::V5_3_3, true, false),
            ("gateway", listing, Language::JAVA, version::VERSION, false, false),
            ("Java 4.8", listing, Language::JAVA, version::V4_9_0 - 1, true, false),
            ("Go", listing, Language::GO, version::V5_3_3, true, false),
        ] {
            let mut request = RemotingCommand::request_without_header(code);
            (request.language, request.version) = (language, version);
            if is_signed {
                request.ext_fields.insert("AccessKey", "tool");
            }
            let (tools, mut header) = (Tools::default(), GetRouteInfoRequestHeader::default());
            tools.observe(1, &request);
            assert_eq!(tools.has_sent(1, &header), is_tool, "{client}");
            assert!(!tools.has_sent(2, &header), "{client}");
            header.accept_standard_json_only = Some(true);
            assert!(!tools.has_sent(1, &header), "{client}");
            tools.forget(1);
            assert!(tools.0.lock().is_empty());
        }
    }
}
