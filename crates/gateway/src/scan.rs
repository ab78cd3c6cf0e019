//! Reads the code, flag and `opaque` of a frame.
//!
//! Unlike [`peek`], the scan skips the extension fields, which are most of a send's header. It does
//! not validate the header, because the broker does.

use bytes::Bytes;
use protocol::fast::peek;
use protocol::frame::split_frame;
use protocol::{Frame, RemotingCommand, RequestCode, ResponseCode, SerializeType, limits};

use crate::frames::PREFIX_LEN;

/// The fields that identify a frame.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Head {
    pub(crate) code: RequestCode,
    pub(crate) opaque: i32,
    flag: i32,
    serialize_type: SerializeType,
}

impl Head {
    /// Scans a frame. Returns `None` if its header is malformed or incomplete.
    pub(crate) fn scan(frame: &[u8]) -> Option<Self> {
        let (&[.., kind, high, middle, low], rest) = frame.split_first_chunk::<PREFIX_LEN>()?;
        let header = rest.get(..u32::from_be_bytes([0, high, middle, low]) as usize)?;
        let (serialize_type, [code, opaque, flag]) = match kind {
            0 => (SerializeType::Json, scan_json(header).or_else(|| parse_json(header))?),
            _ => (SerializeType::RocketMq, scan_binary(header)?),
        };
        Some(Self { code: RequestCode(code), opaque, flag, serialize_type })
    }

    pub(crate) fn is_response(self) -> bool {
        self.flag & RemotingCommand::RESPONSE_FLAG != 0
    }

    pub(crate) fn is_oneway(self) -> bool {
        self.flag & RemotingCommand::ONEWAY_FLAG != 0
    }

    /// Returns true if further frames of this response follow.
    pub(crate) fn is_continued(self) -> bool {
        self.flag & RemotingCommand::PARTS_FLAG != 0
    }

    /// Creates a response to this request.
    pub(crate) fn response(self, code: ResponseCode) -> RemotingCommand {
        let mut request = RemotingCommand::request_without_header(self.code);
        request.opaque = self.opaque;
        request.serialize_type = self.serialize_type;
        RemotingCommand::response_to(&request, code)
    }
}

/// Decodes a complete frame. Returns `None` if it is malformed or exceeds the limits of a server.
pub(crate) fn decode(frame: &[u8]) -> Option<RemotingCommand> {
    let frame = split_frame(&mut Bytes::copy_from_slice(frame))?;
    limits::check(&frame).ok()?;
    frame.decode().ok()
}

fn scan_binary(header: &[u8]) -> Option<[i32; 3]> {
    let code = i16::from_be_bytes(*header.first_chunk()?);
    let opaque = i32::from_be_bytes(*header.get(5..)?.first_chunk()?);
    let flag = i32::from_be_bytes(*header.get(9..)?.first_chunk()?);
    Some([i32::from(code), opaque, flag])
}

/// Scans compact JSON whose only nested object is `extFields`. Returns `None` for any other form.
fn scan_json(header: &[u8]) -> Option<[i32; 3]> {
    let mut rest = header.strip_prefix(b"{")?.strip_suffix(b"}")?;
    let mut found = [None; 3];
    loop {
        let name = take_string(&mut rest)?;
        rest = rest.strip_prefix(b":")?;
        match name {
            b"code" => found[0] = Some(take_number(&mut rest)?),
            b"opaque" => found[1] = Some(take_number(&mut rest)?),
            b"flag" => found[2] = Some(take_number(&mut rest)?),
            // If this brace is inside a later string, no member follows it, and the scan fails.
            b"extFields" => rest = &rest[rest.iter().rposition(|byte| *byte == b'}')? + 1..],
            _ if rest.starts_with(b"\"") => _ = take_string(&mut rest)?,
            _ => _ = take_number(&mut rest)?,
        }
        if let [Some(code), Some(opaque), Some(flag)] = found {
            return Some([code, opaque, flag]);
        }
        rest = rest.strip_prefix(b",")?;
    }
}

/// Removes a string without escapes from the start of `rest`.
fn take_string<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let inner = rest.strip_prefix(b"\"")?;
    let (text, after) = inner.split_at(inner.iter().position(|byte| matches!(byte, b'"' | b'\\'))?);
    *rest = after.strip_prefix(b"\"")?;
    Some(text)
}

fn take_number(rest: &mut &[u8]) -> Option<i32> {
    let len = rest.iter().position(|byte| *byte == b',').unwrap_or(rest.len());
    let (digits, after) = rest.split_at(len);
    *rest = after;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

fn parse_json(header: &[u8]) -> Option<[i32; 3]> {
    let header = Bytes::copy_from_slice(header);
    let frame = Frame { serialize_type: SerializeType::Json, header, body: Bytes::new() };
    if frame.header.len() > limits::HEADER_LEN_MAX {
        return peek(&frame).map(|head| [head.code, head.opaque, head.flag]);
    }
    frame.decode().ok().map(|command| [command.code, command.opaque, command.flag])
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    #[test]
    fn nested_fields_and_remarks_do_not_affect_the_scan() {
        for (header, is_fast) in [
            (
                r#"{"code":10,"extFields":{"flag":9,"i":"}"},"flag":2,"language":"JAVA","opaque":-7}"#,
                true,
            ),
            (
                r#"{"code":10,"language":"GO","version":317,"opaque":-7,"flag":2,"extFields":{}}"#,
                true,
            ),
            (r#"{"code":10,"extFields":{},"remark":"},","flag":2,"opaque":-7}"#, false),
            (r#"{"code":10,"remark":"\",\"opaque\":1,","flag":2,"opaque":-7}"#, false),
            (r#"{"code": 10, "flag": 2, "opaque": -7}"#, false),
        ] {
            let mut bytes = BytesMut::new();
            Frame {
                serialize_type: SerializeType::Json,
                header: header.into(),
                body: Bytes::new(),
            }
            .encode(&mut bytes);
            let head = Head::scan(&bytes).unwrap();
            assert_eq!([head.code.0, head.opaque, head.flag], [10, -7, 2], "{header}");
            assert_eq!(scan_json(header.as_bytes()).is_some(), is_fast, "{header}");
        }
    }

    #[test]
    fn a_binary_request_gets_a_binary_response() {
        let mut request = RemotingCommand::request_without_header(RequestCode(310)).into_oneway();
        request.opaque = 70_000;
        request.serialize_type = SerializeType::RocketMq;
        let mut bytes = BytesMut::new();
        request.encode(&mut bytes);
        let head = Head::scan(&bytes).unwrap();
        assert_eq!((head.code.0, head.flag), (310, 2));
        let code = ResponseCode::SUCCESS;
        assert_eq!(head.response(code), RemotingCommand::response_to(&request, code));
    }
}
