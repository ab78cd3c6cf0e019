//! Replaces the store host in the pull responses of C++ clients before 1.2.5.
//!
//! These clients address a send-back to the record's store host instead of the route's address. If
//! that host is unreachable, they commit the message's offset without a retry.

use std::net::SocketAddrV4;

use bytes::Bytes;
use message::record::{Checksum, Fields, views};
use protocol::frame::split_frame;
use protocol::{Frame, Language, RemotingCommand};

/// The protocol version (4.6.0) of C++ client 1.2.5, the first that uses the route's address.
const ROUTED_SEND_BACK_VERSION: i32 = 333;

/// Returns true if the sender of `request` addresses its send-backs to the store host.
pub(super) fn is_used_by(request: &RemotingCommand) -> bool {
    request.language == Language::CPP && request.version < ROUTED_SEND_BACK_VERSION
}

/// Returns a pull response whose records have the store host `host`, or `None` if a record is
/// malformed. The response never grows.
pub(super) fn replace(response: &[u8], host: SocketAddrV4) -> Option<Frame> {
    let mut frame = split_frame(&mut Bytes::copy_from_slice(response))?;
    let mut body = Vec::<u8>::with_capacity(frame.body.len());
    for parsed in views(&frame.body) {
        let (view, record) = parsed.ok()?;
        let fields = Fields {
            queue_id: view.queue_id,
            flag: view.flag,
            queue_offset: view.queue_offset,
            physical_offset: view.physical_offset,
            sys_flag: view.sys_flag,
            born_timestamp: view.born_timestamp,
            born_host: view.born_host,
            store_timestamp: view.store_timestamp,
            store_host: host.into(),
            reconsume_times: view.reconsume_times,
            prepared_transaction_offset: view.prepared_transaction_offset,
            body_crc: view.body_crc,
            body: view.body,
            topic: view.topic,
            properties: &[view.properties],
        };
        let append = |parts: &[&[u8]]| parts.iter().for_each(|part| body.extend_from_slice(part));
        // The record checksum covers the store host. Only a verified record gets a new checksum.
        match view.checksum(record) {
            Checksum::Valid => fields.with_checksummed_parts(append),
            _ => fields.with_parts(append),
        }
    }
    frame.body = body.into();
    Some(frame)
}
