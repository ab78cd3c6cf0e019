//! Decodes the bytes on connections into requests and responses, records when each was sent and
//! received, and matches responses to requests.

use std::collections::{BTreeMap, VecDeque};

use bytes::{BufMut, BytesMut};
use protocol::frame::next_frame;
use protocol::{RemotingCommand, ResponseCode};
use timeline::Arrow;

use super::words::identities;

/// The maximum number of characters of header fields to show.
const FIELDS_MAX: usize = 240;

/// All frames of a run.
#[derive(Default)]
pub(super) struct Frames {
    /// The stream state, keyed by connection and sending end.
    directions: BTreeMap<(u64, usize), Direction>,
    /// Requests that await a response, keyed by connection, requesting end and `opaque`.
    asked: BTreeMap<(u64, usize, i32), u32>,
    /// One arrow per frame, in the order in which the frames were completed.
    pub(super) arrows: Vec<Arrow>,
}

/// One direction of a connection.
#[derive(Default)]
struct Direction {
    /// Sent bytes that do not yet form a complete frame.
    buffer: BytesMut,
    /// The total bytes sent and read.
    sent: u64,
    read: u64,
    /// The writes whose bytes are in `buffer`: stream offset, time and event index.
    writes: VecDeque<(u64, u64, u32)>,
    /// Frames that the receiver has not fully read: end offset and arrow index.
    in_flight: VecDeque<(u64, u32)>,
    /// Whether the stream contained an invalid frame, after which it cannot be decoded.
    garbled: bool,
}

/// Bytes written to a connection in one call.
pub(super) struct Piece<'a> {
    /// The connection's number.
    pub(super) connection: u64,
    /// The sending end.
    pub(super) end: usize,
    /// The source and destination lanes.
    pub(super) lanes: (u32, u32),
    /// The time of the write.
    pub(super) at: u64,
    /// The index of the write's event.
    pub(super) event: u32,
    /// The bytes written.
    pub(super) bytes: &'a [u8],
}

/// A completed frame, used to annotate the event that sent its first byte.
pub(super) struct CompletedFrame {
    /// The index of that event.
    pub(super) event: u32,
    /// A description of the frame.
    pub(super) words: String,
    /// The identities of the messages in the frame.
    pub(super) about: Vec<String>,
    /// The index of the frame's arrow.
    pub(super) arrow: u32,
}

impl Frames {
    /// Adds sent bytes and returns the frames that they complete.
    pub(super) fn sent(&mut self, piece: &Piece<'_>) -> Vec<CompletedFrame> {
        let mut completed = Vec::new();
        let direction = self.directions.entry((piece.connection, piece.end)).or_default();
        direction.writes.push_back((direction.sent, piece.at, piece.event));
        direction.sent += piece.bytes.len() as u64;
        if direction.garbled {
            return completed;
        }
        direction.buffer.put_slice(piece.bytes);
        loop {
            let begin = direction.sent - direction.buffer.len() as u64;
            let frame = match next_frame(&mut direction.buffer) {
                Ok(Some(frame)) => frame,
                Ok(None) => return completed,
                Err(_) => {
                    direction.garbled = true;
                    return completed;
                }
            };
            let end = direction.sent - direction.buffer.len() as u64;
            while direction.writes.get(1).is_some_and(|(next, ..)| *next <= begin) {
                direction.writes.pop_front();
            }
            let (_, left, event) =
                direction.writes.front().copied().unwrap_or((0, piece.at, piece.event));
            let arrow = self.arrows.len() as u32;
            direction.in_flight.push_back((end, arrow));
            let command = frame.decode().ok();
            let about = command.as_ref().map(named).unwrap_or_default();
            let (label, words, answers, refusal) = describe(command, piece, &mut self.asked, arrow);
            let (from, to) = piece.lanes;
            let (arrived, about_later) = (None, Vec::new());
            self.arrows.push(Arrow {
                from,
                to,
                left,
                arrived,
                label,
                event,
                answers,
                refusal,
                about: about_later,
            });
            completed.push(CompletedFrame { event, words, about, arrow });
        }
    }

    /// Records that `count` bytes sent by the end `from` were read, and returns the arrows that
    /// arrived as a result.
    pub(super) fn read(&mut self, connection: u64, from: usize, count: u64, at: u64) -> Vec<u32> {
        let mut arrived = Vec::new();
        let Some(direction) = self.directions.get_mut(&(connection, from)) else { return arrived };
        direction.read += count;
        while let Some((end, arrow)) = direction.in_flight.front().copied()
            && end <= direction.read
        {
            direction.in_flight.pop_front();
            self.arrows[arrow as usize].arrived = Some(at);
            arrived.push(arrow);
        }
        arrived
    }
}

/// Returns the message identities in a frame's header and body.
fn named(command: &RemotingCommand) -> Vec<String> {
    let in_fields = command.ext_fields.iter().flat_map(|(_, value)| identities(value.as_bytes()));
    in_fields.chain(identities(&command.body)).collect()
}

