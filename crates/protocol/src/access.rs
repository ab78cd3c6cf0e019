//! The request fields with which a client narrows its own access. RocketMQ and hotfire 0.3 ignore
//! them.

use crate::command::RemotingCommand;
use crate::request_code::RequestCode;

/// Marks a request that a server, such as the console, sends on behalf of a visitor. White lists do
/// not apply, because the sender's address is not the visitor's address.
pub const DELEGATED: &str = "hotfireDelegated";

/// Limits a query of a [staging topic](message::topic::STAGING) to the records whose destination
/// the sender may read. Such a query needs no permission on the staging topic.
pub const BY_DESTINATION: &str = "hotfireByDestination";

/// Returns true if `request` has the field [`DELEGATED`].
pub fn is_delegated(request: &RemotingCommand) -> bool {
    request.ext_fields.get(DELEGATED).is_some()
}

/// Returns true if `request` is a query of a staging topic with the field [`BY_DESTINATION`].
pub fn is_query_by_destination(request: &RemotingCommand) -> bool {
    let fields = &request.ext_fields;
    request.request_code() == RequestCode::QUERY_MESSAGE
        && fields.get(BY_DESTINATION).is_some()
        && fields.get("topic").is_some_and(|name| message::topic::STAGING.contains(&name))
}
