//! A decoded send request, and the routing of its delayed messages.

use std::net::SocketAddr;

use message::record::body_crc;
use message::{PhysicalOffset, SysFlag, topic};
use protocol::ResponseCode;
use protocol::header::SendMessageRequestHeader;
use store::QueueHandle;

use crate::delay::{self, Due};
use crate::response::Refusal;
use crate::send::context::SendContext;
use crate::send::put::Put;

/// A send request whose header is decoded and whose destination queue is resolved.
pub(crate) struct SendRequest<'a> {
    pub(crate) header: &'a SendMessageRequestHeader,
    /// The header's system flag combined with the topic's flags.
    pub(crate) sys_flag: SysFlag,
    pub(crate) body: &'a [u8],
    pub(crate) born_host: SocketAddr,
    pub(crate) store_host: SocketAddr,
    pub(crate) queue: QueueHandle,
}

impl<'a> SendRequest<'a> {
    /// Builds the record for one message of this send. `properties` must be in their stored form.
    pub(crate) fn put(&'a self, flag: i32, body: &'a [u8], properties: &'a [u8]) -> Put<'a> {
        Put {
            queue: &self.queue,
            flag,
            sys_flag: self.sys_flag,
            born_timestamp: u64::try_from(self.header.born_timestamp).unwrap_or(0),
            born_host: self.born_host,
            store_host: self.store_host,
            reconsume_times: u32::try_from(self.header.reconsume_times).unwrap_or(0),
            prepared_transaction_offset: PhysicalOffset(0),
            body,
            body_crc: body_crc(body),
            properties,
        }
    }

    /// Returns the system queue for a message that is not yet due, and adds the scheduling
    /// properties to `properties`.
    pub(crate) fn park(
        &self,
        cx: &SendContext<'_>,
        is_delayed: bool,
        properties: &mut Vec<u8>,
    ) -> Result<Option<QueueHandle>, Refusal> {
        let topic = self.queue.topic();
        if topic::is_dead_letter(topic) && topic != self.header.topic {
            delay::clear(properties);
            return Ok(None);
        }
        let levels = &cx.config.store.delay_levels;
        let mut due = Due::Now;
        if is_delayed {
            due = delay::due(properties, levels, cx.clock.now_ms())?;
        }
        let failures = u32::try_from(self.header.reconsume_times).unwrap_or(0);
        if due == Due::Now && failures > 0 && topic::is_retry(topic) {
            // The client is sending a failed message to the retry topic without a delay. Apply a
            // backoff, because otherwise all attempts would be used up within a second.
            due = Due::Level(delay::retry_level(failures - 1, levels));
        }
        let place = delay::park(due, (topic, self.queue.queue_id()), properties);
        let Some((topic, queue_id)) = place else { return Ok(None) };
        if properties.len() > delay::PARKED_LEN_MAX {
            let (len, max) = (properties.len(), delay::PARKED_LEN_MAX);
            let remark = format!("a delayed message has {len} bytes of properties; at most {max}");
            return Err(Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark));
        }
        Ok(Some(cx.store.queue(topic, queue_id)))
    }
}
