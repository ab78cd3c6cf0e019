//! Ends the period in which a broker moves consumers back after a lost tail.

use protocol::replication::LOWERED_OFFSETS_FIELD;
use protocol::{RemotingCommand, RequestCode};

use crate::error::ClientError;
use crate::operators::admin::Admin;

impl Admin {
    /// Makes the master at `address` accept every consumer offset again. The master first lowers the
    /// committed offsets that may be from its lost tail. Returns their number, or `None` if the master
    /// had no lost tail.
    ///
    /// # Errors
    /// Returns an error if the master rejects the request or does not respond.
    pub async fn end_lost_tail(&self, address: &str) -> Result<Option<u64>, ClientError> {
        let request = RemotingCommand::request_without_header(RequestCode::END_LOST_TAIL);
        let response = self.0.0.transport.request(address, request).await?;
        let lowered = response.ext_fields.get(LOWERED_OFFSETS_FIELD).map(str::parse::<u64>);
        lowered.transpose().map_err(|error| ClientError::Answer {
            address: address.into(),
            reason: error.to_string(),
        })
    }
}
