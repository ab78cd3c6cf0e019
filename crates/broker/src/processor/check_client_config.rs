//! CHECK_CLIENT_CONFIG (46): asked before a consumer starts with an expression other than tags.

use protocol::RemotingCommand;
use protocol::body::CheckClientRequestBody;

use super::answer::{Answer, success};
use crate::state::State;
use crate::subscription::{Filter, is_tag_type, unsupported};

/// Serves CHECK_CLIENT_CONFIG (46), with which a consumer validates a non-tag filter expression
/// before it starts.
pub(crate) fn serve(state: &State, request: &RemotingCommand) -> Answer {
    let data = CheckClientRequestBody::decode(&request.body)?.subscription_data;
    if !is_tag_type(Some(&data.expression_type)) {
        if !state.config.property_filter {
            return Err(unsupported(&data.expression_type));
        }
        Filter::parse(Some(&data.expression_type), &data.sub_string)?;
    }
    Ok(success(request).into())
}
