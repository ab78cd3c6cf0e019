//! The registration that a broker sends to name servers.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::body::error::BodyError;
use crate::body::json::json_body;
use crate::body::register_broker_zlib;
use crate::body::topic_config::TopicConfigSerializeWrapper;

/// The request body of `REGISTER_BROKER`.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RegisterBrokerBody {
    /// Always empty, because filter servers were removed from RocketMQ.
    pub filter_server_list: Vec<String>,
    /// Either all of the broker's topics or only the changed topics.
    pub topic_config_serialize_wrapper: TopicConfigSerializeWrapper,
}

json_body!(RegisterBrokerBody);

impl RegisterBrokerBody {
    /// Encodes the compressed format (`compressed=true` in the header) as RocketMQ 4.9 writes it.
    /// This format omits each topic's `order`, `topicSysFlag` and attributes.
    pub fn encode_compressed(&self) -> Bytes {
        let topics = &self.topic_config_serialize_wrapper;
        register_broker_zlib::encode(topics, &self.filter_server_list)
    }

    /// Decodes the compressed format of RocketMQ 4.9 or 5.x.
    ///
    /// # Errors
    /// Returns an error if the input is truncated or malformed, or if it decompresses to more than
    /// three times the maximum frame size.
    pub fn decode_compressed(from: &[u8]) -> Result<Self, BodyError> {
        let (topic_config_serialize_wrapper, filter_server_list) =
            register_broker_zlib::decode(from)?;
        Ok(Self { filter_server_list, topic_config_serialize_wrapper })
    }

    /// Returns the `bodyCrc32` header value for an encoded body: its CRC-32 with the top bit
    /// cleared.
    pub fn crc32(body: &[u8]) -> i32 {
        i32::try_from(crc32fast::hash(body) & 0x7FFF_FFFF).expect("31 bits fit")
    }
}
