//! The frames between the members of one broker name.
//!
//! ```text
//!  0      1        5
//!  ┌──────┬────────┬───────────┐
//!  │ kind │ length │ payload … │    numbers are big-endian
//!  └──────┴────────┴───────────┘
//! ```
//!
//! What is said once a connection is JSON; what is said all the time is numbers.

use std::io;

use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::epochs::{Epoch, Epochs};

/// The version of everything here.
pub(crate) const VERSION: u32 = 1;
/// No frame is longer: one record, or a table.
const LEN_MAX: u32 = 256 << 20;
/// Room for this many bytes of a frame is made before they have come.
const RESERVED_MAX: u32 = 2 << 20;

/// What a slave says first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hello {
    pub(crate) version: u32,
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) id: i64,
    /// Where clients reach it.
    pub(crate) address: String,
    /// Where it listens for other members.
    pub(crate) ha_address: String,
    pub(crate) first: u64,
    pub(crate) end: u64,
    pub(crate) segment_size: u64,
    pub(crate) epochs: Epochs,
    /// It is a master that starts again, and takes back what it had and lost: a slave gives it, too.
    pub(crate) takes_back: bool,
}

/// That a slave may follow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Welcome {
    pub(crate) epochs: Epochs,
    /// Whether each message waits for a slave.
    pub(crate) sync: bool,
    /// Where clients reach the master.
    pub(crate) address: String,
    /// All members that were met.
    pub(crate) peers: Vec<String>,
    /// The end of the master's log when it accepted the slave. Older versions omit it.
    #[serde(default)]
    pub(crate) end: Option<u64>,
}

/// That it may not, or not yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Refused {
    pub(crate) cause: String,
    /// The master's epochs and end, by which the slave finds out, too, where its log must be cut.
    pub(crate) cut: Option<(Epochs, u64)>,
    /// Where the log of an empty slave must begin.
    pub(crate) begin_at: Option<u64>,
}

/// Who somebody is: asked of every member by every other one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Who {
    pub(crate) version: u32,
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) leads: bool,
    pub(crate) epoch: Option<Epoch>,
    pub(crate) ha_address: String,
    /// The broker id that became free when it was promoted.
    pub(crate) free_id: i64,
}

/// Asks for a range that is damaged in the log of these epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fetch {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) epochs: Epochs,
}

/// One frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    Hello(Hello),
    Welcome(Welcome),
    Refused(Refused),
    Who(Who),
    Fetch(Fetch),
    /// Whole records; `next` is where the log goes on, `agreed` what may be seen.
    Data {
        from: u64,
        next: u64,
        agreed: u64,
        bytes: Bytes,
    },
    /// A range that the master cannot read.
    Damaged {
        from: u64,
        to: u64,
    },
    /// What may be seen, and where the master's log ends.
    Beat {
        agreed: u64,
        end: u64,
    },
    /// A table's text.
    Table {
        table: u8,
        text: Bytes,
    },
    /// What a slave holds: appended, and as the flush mode says.
    Ack {
        appended: u64,
        held: u64,
    },
    /// Offsets that were committed at a slave.
    Commits(Bytes),
    /// About who leads.
    Letter(Bytes),
}

impl Frame {
    fn kind(&self) -> u8 {
        match self {
            Self::Hello(_) => 1,
            Self::Welcome(_) => 2,
            Self::Refused(_) => 3,
            Self::Who(_) => 4,
            Self::Data { .. } => 5,
            Self::Damaged { .. } => 6,
            Self::Beat { .. } => 7,
            Self::Table { .. } => 8,
            Self::Ack { .. } => 9,
            Self::Commits(_) => 10,
            Self::Letter(_) => 11,
            Self::Fetch(_) => 12,
        }
    }

    /// The payload, in a part that is made here and one that is there already.
    fn payload(&self) -> io::Result<(Vec<u8>, Bytes)> {
        let numbers = |numbers: &[u64]| numbers.iter().flat_map(|it| it.to_be_bytes()).collect();
        let none = Bytes::new();
        Ok(match self {
            Self::Hello(it) => (serde_json::to_vec(it)?, none),
            Self::Welcome(it) => (serde_json::to_vec(it)?, none),
            Self::Refused(it) => (serde_json::to_vec(it)?, none),
            Self::Fetch(it) => (serde_json::to_vec(it)?, none),
            Self::Who(it) => (serde_json::to_vec(it)?, none),
            Self::Data { from, next, agreed, bytes } => {
                let mut head: Vec<u8> = numbers(&[*from, *next, *agreed]);
                head.extend(crc32fast::hash(bytes).to_be_bytes());
                (head, bytes.clone())
            }
            Self::Damaged { from, to } => (numbers(&[*from, *to]), none),
            Self::Beat { agreed, end } => (numbers(&[*agreed, *end]), none),
            Self::Table { table, text } => (vec![*table], text.clone()),
            Self::Ack { appended, held } => (numbers(&[*appended, *held]), none),
            Self::Commits(text) | Self::Letter(text) => (Vec::new(), text.clone()),
        })
    }

