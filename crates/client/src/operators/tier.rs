//! Queries a broker's backup and tiered storage, and manages the histories in its bucket.

use std::time::Duration;

use protocol::body::{DeleteTierHistoryRequestBody, TierReport, TierStatusRequestBody};
use protocol::{RemotingCommand, RequestCode};

use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::transport::check_success;

/// The timeout of a verification, for which the broker lists all of its objects.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout of a query for the end of the backup, which must not delay a failover for long.
const BACKUP_END_TIMEOUT: Duration = Duration::from_secs(6);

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
        decode_report(address, &response)
    }

    /// Makes the replica at `address` read the end of the backup from its bucket. The replica needs no
    /// leader. The report has `url`, `store_id`, `log_end` and, if a backup exists, `backed_up_to`.
    ///
    /// # Errors
    /// Returns an error if the replica does not respond or cannot list its bucket.
    pub async fn backup_end(&self, address: &str) -> Result<TierReport, ClientError> {
        let request = RemotingCommand::request_without_header(RequestCode::GET_BACKUP_END);
        self.request_tier(address, request, BACKUP_END_TIMEOUT).await
    }

    /// Makes the master at `address` continue under a new store id, which resolves a conflict with
    /// another history in its bucket. No object is deleted.
    ///
    /// # Errors
    /// Returns an error if the master has no such conflict, or cannot use its bucket.
    pub async fn start_tier_history(&self, address: &str) -> Result<TierReport, ClientError> {
        let request = RemotingCommand::request_without_header(RequestCode::START_TIER_HISTORY);
        self.request_tier(address, request, VERIFY_TIMEOUT).await
    }

    /// Makes the master at `address` delete another history from its bucket, except for the packs that
    /// the master still reads.
    ///
    /// # Errors
    /// Returns an error if a third history depends on that history, or if it was written within
    /// 24 hours and `force` is false.
    pub async fn delete_tier_history(
        &self,
        address: &str,
        store_id: &str,
        force: bool,
    ) -> Result<TierReport, ClientError> {
        let mut body = DeleteTierHistoryRequestBody::default();
        body.store_id = store_id.to_owned();
        body.force = force;
        let request = RemotingCommand::request_without_header(RequestCode::DELETE_TIER_HISTORY);
        self.request_tier(address, request.with_body(body.encode()), VERIFY_TIMEOUT).await
    }

    async fn request_tier(
        &self,
        address: &str,
        request: RemotingCommand,
        timeout: Duration,
    ) -> Result<TierReport, ClientError> {
        let response = self.0.0.transport.request_unchecked(address, request, timeout).await?;
        decode_report(address, &check_success(address, response)?)
    }
}

fn decode_report(address: &str, response: &RemotingCommand) -> Result<TierReport, ClientError> {
    TierReport::decode(&response.body)
        .map_err(|error| ClientError::Answer { address: address.into(), reason: error.to_string() })
}
