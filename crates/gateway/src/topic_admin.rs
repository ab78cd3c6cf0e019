//! Relays the requests of test fixtures to the only name server of a test cluster.

use std::sync::Arc;

use protocol::{RemotingCommand, ResponseCode};

use crate::scan::Head;
use crate::shared::Shared;

/// Returns the name server's response to `request`.
pub(crate) async fn relay(
    shared: Arc<Shared>,
    head: Head,
    request: RemotingCommand,
) -> RemotingCommand {
    match shared.directory.request(&shared.config.namesrv[0], request).await {
        Ok(relayed) => {
            let mut response = head.response(relayed.response_code()).with_body(relayed.body);
            response.remark = relayed.remark;
            response.ext_fields = relayed.ext_fields;
            response
        }
        Err(error) => {
            let remark = format!("the gateway failed to relay the request: {error}");
            head.response(ResponseCode::SYSTEM_ERROR).with_remark(remark)
        }
    }
}
