//! Redelivers a stored message to one consumer group.

use message::MessageExt;
use protocol::header::ConsumerSendMsgBackRequestHeader as SendBack;
use protocol::{RemotingCommand, RequestCode};

use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// Redelivers a message of a user topic on `broker_name` to `group` only, through the group's retry
    /// topic. Returns false if the broker has already done so within the last minute.
    ///
    /// # Errors
    /// Returns an error if the broker has no master, rejects the request or does not respond. In the
    /// last case, the message may still be redelivered.
    pub async fn redeliver(
        &self,
        broker_name: &str,
        stored: &MessageExt,
        group: &str,
    ) -> Result<bool, ClientError> {
        let masters = self.admin().masters().await?;
        let master = masters.iter().find(|master| master.name == broker_name);
        let master = master.ok_or_else(|| ClientError::no_master(broker_name))?;
        let header = SendBack {
            offset: stored.physical_offset.0 as i64,
            group: group.to_owned(),
            origin_msg_id: Some(stored.message_id()),
            origin_topic: Some(stored.message.topic.clone()),
            // RocketMQ ignores the extension fields, and stores an ordinary retry.
            delay_level: 1,
            max_reconsume_times: Some(i32::MAX),
            ..SendBack::default()
        };
        let mut request = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &header);
        request.ext_fields.insert(SendBack::RETRY_DEAD_LETTER, "true");
        request.ext_fields.insert(SendBack::ANY_MESSAGE, "true");
        let response = self.0.transport.request(&master.address, request).await?;
        Ok(response.ext_fields.get(SendBack::REPEATED) != Some("true"))
    }
}