type PendingRequests = BTreeMap<(u64, usize, i32), u32>;

/// Returns a frame's label, its description, the request that it responds to, and whether it is an
/// error.
fn describe(
    command: Option<RemotingCommand>,
    piece: &Piece<'_>,
    asked: &mut PendingRequests,
    arrow: u32,
) -> (String, String, Option<u32>, bool) {
    let Some(command) = command else {
        return ("?".to_owned(), "an undecodable frame".to_owned(), None, true);
    };
    let (connection, end, opaque) = (piece.connection, piece.end, command.opaque);
    if command.is_response() {
        let name = command.response_code().name().unwrap_or("UNKNOWN");
        let (code, remark) = (command.code, command.remark.as_deref().unwrap_or_default());
        let fields = fields(&command);
        let words = format!("response {name} ({code}) to request {opaque} {remark}{fields}");
        let answers = asked.remove(&(connection, 1 - end, opaque));
        return (name.to_owned(), words, answers, is_error(command.response_code()));
    }
    let name = command.request_code().name().unwrap_or("UNKNOWN");
    if !command.is_oneway() {
        asked.insert((connection, end, opaque), arrow);
    }
    let oneway = if command.is_oneway() { " oneway" } else { "" };
    let words = format!("{name} ({}) request {opaque}{oneway} {}", command.code, fields(&command));
    (name.to_owned(), words, None, false)
}

/// Returns true if a response code is an error. An empty result is not an error.
fn is_error(code: ResponseCode) -> bool {
    !matches!(
        code,
        ResponseCode::SUCCESS
            | ResponseCode::PULL_NOT_FOUND
            | ResponseCode::PULL_RETRY_IMMEDIATELY
            | ResponseCode::QUERY_NOT_FOUND
    )
}

/// Formats the header fields, truncated to `FIELDS_MAX` characters.
fn fields(command: &RemotingCommand) -> String {
    let mut text = String::new();
    for (name, value) in command.ext_fields.iter() {
        text.push_str(&format!("{name}={} ", value.replace(|c: char| c.is_control(), "·")));
    }
    if text.chars().count() > FIELDS_MAX {
        text = text.chars().take(FIELDS_MAX).chain(['…']).collect();
    }
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use protocol::RequestCode;

    use super::*;

    fn bytes(command: &RemotingCommand) -> Vec<u8> {
        let mut frame = BytesMut::new();
        command.encode(&mut frame);
        frame.to_vec()
    }

    fn piece(end: usize, at: u64, bytes: &[u8]) -> Piece<'_> {
        let lanes = if end == 0 { (5, 6) } else { (6, 5) };
        Piece { connection: 7, end, lanes, at, event: at as u32, bytes }
    }

    #[test]
    fn a_request_leaves_with_its_first_byte_and_arrives_with_its_last() {
        let mut frames = Frames::default();
        let request = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
        let request = RemotingCommand { opaque: 3, ..request.with_body("1.2.0;") };
        let sent = bytes(&request);
        // The frame is sent in two writes, and the second write also contains the next frame.
        assert!(frames.sent(&piece(0, 10, &sent[..9])).is_empty());
        let rest = [&sent[9..], &sent].concat();
        let completed = frames.sent(&piece(0, 20, &rest));
        assert_eq!(completed.iter().map(|completed| completed.event).collect::<Vec<_>>(), [10, 20]);
        assert_eq!(completed[0].about, ["1.2.0;"]);
        assert!(
            completed[0].words.starts_with("HEART_BEAT (34) request 3"),
            "{}",
            completed[0].words
        );
        assert!(frames.read(7, 0, sent.len() as u64 - 1, 30).is_empty());
        assert_eq!(frames.read(7, 0, 1, 40), [0]);
        let first = &frames.arrows[0];
        assert_eq!((first.from, first.to, first.left, first.arrived), (5, 6, 10, Some(40)));
        assert_eq!(frames.arrows[1].arrived, None);
    }

    #[test]
    fn a_response_is_matched_to_its_request_and_garbage_stops_decoding() {
        let mut frames = Frames::default();
        let request = RemotingCommand::request_without_header(RequestCode::PULL_MESSAGE);
        frames.sent(&piece(0, 1, &bytes(&request)));
        let answer = RemotingCommand::response_to(&request, ResponseCode::SYSTEM_BUSY);
        frames.sent(&piece(1, 2, &bytes(&answer)));
        assert_eq!((frames.arrows[1].answers, frames.arrows[1].refusal), (Some(0), true));
        assert_eq!(frames.arrows[1].label, "SYSTEM_BUSY");
        assert!(frames.sent(&piece(1, 3, &[0xff; 12])).is_empty());
        assert!(frames.sent(&piece(1, 4, &bytes(&answer))).is_empty());
    }
}
