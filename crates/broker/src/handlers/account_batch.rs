//! CHANGE_ACCOUNTS (330082), which executes many account requests with one write of each ACL file.
//!
//! Each contained request is authorized and audited as if it had been sent alone. A leader validates
//! all of them before it commits the first. An empty batch shows that the broker and its leader support the request.

use protocol::{RemotingCommand, permission_check};
use remoting::Connection;

use crate::base::{HandlerResult, Refusal};
use crate::handlers::authorize::Grant;
use crate::handlers::context::Context;
use crate::handlers::overrides::execute_edits;
use crate::services::security::accounts::{Edit, is_user_request};
use crate::services::security::lengths;

pub(crate) async fn serve(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let contained = permission_check::decode(request.body.clone()).map_err(Refusal::system)?;
    let result = match authorize(cx, connection, &contained, grant) {
        Ok(edits) => Box::pin(execute_edits(cx, connection, request, grant, edits)).await,
        Err(refusal) => Err(refusal),
    };
    let outcome = match &result {
        Ok(reply) => reply.command.response_code(),
        Err(refusal) => refusal.code,
    };
    let sender = (grant.and_then(Grant::account), connection.client_addr());
    if !contained.is_empty() {
        let now = cx.clock.monotonic();
        cx.shared.audit.record_changes(now, sender, request.request_code(), &contained, outcome);
    }
    result
}

/// Returns the edits of the requests, if the sender may make all of them.
fn authorize(
    cx: &Context,
    connection: &Connection,
    requests: &[RemotingCommand],
    grant: Option<&Grant<'_>>,
) -> Result<Vec<Edit>, Refusal> {
    let mut edits = Vec::new();
    for request in requests {
        let code = request.request_code();
        if !is_user_request(code) {
            return Err(Refusal::system(format!("{code} does not change a user or its rules")));
        }
        let edit = Edit::parse(request)?;
        lengths::check(&edit)?;
        if let Some(grant) = grant {
            grant.check_planned(cx, connection, request)?;
        }
        edits.push(edit);
    }
    Ok(edits)
}
