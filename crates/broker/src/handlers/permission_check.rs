//! CHECK_PERMISSIONS (330081), with which a tool checks all steps of a change before the first.

use protocol::RemotingCommand;
use protocol::permission_check::{DENIAL, first_denial};
use remoting::Connection;

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::authorize::Grant;
use crate::handlers::context::Context;

/// Checks the sender's own permissions for the requests in the body, and executes none of them.
pub(crate) fn serve(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let mut response = success(request);
    let Some(grant) = grant else { return Ok(response.into()) };
    let check = |planned: &RemotingCommand| {
        grant.check_planned(cx, connection, planned).map_err(|refusal| refusal.remark)
    };
    if let Some(denial) = first_denial(request.body.clone(), check).map_err(Refusal::system)? {
        response.ext_fields.insert(DENIAL, denial);
    }
    Ok(response.into())
}
