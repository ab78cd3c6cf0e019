//! The wire format between the replicas of one broker name.
//!
//! ```text
//!  0      1        5
//!  ┌──────┬────────┬───────────┐
//!  │ kind │ length │ payload … │    numbers are big-endian
//!  └──────┴────────┴───────────┘
//! ```
//!
//! Handshake frames have JSON payloads. The frequent replication frames are binary.

use std::io;

use bytes::{Buf, Bytes};
use election::epochs::{Epoch, Epochs};
use election::identity::{Provenance, StoreIdentity};
use serde::{Deserialize, Serialize};
use store::ExpiredOffsets;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The two halves of a replication connection.
pub(crate) type Reader = tokio::io::ReadHalf<runtime::Stream>;
pub(crate) type Writer = tokio::io::WriteHalf<runtime::Stream>;

/// The version of the replication protocol.
pub(crate) const VERSION: u32 = 1;
/// The maximum number of unacknowledged bytes in flight to a slave.
pub(crate) const WINDOW_LEN: u64 = 32 << 20;
/// The maximum payload length. The largest frames carry one record or one metadata table.
pub(crate) const LEN_MAX: u32 = 256 << 20;
/// The maximum number of bytes allocated for a payload before it has arrived.
const RESERVED_MAX: u32 = 2 << 20;

/// The handshake that a slave sends to request replication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hello {
    pub(crate) version: u32,
    pub(crate) cluster: String,
    pub(crate) name: String,
    pub(crate) id: i64,
    /// The slave's address for clients.
    pub(crate) address: String,
    /// The slave's address for other replicas.
    pub(crate) ha_address: String,
    pub(crate) first: u64,
    pub(crate) end: u64,
    pub(crate) segment_size: u64,
    pub(crate) epochs: Epochs,
    /// True if the sender is a restarting master that is recovering its lost log tail. A slave
    /// serves such a request.
    #[serde(rename = "takesBack")]
    pub(crate) recovers_tail: bool,
    /// A description of the slave's replicated state. A slave that omits it needs the metadata
    /// tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) summary: Option<String>,
    /// The newest version of state records that the sender understands.
    #[serde(default = "first_record_version")]
    pub(crate) record_version: u32,
    /// True if the restarting master requests a snapshot instead of the log tail.
    #[serde(default)]
    pub(crate) recovers_state: bool,
    /// The identity of the sender's store, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) identity: Option<StoreIdentity>,
    /// Whether the sender runs in a replica group. Older versions omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) is_member: Option<bool>,
    /// Whether the sender has run without its replication settings, and has not rejoined yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_detached: bool,
    /// The offset at which the sender was detached, if it has stored no message since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) idle_from: Option<u64>,
    /// True if the sender suspends its stored addresses after a move. Older versions omit it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) checks_addresses: bool,
}

impl Hello {
    pub(crate) fn provenance(&self) -> Provenance {
        Provenance::new(self.identity.clone(), self.epochs.clone(), self.first == self.end)
            .configured_as(&self.cluster, &self.name)
            .detached(self.is_detached)
    }
}

/// The response that accepts a [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Welcome {
    pub(crate) epochs: Epochs,
    /// True if the master waits for a slave before it acknowledges a message.
    pub(crate) sync: bool,
    /// The master's address for clients.
    pub(crate) address: String,
    /// The replication addresses of all replicas that the master knows.
    pub(crate) peers: Vec<String>,
    /// The end of the master's log when it accepted the slave. Older versions omit it.
    #[serde(default)]
    pub(crate) end: Option<u64>,
    /// Whether the next frame is a snapshot. Older versions, which cannot send snapshots, omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot_follows: Option<bool>,
    /// The queue offsets at the start of the master's log. Older versions omit them, and do not
    /// accept [`Frame::Expired`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expired: Option<ExpiredOffsets>,
    /// The newest version of state records that the sender understands.
    #[serde(default = "first_record_version")]
    pub(crate) record_version: u32,
    /// The committed log start.
    pub(crate) log_start: Option<u64>,
    /// The id of the log. Older versions omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log_id: Option<String>,
}

fn first_record_version() -> u32 {
    1
}

