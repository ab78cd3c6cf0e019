//! Finds the broker that stores the message with an offset message ID.
//!
//! The ID contains a physical offset and the address that the broker had when it stored the
//! message. After a failover or an address change, that address may be unused or belong to another
//! broker. The record contains the same address, so the record confirms a match.

use std::net::SocketAddr;

use message::{MessageExt, PhysicalOffset, record, topic};
use protocol::header::ViewMessageRequestHeader;
use protocol::route::MASTER_ID;
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use crate::client::Client;
use crate::error::ClientError;
use crate::transport::invalid_response;

impl Client {
    /// Returns the name of the broker that stores a message from a lookup, or `None` if no broker of
    /// its topic has the message any longer.
    ///
    /// # Errors
    /// Returns an error if the topic has no route, or if the message was not found and a request
    /// failed.
    pub async fn broker_of(&self, stored: &MessageExt) -> Result<Option<String>, ClientError> {
        let route = self.route_to_read(&stored.message.topic).await?;
        let names: Vec<&str> = route.broker_names().collect();
        if let [name] = names[..] {
            return Ok(Some(name.to_owned()));
        }
        let readers = names.iter().filter_map(|name| route.reader(name, MASTER_ID)).collect();
        let found = self.locate(readers, stored.store_host, stored.physical_offset).await?;
        let Some((address, _)) = found else { return Ok(None) };
        let name = names.into_iter().find(|name| route.reader(name, MASTER_ID) == Some(address));
        Ok(name.map(str::to_owned))
    }

    /// Returns the first of `brokers` that has the message which `host` stored at `offset`,
    /// together with that message.
    ///
    /// # Errors
    /// Returns the first error if no broker returned the message and a request failed.
    pub(crate) async fn locate<'a>(
        &self,
        brokers: Vec<&'a str>,
        host: SocketAddr,
        offset: PhysicalOffset,
    ) -> Result<Option<(&'a str, MessageExt)>, ClientError> {
        let mut failure = None;
        for (position, address) in brokers.iter().copied().enumerate() {
            if brokers[..position].contains(&address) {
                continue;
            }
            match self.message_at(address, offset).await {
                Ok(Some(message)) if message.store_host == host => {
                    return Ok(Some((address, message)));
                }
                Ok(_) => {}
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Returns the current address of the master that has the message which `host` stored at
    /// `offset`. Returns `host` if no master returns the message.
    pub(crate) async fn master_with_message(
        &self,
        host: SocketAddr,
        offset: PhysicalOffset,
    ) -> String {
        // Every broker has this topic, so its route lists all brokers.
        let Ok(route) = self.route_to_read(topic::SELF_TEST).await else { return host.to_string() };
        let mut masters: Vec<&str> =
            route.broker_names().filter_map(|name| route.master(name)).collect();
        masters.sort_by_key(|address| address.parse() != Ok(host));
        match self.locate(masters, host, offset).await {
            Ok(Some((address, _))) => address.to_owned(),
            Ok(None) | Err(_) => host.to_string(),
        }
    }

    async fn message_at(
        &self,
        address: &str,
        offset: PhysicalOffset,
    ) -> Result<Option<MessageExt>, ClientError> {
        let offset = i64::try_from(offset.0).unwrap_or(i64::MAX);
        let header = ViewMessageRequestHeader { offset, ..ViewMessageRequestHeader::default() };
        let command = RemotingCommand::request(RequestCode::VIEW_MESSAGE_BY_ID, &header);
        let response = match self.0.transport.request(address, command).await {
            // RocketMQ has no dedicated response code for an invalid offset, so match on the
            // remark.
            Err(ClientError::Refused { code: ResponseCode::SYSTEM_ERROR, remark, .. })
                if remark.starts_with("can not find message by the offset") =>
            {
                return Ok(None);
            }
            response => response?,
        };
        let mut messages =
            record::decode_all(response.body).map_err(|error| invalid_response(address, error))?;
        self.decompress_results(&mut messages);
        Ok(messages.pop())
    }
}
