//! The fields of a client's request to a name server that the gateway uses.

use protocol::{Language, RemotingCommand, version};

/// A request for a route, the cluster list or a topic list.
#[derive(Debug)]
pub(crate) struct Lookup {
    pub(crate) topic: Option<String>,
    pub(crate) cluster: Option<String>,
    /// Whether the client may be one of RocketMQ's tools, which all use a recent Java client. That
    /// client retries a send on the same name. Node.js retries only on another name, and the keys of
    /// hotfire's client would move. Only hotfire's client requests standard JSON.
    pub(crate) may_be_tool: bool,
}

impl Lookup {
    pub(crate) fn of(mut request: RemotingCommand) -> Self {
        let may_be_tool = request.language == Language::JAVA
            && request.version >= version::V4_9_0
            && request.ext_fields.get("acceptStandardJsonOnly").is_none();
        let topic = request.ext_fields.remove("topic");
        let cluster = request.ext_fields.remove("cluster");
        Self { topic, cluster, may_be_tool }
    }
}

#[cfg(test)]
mod tests {
    use protocol::RequestCode;

    use super::*;

    #[test]
    fn clients_that_depend_on_write_names_are_not_tools() {
        for (client, language, version, requests_standard_json, may_be_tool) in [
            ("mqadmin", Language::JAVA, version::V5_3_3, false, true),
            ("hotfire", Language::JAVA, version::VERSION, true, false),
            ("ali-ons", Language::JAVA, version::V3_4_9, false, false),
            ("Go", Language::GO, version::V5_3_3, false, false),
        ] {
            let mut request =
                RemotingCommand::request_without_header(RequestCode::GET_ROUTEINFO_BY_TOPIC);
            (request.language, request.version) = (language, version);
            if requests_standard_json {
                request.ext_fields.insert("acceptStandardJsonOnly", "true");
            }
            assert_eq!(Lookup::of(request).may_be_tool, may_be_tool, "{client}");
        }
    }
}