/// The code and the cause of a [`Refused`] from a broker that has the wrong role or is changing its
/// role. Older versions send no code and compare the cause, so the cause must not change.
const NOT_LEADER: (u32, &str) = (1, "the contacted broker is not the master");

/// The response that rejects a [`Hello`], permanently or temporarily.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Refused {
    pub(crate) cause: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) code: Option<u32>,
    /// The master's epochs and log end offset, from which the slave computes its own truncation
    /// point.
    #[serde(rename = "cut")]
    pub(crate) divergence: Option<(Epochs, u64)>,
    /// The offset at which an empty slave's log must start.
    pub(crate) begin_at: Option<u64>,
    /// The origin of the refusing broker's store, which lets the receiver verify the refusal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) store: Option<Box<Provenance>>,
    /// The committed log start, if `begin_at` discards the slave's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) log_start: Option<u64>,
    /// The queue offsets at the start of the master's log, if the slave must give up its own log.
    /// Without `begin_at`, that log diverged before its first record. Older versions omit the offsets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) expired: Option<Box<ExpiredOffsets>>,
}

impl Refused {
    pub(crate) fn new(cause: String) -> Self {
        Self {
            cause,
            code: None,
            divergence: None,
            begin_at: None,
            store: None,
            log_start: None,
            expired: None,
        }
    }

    pub(crate) fn not_leader() -> Self {
        Self { code: Some(NOT_LEADER.0), ..Self::new(NOT_LEADER.1.into()) }
    }

    pub(crate) fn is_not_leader(&self) -> bool {
        self.code.map_or(self.cause == NOT_LEADER.1, |code| code == NOT_LEADER.0)
    }
}

/// A replica's identity, role and epoch. Replicas exchange it to find the master and to detect a
/// split brain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NodeInfo {
    pub(crate) version: u32,
    pub(crate) cluster: String,
    pub(crate) name: String,
    #[serde(rename = "leads")]
    pub(crate) is_leader: bool,
    pub(crate) epoch: Option<Epoch>,
    pub(crate) ha_address: String,
    /// The replica's address for clients. Older versions omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<String>,
    /// The replica's configured broker id, which becomes free when it is promoted.
    pub(crate) free_id: i64,
    /// The origin of the replica's store. Older versions omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) store: Option<Box<Provenance>>,
}

/// A request for a range that is corrupt in the sender's log. `epochs` are the sender's epochs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fetch {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) epochs: Epochs,
}

/// A frame of the replication protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    Hello(Hello),
    Welcome(Welcome),
    Refused(Refused),
    NodeInfo(NodeInfo),
    Fetch(Fetch),
    /// Complete records. `next` is the offset at which the log continues.
    Data {
        from: u64,
        next: u64,
        commit_point: u64,
        bytes: Bytes,
    },
    /// A corrupt range that the master cannot read.
    Corrupt {
        from: u64,
        to: u64,
    },
    /// The commit point and the master's log end offset.
    Heartbeat {
        commit_point: u64,
        end: u64,
    },
    /// A serialized metadata table.
    Table {
        table: u8,
        text: Bytes,
    },
    /// A slave's progress: its appended offset, and the offset that is durable according to its
    /// flush mode.
    Ack {
        appended: u64,
        held: u64,
        /// True if the slave's disk is too full for sends. Older versions ignore this byte.
        is_full: bool,
    },
    /// Consumer offsets that were committed on a slave.
    Commits(Bytes),
    /// A serialized election message.
    Election(Bytes),
    /// A nonce or a proof of the authentication handshake.
    Auth(Bytes),
    /// An empty frame that a replica echoes to show that it uses this protocol.
    Identify,
    /// A chunk of the snapshot that follows a [`Welcome`]. The last chunk is empty. Older versions
    /// exchange the whole snapshot in one frame.
    Snapshot(Bytes),
    /// The queue offsets at the start of a slave's log, which precede its first acknowledgement.
    Expired(ExpiredOffsets),
    /// The last frame of a master that has stopped serving clients and has sent its whole log. Older
    /// versions close the connection.
    Stopped,
}

