//! Converts a stored message to the form that a gRPC client receives.

use std::net::SocketAddr;

use bytes::Bytes;
use message::record::View;
use message::{message_id, property};
use protocol::Language;

use super::digest::digest;
use super::reserved::{BORN_HOST, TRACE_CONTEXT, is_reserved};
use crate::proto::{DeadLetter, Encoding, Message, MessageType, Resource, SystemProperties, Time};

/// The maximum length of a decompressed body, in bytes.
const BODY_LEN_MAX: usize = 64 << 20;

/// The client of one response.
pub(crate) struct Recipient {
    language: Language,
    store_host: LastAddress,
    born_host: LastAddress,
}

impl Recipient {
    pub(crate) fn new(language: Language) -> Self {
        Self { language, store_host: LastAddress(None), born_host: LastAddress(None) }
    }
}

/// The last formatted address, which consecutive messages usually share.
struct LastAddress(Option<(SocketAddr, String)>);

impl LastAddress {
    fn format(&mut self, address: SocketAddr) -> String {
        self.0.take_if(|(last, _)| *last != address);
        self.0.get_or_insert_with(|| (address, address.to_string())).1.clone()
    }
}

/// Converts the record `view`, which was parsed from `record`, to a message of `topic`.
pub(crate) fn convert(
    view: &View<'_>,
    record: &Bytes,
    topic: &str,
    recipient: &mut Recipient,
) -> Message {
    let (body, encoding) = body(view, record);
    let offset_message_id = message_id::encode(view.store_host, view.physical_offset);
    let mut system = SystemProperties {
        digest: Some(digest(&body, recipient.language)),
        encoding: encoding.into(),
        born_timestamp: Some(Time::from_ms(view.born_timestamp)),
        store_timestamp: Some(Time::from_ms(view.store_timestamp)),
        store_host: recipient.store_host.format(view.store_host),
        flag: view.flag,
        queue_id: view.queue_id as i32,
        queue_offset: Some(view.queue_offset.0 as i64),
        delivery_attempt: Some(view.reconsume_times.min(i32::MAX as u32 - 1) as i32 + 1),
        ..SystemProperties::default()
    };
    let mut message = Message { topic: Resource::named(topic), body, ..Message::default() };
    let (mut is_transactional, mut is_delayed) = (false, false);
    for (name, value) in property::iter(view.properties) {
        let (name, value) = (String::from_utf8_lossy(name), String::from_utf8_lossy(value));
        match &*name {
            property::UNIQ_KEY => system.message_id = value.into(),
            property::TAGS => system.tag = Some(value.into()),
            property::KEYS => {
                system.keys =
                    value.split(' ').filter(|it| !it.is_empty()).map(Into::into).collect();
            }
            property::SHARDING_KEY => system.message_group = Some(value.into()),
            property::PRIORITY => {
                system.priority = property::parse_priority(value.as_bytes()).map(|it| it as i32);
            }
            property::TRAN_MSG => is_transactional = value.eq_ignore_ascii_case("true"),
            property::DELAY => is_delayed |= value != "0",
            property::TIMER_DELIVER_MS | property::TIMER_OUT_MS => {
                system.delivery_timestamp = value.parse().ok().map(Time::from_ms);
                is_delayed = true;
            }
            property::DLQ_ORIGIN_TOPIC => {
                system.dead_letter.get_or_insert_with(DeadLetter::default).topic = value.into();
            }
            property::DLQ_ORIGIN_MESSAGE_ID => {
                system.dead_letter.get_or_insert_with(DeadLetter::default).message_id =
                    value.into();
            }
            BORN_HOST => system.born_host = value.into(),
            TRACE_CONTEXT => system.trace_context = Some(value.into()),
            property::CRC32 => {}
            other if is_reserved(other) => {}
            _ => drop(message.user_properties.insert(name.into(), value.into())),
        }
    }
    system.set_message_type(match () {
        () if is_transactional => MessageType::Transaction,
        () if is_delayed => MessageType::Delay,
        () if system.message_group.is_some() => MessageType::Fifo,
        () if system.priority.is_some() => MessageType::Priority,
        () => MessageType::Normal,
    });
    if system.message_id.is_empty() {
        system.message_id.clone_from(&offset_message_id);
    }
    if system.born_host.is_empty() {
        system.born_host = recipient.born_host.format(view.born_host);
    }
    Message { system: Some(SystemProperties { offset_message_id, ..system }), ..message }
}

/// Returns the uncompressed body, because no SDK supports all of remoting's algorithms. A body that
/// cannot be decompressed is labelled as compressed, so the SDK does not mistake it for the original.
fn body(view: &View<'_>, record: &Bytes) -> (Bytes, Encoding) {
    let stored = record.slice_ref(view.body);
    if !view.sys_flag.is_compressed() {
        return (stored, Encoding::Identity);
    }
    let cause = match protocol::decompress::body_prefix(&view.to_ext(record), BODY_LEN_MAX) {
        Ok(body) if body.is_complete => return (body.bytes, Encoding::Identity),
        Ok(_) => format!("it exceeds {BODY_LEN_MAX} bytes"),
        Err(error) => error.to_string(),
    };
    let (topic, offset) = (view.topic, view.physical_offset.0);
    tracing::warn!(topic, offset, "failed to decompress a body for a gRPC client: {cause}");
    (stored, Encoding::Gzip)
}
