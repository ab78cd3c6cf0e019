//! Encodes a producer's send requests from a template.

use bytes::{BufMut, BytesMut};

use crate::codec::json::put_escaped;
use crate::fast::fields::{BORN_TIMESTAMP, PROPERTIES, QUEUE_ID, TOPIC, slot};
use crate::fast::pattern::{OPAQUE, Pattern};
use crate::fast::request::{SendRequest, encode_send_request};
use crate::frame::next_frame;
use crate::number::put_integer;
use crate::prefix::{self, PREFIX_SIZE};
use crate::serialize_type::SerializeType;

/// A template for send requests with JSON headers that differ only in their `opaque`, topic,
/// queue, timestamp, properties and body. Using it costs a fifth of [`encode_send_request`].
pub struct SendForm {
    pattern: Pattern,
    /// The most recently written properties, in raw and in JSON-escaped form.
    properties: String,
    escaped: BytesMut,
}

impl SendForm {
    /// Creates a template from `request`. Returns `None` if the request does not use JSON headers.
    pub fn new(request: &SendRequest<'_>) -> Option<Self> {
        let mut pattern = Pattern::default();
        let mut bytes = BytesMut::new();
        encode_send_request(&SendRequest { body: &[], ..*request }, &mut bytes);
        let frame = next_frame(&mut bytes).ok().flatten();
        let frame = frame.filter(|frame| frame.serialize_type == SerializeType::Json)?;
        let changes = [TOPIC, QUEUE_ID, BORN_TIMESTAMP, PROPERTIES];
        pattern.set(&frame.header, |name| slot(name).filter(|slot| changes.contains(slot)));
        (!pattern.header().is_empty()).then(|| Self {
            pattern,
            properties: String::new(),
            escaped: BytesMut::new(),
        })
    }

    /// Appends the frame of a request that matches the template.
    pub fn encode(&mut self, request: &SendRequest<'_>, to: &mut BytesMut) {
        if self.properties != request.properties {
            request.properties.clone_into(&mut self.properties);
            self.escaped.clear();
            put_escaped(request.properties.as_bytes(), &mut self.escaped);
        }
        let start = to.len();
        to.put_bytes(0, PREFIX_SIZE);
        self.pattern.write(to, |number, to| match number {
            OPAQUE => put_integer(i64::from(request.opaque), to),
            TOPIC => put_escaped(request.topic.as_bytes(), to),
            QUEUE_ID => put_integer(i64::from(request.queue_id), to),
            BORN_TIMESTAMP => {
                put_integer(i64::try_from(request.born_timestamp).unwrap_or(i64::MAX), to);
            }
            _ => to.put_slice(&self.escaped),
        });
        let header_len = to.len() - start - PREFIX_SIZE;
        prefix::put(&mut to[start..], SerializeType::Json, header_len, request.body.len());
        to.put_slice(request.body);
    }
}