impl Frame {
    /// Returns the kind, a newly encoded header, and a body that is shared without copying.
    fn encode(&self) -> io::Result<(u8, Vec<u8>, Bytes)> {
        let numbers = |numbers: &[u64]| numbers.iter().flat_map(|it| it.to_be_bytes()).collect();
        let (none, crc) = (Bytes::new(), |bytes| crc32fast::hash(bytes).to_be_bytes().to_vec());
        Ok(match self {
            Self::Hello(it) => (1, serde_json::to_vec(it)?, none),
            Self::Welcome(it) => (2, serde_json::to_vec(it)?, none),
            Self::Refused(it) => (3, serde_json::to_vec(it)?, none),
            Self::NodeInfo(it) => (4, serde_json::to_vec(it)?, none),
            Self::Data { from, next, commit_point, bytes } => {
                (5, [numbers(&[*from, *next, *commit_point]), crc(bytes)].concat(), bytes.clone())
            }
            Self::Corrupt { from, to } => (6, numbers(&[*from, *to]), none),
            Self::Heartbeat { commit_point, end } => (7, numbers(&[*commit_point, *end]), none),
            Self::Table { table, text } => (8, vec![*table], text.clone()),
            Self::Ack { appended, held, is_full } => {
                let flag = if *is_full { Bytes::from_static(&[1]) } else { none };
                (9, numbers(&[*appended, *held]), flag)
            }
            Self::Commits(text) => (10, Vec::new(), text.clone()),
            Self::Election(text) => (11, Vec::new(), text.clone()),
            Self::Fetch(it) => (12, serde_json::to_vec(it)?, none),
            Self::Auth(text) => (13, Vec::new(), text.clone()),
            Self::Identify => (14, Vec::new(), none),
            Self::Snapshot(bytes) => (15, crc(bytes), bytes.clone()),
            Self::Expired(it) => (16, serde_json::to_vec(it)?, none),
            Self::Stopped => (17, Vec::new(), none),
        })
    }

    fn parse(kind: u8, mut payload: Bytes) -> io::Result<Self> {
        Ok(match kind {
            1 => Self::Hello(serde_json::from_slice(&payload)?),
            2 => Self::Welcome(serde_json::from_slice(&payload)?),
            3 => Self::Refused(serde_json::from_slice(&payload)?),
            4 => Self::NodeInfo(serde_json::from_slice(&payload)?),
            5 => {
                let (from, next) = (number(&mut payload)?, number(&mut payload)?);
                let commit_point = number(&mut payload)?;
                Self::Data { from, next, commit_point, bytes: verify_checksum(payload)? }
            }
            6 => Self::Corrupt { from: number(&mut payload)?, to: number(&mut payload)? },
            7 => {
                Self::Heartbeat { commit_point: number(&mut payload)?, end: number(&mut payload)? }
            }
            8 => Self::Table { table: payload.try_get_u8().map_err(too_short)?, text: payload },
            9 => Self::Ack {
                appended: number(&mut payload)?,
                held: number(&mut payload)?,
                is_full: payload.first() == Some(&1),
            },
            10 => Self::Commits(payload),
            11 => Self::Election(payload),
            12 => Self::Fetch(serde_json::from_slice(&payload)?),
            13 => Self::Auth(payload),
            14 => Self::Identify,
            15 => Self::Snapshot(verify_checksum(payload)?),
            16 => Self::Expired(serde_json::from_slice(&payload)?),
            17 => Self::Stopped,
            _ => return Err(invalid_data("not a replication protocol frame")),
        })
    }
}

/// Writes a frame.
pub(crate) async fn write(to: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> io::Result<()> {
    let (kind, head, rest) = frame.encode()?;
    let len = u32::try_from(head.len() + rest.len()).ok().filter(|len| *len <= LEN_MAX);
    let Some(len) = len else { return Err(invalid_data("the frame is too long")) };
    let mut first = Vec::with_capacity(5 + head.len());
    first.push(kind);
    first.extend(len.to_be_bytes());
    first.extend(head);
    to.write_all_buf(&mut Bytes::from(first).chain(rest)).await?;
    to.flush().await
}

/// Reads a frame. Not cancel safe.
pub(crate) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    read_at_most(from, LEN_MAX).await
}

