//! Queries the state of a broker's backup and tiered storage.

use std::time::Duration;

use protocol::body::{TierReport, TierStatusRequestBody};
use protocol::{RemotingCommand, RequestCode};

use crate::admin::Admin;
use crate::error::ClientError;
use crate::transport::check_success;

/// The timeout of a verification, for which the broker lists all of its objects.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(600);

impl Admin {
    /// Returns the state of the tier of the master at `address`. With `verify`, the broker also
    /// lists its bucket and reports the missing objects.
    ///
    /// # Errors
    /// Returns an error if the broker does not respond, is not a master, or cannot list its bucket.
    pub async fn tier_status(
        &self,
        address: &str,
        verify: bool,
    ) -> Result<TierReport, ClientError> {
        let mut body = TierStatusRequestBody::default();
        body.verify = verify;
        let request = RemotingCommand::request_without_header(RequestCode::GET_TIER_STATUS);
        let (request, transport) = (request.with_body(body.encode()), &self.0.0.transport);
        let response = match verify {
            true => {
                let response = transport.request_unchecked(address, request, VERIFY_TIMEOUT).await;
                check_success(address, response?)?
            }
            false => transport.request(address, request).await?,
        };
        TierReport::decode(&response.body).map_err(|error| ClientError::Answer {
            address: address.into(),
            reason: error.to_string(),
        })
    }
}