    fn parse(kind: u8, mut payload: Bytes) -> io::Result<Self> {
        Ok(match kind {
            1 => Self::Hello(serde_json::from_slice(&payload)?),
            2 => Self::Welcome(serde_json::from_slice(&payload)?),
            3 => Self::Refused(serde_json::from_slice(&payload)?),
            4 => Self::Who(serde_json::from_slice(&payload)?),
            5 => {
                let (from, next) = (number(&mut payload)?, number(&mut payload)?);
                let agreed = number(&mut payload)?;
                let crc = payload.try_get_u32().map_err(|_| garbage("a frame is too short"))?;
                if crc != crc32fast::hash(&payload) {
                    return Err(garbage("records were damaged on their way"));
                }
                Self::Data { from, next, agreed, bytes: payload }
            }
            6 => Self::Damaged { from: number(&mut payload)?, to: number(&mut payload)? },
            7 => Self::Beat { agreed: number(&mut payload)?, end: number(&mut payload)? },
            8 => {
                let table = payload.try_get_u8().map_err(|_| garbage("a frame is too short"))?;
                Self::Table { table, text: payload }
            }
            9 => Self::Ack { appended: number(&mut payload)?, held: number(&mut payload)? },
            10 => Self::Commits(payload),
            11 => Self::Letter(payload),
            12 => Self::Fetch(serde_json::from_slice(&payload)?),
            _ => return Err(garbage("no frame of this protocol")),
        })
    }
}

/// Writes a frame.
pub(crate) async fn write(to: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> io::Result<()> {
    let (head, rest) = frame.payload()?;
    let len = u32::try_from(head.len() + rest.len()).ok().filter(|len| *len <= LEN_MAX);
    let Some(len) = len else { return Err(garbage("a frame is too long")) };
    let mut first = Vec::with_capacity(5 + head.len());
    first.push(frame.kind());
    first.extend(len.to_be_bytes());
    first.extend(head);
    to.write_all_buf(&mut Bytes::from(first).chain(rest)).await?;
    to.flush().await
}

/// Reads a frame. Not cancel safe.
pub(crate) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    let kind = from.read_u8().await?;
    let len = from.read_u32().await?;
    // Before anything is taken for a length: who speaks another protocol is soon found out.
    if !(1..=12).contains(&kind) || len > LEN_MAX {
        return Err(garbage("no frame of this protocol"));
    }
    // Beyond that it grows with what comes, not with what is promised.
    let mut payload = Vec::with_capacity(len.min(RESERVED_MAX) as usize);
    let mut rest = from.take(u64::from(len));
    while payload.len() < len as usize {
        if rest.read_buf(&mut payload).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Frame::parse(kind, payload.into())
}

fn number(from: &mut Bytes) -> io::Result<u64> {
    from.try_get_u64().map_err(|_| garbage("a frame is too short"))
}

fn garbage(cause: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls what never has to wait.
    fn now<T>(future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        match future.as_mut().poll(&mut context) {
            std::task::Poll::Ready(output) => output,
            std::task::Poll::Pending => panic!("memory never waits"),
        }
    }

    fn frames() -> Vec<Frame> {
        let bytes = Bytes::from_static(b"records");
        let refused =
            Refused { cause: "why".into(), cut: Some((Epochs::default(), 7)), begin_at: None };
        vec![
            Frame::Refused(refused),
            Frame::Data { from: 1 << 40, next: 2, agreed: 3, bytes: bytes.clone() },
            Frame::Damaged { from: 5, to: 6 },
            Frame::Fetch(Fetch { from: 5, to: 6, epochs: Epochs::default() }),
            Frame::Beat { agreed: 7, end: 8 },
            Frame::Table { table: 2, text: bytes.clone() },
            Frame::Ack { appended: 9, held: 10 },
            Frame::Commits(bytes.clone()),
            Frame::Letter(bytes),
        ]
    }

    #[test]
    fn frames_read_back_and_no_part_of_one_does() {
        for frame in frames() {
            let mut stream = Vec::new();
            now(write(&mut stream, &frame)).unwrap();
            assert_eq!(now(read(&mut &stream[..])).unwrap(), frame);
            for len in 0..stream.len() {
                assert!(now(read(&mut &stream[..len])).is_err(), "{len} bytes of {frame:?}");
            }
        }
    }

    #[test]
    fn records_that_were_damaged_on_their_way_are_not_taken() {
        let mut stream = Vec::new();
        now(write(&mut stream, &frames()[1])).unwrap();
        let last = stream.len() - 1;
        stream[last] ^= 1;
        assert!(now(read(&mut &stream[..])).is_err());
    }

    #[test]
    fn other_protocols_are_no_frames() {
        // What a slave of RocketMQ reports first, and what a browser asks.
        for foreign in [&[0; 8][..], b"GET / HTTP/1.1\r\n\r\n"] {
            assert!(now(read(&mut &foreign[..])).is_err());
        }
    }
}