/// Reads a frame whose payload has at most `len_max` bytes. Not cancel safe.
pub(crate) async fn read_at_most(
    from: &mut (impl AsyncRead + Unpin),
    len_max: u32,
) -> io::Result<Frame> {
    let kind = from.read_u8().await?;
    let len = from.read_u32().await?;
    // Validate the header before using the length, to reject other protocols early.
    if !(1..=17).contains(&kind) || len > len_max {
        return Err(invalid_data("not a replication protocol frame"));
    }
    // Beyond `RESERVED_MAX`, the buffer grows with the bytes received, not with the declared
    // length.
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
    from.try_get_u64().map_err(too_short)
}

/// Returns the bytes that follow a checksum.
fn verify_checksum(mut bytes: Bytes) -> io::Result<Bytes> {
    match bytes.try_get_u32().map_err(too_short)? == crc32fast::hash(&bytes) {
        true => Ok(bytes),
        false => Err(invalid_data("checksum mismatch: a frame was corrupted in transit")),
    }
}

fn too_short(_: bytes::TryGetError) -> io::Error {
    invalid_data("the frame is too short")
}

pub(crate) fn invalid_data(cause: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls a future that must be ready immediately.
    fn now<T>(future: impl Future<Output = T>) -> T {
        let mut future = std::pin::pin!(future);
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        match future.as_mut().poll(&mut context) {
            std::task::Poll::Ready(output) => output,
            std::task::Poll::Pending => panic!("in-memory I/O never blocks"),
        }
    }

    fn frames() -> Vec<Frame> {
        let bytes = Bytes::from_static(b"records");
        let refused = Refused { divergence: Some((Epochs::default(), 7)), ..Refused::not_leader() };
        vec![
            Frame::Refused(refused),
            Frame::Data { from: 1 << 40, next: 2, commit_point: 3, bytes: bytes.clone() },
            Frame::Corrupt { from: 5, to: 6 },
            Frame::Fetch(Fetch { from: 5, to: 6, epochs: Epochs::default() }),
            Frame::Heartbeat { commit_point: 7, end: 8 },
            Frame::Table { table: 2, text: bytes.clone() },
            Frame::Ack { appended: 9, held: 10, is_full: false },
            Frame::Ack { appended: 9, held: 10, is_full: true },
            Frame::Expired(ExpiredOffsets::new(4, [("T".into(), [(1, 2)].into())].into())),
            Frame::Commits(bytes.clone()),
            Frame::Auth(bytes.clone()),
            Frame::Identify,
            Frame::Stopped,
            Frame::Election(bytes),
        ]
    }

    #[test]
    fn frames_round_trip_and_truncated_frames_are_rejected() {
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
    fn records_corrupted_in_transit_are_rejected() {
        let mut stream = Vec::new();
        now(write(&mut stream, &frames()[1])).unwrap();
        let last = stream.len() - 1;
        stream[last] ^= 1;
        assert!(now(read(&mut &stream[..])).is_err());
    }

    #[test]
    fn identify_is_shorter_than_an_offset_of_a_rocketmq_slave() {
        let mut stream = Vec::new();
        now(write(&mut stream, &Frame::Identify)).unwrap();
        assert!(stream.len() < size_of::<u64>());
    }

    #[test]
    fn a_frame_above_the_limit_is_rejected_by_its_header() {
        let error = now(read_at_most(&mut &[13, 0, 0, 0, 9][..], 8)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn a_refusal_is_classified_by_its_code_or_by_the_cause_of_an_older_version() {
        let is_not_leader = |json| serde_json::from_str::<Refused>(json).unwrap().is_not_leader();
        assert!(is_not_leader(r#"{"cause":"the contacted broker is not the master"}"#));
        assert!(is_not_leader(r#"{"cause":"reworded","code":1}"#));
        assert!(!is_not_leader(r#"{"cause":"other","code":99}"#));
    }

    #[test]
    fn other_protocols_are_rejected() {
        // The first bytes from a RocketMQ slave and from a browser.
        for foreign in [&[0; 8][..], b"GET / HTTP/1.1\r\n\r\n"] {
            assert!(now(read(&mut &foreign[..])).is_err());
        }
    }
}
