//! Looks up messages by key or by message ID.

use message::{MessageExt, message_id, record};
use protocol::header::{QueryMessageRequestHeader, QueryMessageResponseHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use crate::client::Client;
use crate::decompress::decompress;
use crate::error::ClientError;
use crate::route::MASTER_ID;
use crate::transport::invalid_response;

/// The field with which a broker requests another page, because it has not searched all packs.
const BEFORE: &str = "hotfireBefore";
/// The field that restricts a query of a staging topic to the records for one topic.
const DESTINATION: &str = "hotfireDestination";

/// The criteria for looking up messages by key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyQuery {
    /// The topic to search.
    pub topic: String,
    /// One of the space-separated keys in the `KEYS` property, or a unique message ID.
    pub key: String,
    /// Whether `key` is a unique message ID (the `UNIQ_KEY` property). If so, the broker chooses
    /// the result limit.
    pub is_unique: bool,
    /// The maximum number of messages per broker. A broker returns at most 64.
    pub count_max: u32,
    /// The earliest store time, inclusive, in milliseconds since the Unix epoch.
    pub begin_ms: u64,
    /// The latest store time, inclusive, in milliseconds since the Unix epoch.
    pub end_ms: u64,
}

/// One broker's result for a [`KeyQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyAnswer {
    /// The most recent matching messages, oldest first.
    pub messages: Vec<MessageExt>,
    /// The number of returned messages that were discarded because their key does not match.
    /// RocketMQ brokers return such messages on hash collisions.
    pub strangers: usize,
    /// The store time of the last message in the broker's index, in milliseconds since the Unix
    /// epoch, or 0 if nothing was found.
    pub index_timestamp: u64,
    /// The physical offset of the last message in the broker's index.
    pub index_physical: u64,
}

impl Client {
    /// Decompresses the bodies of a lookup's results, unless the configuration disables that.
    pub(crate) fn decompress_results(&self, messages: &mut [MessageExt]) {
        if self.0.decompress_bodies {
            decompress(messages);
        }
    }

    /// Looks up messages by key on all brokers in the topic's route. False matches, which RocketMQ
    /// brokers return on hash collisions, are removed.
    ///
    /// # Errors
    /// Returns an error if the topic has no route, or if any broker rejects the query or does not
    /// respond.
    pub async fn query_message(&self, query: &KeyQuery) -> Result<Vec<MessageExt>, ClientError> {
        let route = self.route_to_read(&query.topic).await?;
        let mut messages = Vec::new();
        for broker_name in route.broker_names() {
            messages.extend(self.query_message_at(broker_name, query).await?.messages);
        }
        Ok(messages)
    }

    /// Looks up messages by key on the named broker. Finding no match is not an error.
    ///
    /// # Errors
    /// Returns an error if the broker has no route, does not respond, or rejects the query.
    pub async fn query_message_at(
        &self,
        broker_name: &str,
        query: &KeyQuery,
    ) -> Result<KeyAnswer, ClientError> {
        let route = self.route_to_read(&query.topic).await?;
        let address = route.reader(broker_name, MASTER_ID);
        let address = address.ok_or_else(|| ClientError::BrokerUnknown {
            broker_name: broker_name.to_owned(),
            topic: query.topic.clone(),
        })?;
        let Some(response) = self.request_key_pages(address, query, false, None).await? else {
            return Ok(KeyAnswer::default());
        };
        let header: QueryMessageResponseHeader =
            response.header().map_err(|error| invalid_response(address, error))?;
        let messages = record::decode_all(response.body);
        let mut messages = messages.map_err(|error| invalid_response(address, error))?;
        let given = messages.len();
        messages.retain(|message| matches(query, message));
        self.decompress_results(&mut messages);
        Ok(KeyAnswer {
            strangers: given - messages.len(),
            messages,
            index_timestamp: u64::try_from(header.index_last_update_timestamp).unwrap_or(0),
            index_physical: u64::try_from(header.index_last_update_phyoffset).unwrap_or(0),
        })
    }

