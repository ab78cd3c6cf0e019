//! Identifies the software of each server, so that RocketMQ receives no private request.
//!
//! RocketMQ's response to an unknown request depends on its release. Its name server 4 never responds,
//! and its broker 5.5.1 reports a denial if authorization is on.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::body::KvTable;
use protocol::settings::is_rocketmq_namesrv;
use protocol::{RemotingCommand, RequestCode, ResponseCode, VERSION};
use remoting::RemotingError;
use runtime::sync::Mutex;

/// The remark with which RocketMQ 5.5.1 denies a request that it does not know.
const UNKNOWN_REQUEST: &str = "authorization context is empty";

/// The kind of a server, which determines the request that identifies its software.
#[derive(Clone, Copy)]
pub(crate) enum ServerKind {
    Broker,
    NameServer,
}

/// The id of the identified connection, and whether its server is RocketMQ, by address. A migration
/// can replace the software at an address, so the result ends with the connection.
#[derive(Default)]
pub(crate) struct Software(Mutex<BTreeMap<String, (u64, bool)>>);

impl Software {
    /// Returns true if the server at `address` runs RocketMQ. Queries it once per connection.
    pub(crate) async fn is_rocketmq(
        &self,
        remoting: &remoting::Client,
        (kind, address): (ServerKind, &str),
        timeout: Duration,
    ) -> Result<bool, RemotingError> {
        let connection = remoting.connection(address).await?.id();
        let known = self.0.lock().get(address).copied();
        if let Some((_, is_rocketmq)) = known.filter(|(id, _)| *id == connection) {
            return Ok(is_rocketmq);
        }
        let code = match kind {
            ServerKind::Broker => RequestCode::GET_BROKER_RUNTIME_INFO,
            ServerKind::NameServer => RequestCode::GET_NAMESRV_CONFIG,
        };
        let request = RemotingCommand::request_without_header(code).with_parts_flag();
        let response = remoting.request(address, request, timeout).await?;
        let is_rocketmq = is_from_rocketmq(kind, &response);
        if is_rocketmq || response.response_code() == ResponseCode::SUCCESS {
            self.0.lock().insert(address.to_owned(), (connection, is_rocketmq));
        }
        Ok(is_rocketmq)
    }
}

/// Returns true if RocketMQ has sent this response to the identifying request. After an error, such
/// as a denial, only the version in the header is known, which hotfire shares with RocketMQ 4.9.8.
fn is_from_rocketmq(kind: ServerKind, response: &RemotingCommand) -> bool {
    if response.response_code() != ResponseCode::SUCCESS {
        return response.version != VERSION;
    }
    match kind {
        ServerKind::NameServer => is_rocketmq_namesrv(&response.body),
        ServerKind::Broker => KvTable::decode(&response.body).is_ok_and(|statistics| {
            statistics.table.get("brokerVersionDesc").is_some_and(|name| !is_hotfire(name))
        }),
    }
}

/// Returns true if a broker's statistic `brokerVersionDesc` names hotfire.
pub(crate) fn is_hotfire(version: &str) -> bool {
    version.starts_with("hotfire")
}

/// Returns the response that replaces RocketMQ's response to a private request.
pub(crate) fn unsupported(request: &RemotingCommand) -> RemotingCommand {
    RemotingCommand::response_to(request, ResponseCode::REQUEST_CODE_NOT_SUPPORTED)
        .with_remark(format!("request type {} not supported by RocketMQ", request.code))
}

/// Converts RocketMQ's denial of a request that it has removed, or does not have yet.
pub(crate) fn normalize(mut response: RemotingCommand) -> RemotingCommand {
    if response.response_code() == ResponseCode::NO_PERMISSION
        && response.remark.as_ref().is_some_and(|remark| remark.starts_with(UNKNOWN_REQUEST))
    {
        response.code = ResponseCode::REQUEST_CODE_NOT_SUPPORTED.0;
        response.remark = Some("request type not supported by this RocketMQ release".to_owned());
    }
    response
}
