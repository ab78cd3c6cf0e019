//! Robustness checks that feed arbitrary bytes to the frame, header and body decoders.
//!
//! The first byte of an input selects the decoder, so one corpus serves all decoders. The checks
//! verify that no decoder panics, that decoded values round-trip, that the fast path agrees with
//! the ordinary path, and that no frame exceeds the size limit.
//!
//! `ci/fuzz` uses these functions as fuzz targets. The tests in this crate run them on mutations of
//! the fuzzer's seeds.

use bytes::{Bytes, BytesMut};
use protocol::body::{
    CheckClientRequestBody, ClusterInfo, ConsumeStats, HeartbeatData, KvTable,
    LockBatchRequestBody, RegisterBrokerBody, ResetOffsetBody, SubscriptionGroupConfig,
    SubscriptionGroupWrapper, TopicRouteData, TopicStatsTable,
};
use protocol::fast::{peek, send_reply_view, send_view};
use protocol::frame::{FRAME_SIZE_MAX, Frame, next_frame};
use protocol::header::{PullMessageRequestHeader, SendMessageRequestHeader};
use protocol::{RemotingCommand, SerializeType};

/// Passes the rest of `input` to the decoder selected by its first byte.
pub(crate) fn feed(input: &[u8]) {
    let Some((choice, rest)) = input.split_first() else { return };
    match choice {
        0 => stream(rest),
        1 => header(SerializeType::Json, rest),
        2 => header(SerializeType::RocketMq, rest),
        3 => bodies(rest),
        4 => registration(rest),
        _ => {}
    }
}

fn stream(bytes: &[u8]) {
    let mut buffer = BytesMut::from(bytes);
    while let Ok(Some(frame)) = next_frame(&mut buffer) {
        assert!(frame.header.len() + frame.body.len() + 8 <= FRAME_SIZE_MAX);
        look(&frame);
    }
}

fn header(serialize_type: SerializeType, bytes: &[u8]) {
    let header = Bytes::copy_from_slice(bytes);
    look(&Frame { serialize_type, header, body: Bytes::new() });
}

/// Checks that all decoders agree on the frame, and that the decoded command round-trips.
pub(crate) fn look(frame: &Frame) {
    let decoded = frame.decode();
    if frame.serialize_type == SerializeType::Json && frame.header.starts_with(b"{") {
        // Adding whitespace forces the full parser instead of the scanner.
        let spaced = Frame { header: [b"{ ", &frame.header[1..]].concat().into(), ..frame.clone() };
        assert_eq!(decoded.as_ref().ok(), spaced.decode().as_ref().ok(), "scan and parser differ");
    }
    let mut scratch = Vec::new();
    let view = send_view(frame, &mut scratch);
    let reply = send_reply_view(frame);
    let Ok(command) = decoded else {
        assert!(view.is_none() && reply.is_none(), "the fast path accepted an invalid command");
        return;
    };
    if let Some(peeked) = peek(frame) {
        assert_eq!(
            (peeked.code, peeked.opaque, peeked.flag),
            (command.code, command.opaque, command.flag)
        );
    }
    if let Some((opaque, code, _, _)) = reply {
        assert_eq!((opaque, code.0), (command.opaque, command.code));
    }
    if let Some(view) = view {
        let header: SendMessageRequestHeader =
            command.header().expect("the ordinary path also accepts it");
        assert_eq!(view.group, header.producer_group.as_bytes());
        assert_eq!(view.topic, header.topic.as_bytes());
        assert_eq!(view.properties, header.properties.as_bytes());
        assert_eq!((view.queue_id, view.sys_flag), (header.queue_id, header.sys_flag));
    }
    let _ = command.header::<SendMessageRequestHeader>();
    let _ = command.header::<PullMessageRequestHeader>();
    assert_round_trips(&command);
}

fn assert_round_trips(command: &RemotingCommand) {
    let mut bytes = BytesMut::new();
    command.encode(&mut bytes);
    let again = next_frame(&mut bytes).expect("valid").expect("complete");
    let again = again.decode().expect("re-encoded data is valid");
    assert_eq!(again.ext_fields, command.ext_fields);
    assert_eq!((again.opaque, again.flag), (command.opaque, command.flag));
    assert_eq!((again.remark, again.body), (command.remark.clone(), command.body.clone()));
}

/// Checks that every body type that can be decoded from `bytes` round-trips.
pub(crate) fn bodies(bytes: &[u8]) {
    macro_rules! again {
        ($($kind:ty),*) => {$(
            if let Ok(body) = <$kind>::decode(bytes) {
                assert_eq!(<$kind>::decode(&body.encode()).expect("re-encoded data is valid"), body);
            }
        )*};
    }
    again!(
        HeartbeatData,
        TopicRouteData,
        ClusterInfo,
        LockBatchRequestBody,
        CheckClientRequestBody,
        RegisterBrokerBody,
        SubscriptionGroupConfig,
        ConsumeStats,
        ResetOffsetBody
    );
    drop(SubscriptionGroupWrapper::decode(bytes));
    drop(TopicStatsTable::decode(bytes));
    drop(KvTable::decode(bytes));
    registration(bytes);
}

fn registration(bytes: &[u8]) {
    if let Ok(body) = RegisterBrokerBody::decode_compressed(bytes) {
        let _ = RegisterBrokerBody::decode_compressed(&body.encode_compressed());
    }
}