    /// Requests the matches of `query` page by page, and returns them as one response. Returns `None`
    /// if there is no match.
    pub(crate) async fn request_key_pages(
        &self,
        address: &str,
        query: &KeyQuery,
        is_by_destination: bool,
        destination: Option<&str>,
    ) -> Result<Option<RemotingCommand>, ClientError> {
        let (mut header, mut before) = (header(query), None::<u64>);
        let mut found: Option<RemotingCommand> = None;
        loop {
            let mut command = RemotingCommand::request(RequestCode::QUERY_MESSAGE, &header);
            if is_by_destination {
                command.ext_fields.insert(protocol::access::BY_DESTINATION, "true");
            }
            if let Some(destination) = destination {
                command.ext_fields.insert(DESTINATION, destination);
            }
            if let Some(before) = before {
                command.ext_fields.insert(BEFORE, before.to_string());
            }
            let page = match self.0.transport.request(address, command).await {
                Err(ClientError::Refused { code: ResponseCode::QUERY_NOT_FOUND, .. }) => break,
                responded => responded?,
            };
            let next = page.ext_fields.get(BEFORE).and_then(|next| next.parse().ok());
            before = next.filter(|next| before.is_none_or(|before| *next < before));
            let count = i32::try_from(record::views(&page.body).count()).unwrap_or(i32::MAX);
            header.max_num = header.max_num.saturating_sub(count);
            match &mut found {
                Some(newer) => newer.body = [&page.body[..], &newer.body[..]].concat().into(),
                None => found = Some(page),
            }
            if before.is_none() || header.max_num <= 0 && !query.is_unique {
                break;
            }
        }
        Ok(found.filter(|response| !response.body.is_empty()))
    }

    /// Looks up a message by its unique ID or its offset message ID. Returns `None` if no broker of
    /// the topic has the message.
    ///
    /// Both kinds of ID can be 32 hexadecimal digits, so `id` is tried as a unique ID first. An
    /// offset message ID is looked up on the brokers in the topic's route. It therefore stays valid
    /// when a broker moves, and an untrusted ID cannot make the client connect to an arbitrary host.
    ///
    /// # Errors
    /// See [`Client::query_message`].
    pub async fn view_message(
        &self,
        topic: &str,
        id: &str,
    ) -> Result<Option<MessageExt>, ClientError> {
        let query = KeyQuery {
            topic: topic.to_owned(),
            key: id.to_owned(),
            is_unique: true,
            count_max: 1,
            begin_ms: 0,
            end_ms: i64::MAX.unsigned_abs(),
        };
        let found = self.query_message(&query).await?;
        let unique = |message: &MessageExt| message.message.unique_key() == Some(id);
        if let Some(message) = found.into_iter().rev().find(unique) {
            return Ok(Some(message));
        }
        let Ok((host, offset)) = message_id::decode(id) else { return Ok(None) };
        let route = self.route_to_read(topic).await?;
        let readers = route.broker_names().filter_map(|name| route.reader(name, MASTER_ID));
        let original = route.addresses().filter(|address| address.parse() == Ok(host));
        let found = self.locate(original.chain(readers).collect(), host, offset).await?;
        Ok(found.map(|(_, message)| message).filter(|message| message.message.topic == topic))
    }
}

fn header(query: &KeyQuery) -> QueryMessageRequestHeader {
    let time = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    QueryMessageRequestHeader {
        topic: query.topic.clone(),
        key: query.key.clone(),
        max_num: i32::try_from(query.count_max).unwrap_or(i32::MAX),
        begin_timestamp: time(query.begin_ms),
        end_timestamp: time(query.end_ms),
        unique_key_query: Some(query.is_unique),
        ..QueryMessageRequestHeader::default()
    }
}

/// Returns true if the message has the query's topic and key.
fn matches(query: &KeyQuery, message: &MessageExt) -> bool {
    let message = &message.message;
    let unique = message.properties.get(message::property::UNIQ_KEY);
    let words = message.properties.get(message::property::KEYS).unwrap_or_default();
    message.topic == query.topic
        && (unique.is_some_and(|unique| unique == query.key)
            || words.split(' ').any(|word| word == query.key))
}
