//! Replication from a RocketMQ master, for migrating a cluster without downtime.
//!
//! ```text
//! slave ── 8 bytes ──► master     the requested start offset, then the replicated offset
//!       ◄─ 12 bytes ─             an offset and a length, followed by that many log bytes
//! ```
//!
//! The master sends raw file contents, so a record can be split anywhere. Complete records are
//! reassembled and appended like those of any other master. The master does not push metadata
//! tables, so they are polled, as RocketMQ's own slaves do. Replication stops if the master uses a
//! feature whose data a promoted slave could not serve.
//!
//! The protocol does not report the master's log end, so that is polled too. A known gap is saved as
//! the slave's catch-up target, and prevents a promotion even after a restart.
//!
//! *Invariant:* this module is used only after the master has been identified as RocketMQ. A
//! RocketMQ master interprets any bytes that it receives as a slave's replicated offset.

use std::io;
use std::ops::Range;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use message::record::MAGIC_BLANK as BLANK;
use runtime::sync::{Either, race};
use store::Part;
use tokio::io::{AsyncReadExt, AsyncWriteExt, split};

use crate::auth::HANDSHAKE_TIMEOUT;
use crate::frame::{Reader, Writer};
use crate::node::Ha;
use crate::replica_state::UNKNOWN_END;

/// The reason why a slave that enforces the cluster secret does not follow a RocketMQ master.
const ROCKETMQ_CANNOT_AUTHENTICATE: &str = "a RocketMQ master cannot authenticate with \
    clusterSecret; set clusterAuthMode=permissive until the migration is complete";
/// The reason why a former replica of hotfire does not follow a RocketMQ master.
const FOLLOWED_HOTFIRE: &str = "this slave has replicated from hotfire, but the registered master \
    is RocketMQ or lacks its replication settings; stop or correct that master. After a rollback \
    to RocketMQ, move the slave's store aside and restart it with an empty store";
/// The maximum interval between two offset reports to the master.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// The interval at which the master's metadata tables are polled.
const TABLES_INTERVAL: Duration = Duration::from_secs(10);
/// The header length of a blank record, which pads the rest of a segment.
const BLANK_HEAD_LEN: usize = 8;
/// The maximum length of a record.
const RECORD_LEN_MAX: usize = 64 << 20;

impl Ha {
    /// Replicates the log of a RocketMQ master until the connection ends. `range` is the master's
    /// offset range.
    ///
    /// # Errors
    /// Returns a description of the failure that ended replication.
    pub(crate) async fn follow_rocketmq(
        &self,
        master: &str,
        range: Range<u64>,
    ) -> Result<(), String> {
        self.link().rocketmq_end = range.end;
        if self.0.auth.is_enforced() {
            return Err(ROCKETMQ_CANNOT_AUTHENTICATE.to_owned());
        }
        if let Some(reason) = self.0.tables.unsupported_master().await? {
            return Err(reason);
        }
        let first = range.start;
        let store = &self.0.store;
        let (begin, end) = (store.min_offset().0, store.replicated_to());
        if begin == end && end != first {
            store.begin_at_next_open(first).await.map_err(|error| error.to_string())?;
            self.0.changed.stop();
            return Ok(());
        }
        if !self.state().epochs.is_empty() {
            return Err(FOLLOWED_HOTFIRE.to_owned());
        }
        if end > range.end {
            return Err(format!(
                "the slave's log is not a replica of the master's: it ends at {end} and the \
                 master's at {}; move the slave's store aside and restart it with an empty store",
                range.end
            ));
        }
        if end < first {
            return Err(format!(
                "the master has deleted data that this slave needs: the master's log starts at \
                 {first} and the slave's ends at {end}; move the slave's store aside and restart \
                 it with an empty store"
            ));
        }
        self.0.tables.fetch().await?;
        if begin > 0 {
            self.0.tables.fetch_expired_offsets().await?;
        }
        let stream = self.0.handles.net.connect(master, HANDSHAKE_TIMEOUT).await;
        let (mut from, mut to) = split(stream.map_err(|error| error.to_string())?);
        self.0.store.set_awaits_releases(false);
        self.save_catch_up_target(range.end).await?;
        let saved = self.update_state(|state| state.was_slave = true).await;
        saved.map_err(|error| format!("failed to save the replication state: {error}"))?;
        self.record_connected(master);
        tracing::info!(master, from = end, "following a master of RocketMQ");
        let ended = tokio::select! {
            biased;
            ended = self.receive_from_rocketmq(&mut from, end) => ended,
            ended = self.report_to_rocketmq(&mut to, end) => ended.map_err(|it| it.to_string()),
            refused = self.poll_rocketmq() => refused,
        };
        let reported = self.link().rocketmq_end;
        let saved = self.state().catch_up_to;
        self.save_catch_up_target(saved.unwrap_or(0).max(reported)).await?;
        ended
    }

    /// Fetches the master's tables and log end periodically. Returns only with the reason why
    /// replication must stop.
    async fn poll_rocketmq(&self) -> Result<(), String> {
        let tables = &self.0.tables;
        let mut previous_end = 0;
        loop {
            self.0.handles.clock.sleep(TABLES_INTERVAL).await;
            if let Some(end) = tables.master_log_end().await {
                self.raise_rocketmq_end(end);
                // A busy master is always slightly ahead, so only a lag of a whole interval is saved.
                if previous_end > self.0.store.replicated_to() {
                    self.save_catch_up_target(end).await?;
                }
                previous_end = end;
            }
            // The master can start to use an unsupported feature at any time.
            let fetched = match tables.unsupported_master().await {
                Ok(Some(reason)) => return self.record_unknown_gap().await.and(Err(reason)),
                Ok(None) => tables.fetch().await,
                Err(cause) => Err(cause),
            };
            if let Err(cause) = fetched {
                tracing::warn!(cause, "failed to fetch the master's metadata tables");
                // After a denial, the log continues to arrive, but the tables become outdated.
                tables.foreign_master().await;
                if tables.master_denial().is_some() {
                    self.record_unknown_gap().await?;
                }
            } else if self.state().catch_up_to == Some(UNKNOWN_END) {
                let reported = self.link().rocketmq_end;
                self.save_catch_up_target(reported).await?;
            }
        }
    }

    /// Durably records that the RocketMQ master is running while this slave does not replicate. The
    /// gap remains until the slave has connected and caught up.
    pub(crate) async fn record_unknown_gap(&self) -> Result<(), String> {
        if !self.state().epochs.is_empty() {
            return Ok(());
        }
        self.save_catch_up_target(UNKNOWN_END).await
    }

    /// Saves the offset that this slave must reach, or clears it if the slave has reached `target`.
    async fn save_catch_up_target(&self, target: u64) -> Result<(), String> {
        let pending = (target > self.0.store.replicated_to()).then_some(target);
        let saved = self.update_state(|state| state.catch_up_to = pending).await;
        saved.map_err(|error| format!("failed to save the replication state: {error}"))
    }

    fn raise_rocketmq_end(&self, end: u64) {
        let mut link = self.link();
        link.rocketmq_end = link.rocketmq_end.max(end);
    }

    /// Reports the replicated offset to the master whenever it advances.
    async fn report_to_rocketmq(&self, to: &mut Writer, end: u64) -> io::Result<()> {
        let store = &self.0.store;
        // RocketMQ treats offset 0 as a request for its last segment only. Offset 1 returns the
        // whole log except the first byte.
        to.write_u64(end.max(1)).await?;
        loop {
            let held = store.held().reached();
            store.advance_commit_point(held);
            if held > 0 {
                to.write_u64(held).await?;
            }
            let more = race(store.held().wait(held + 1), self.0.handles.clock.sleep(HEARTBEAT));
            if let Either::Left(Err(closed)) = more.await {
                return Err(io::Error::other(closed));
            }
        }
    }

    async fn receive_from_rocketmq(&self, from: &mut Reader, end: u64) -> Result<(), String> {
        let failed = |error: io::Error| format!("lost the connection to the master: {error}");
        // Received bytes that do not form a complete record yet. They start at log offset `at`.
        let (mut buffered, mut at) = (BytesMut::new(), end);
        if end == 0 {
            // The first byte cannot be requested. It is the high byte of a record length, which is
            // always 0.
            buffered.extend_from_slice(&[0]);
        }
        let segment_size = self.0.config.segment_size;
        loop {
            let head = async { Ok((from.read_u64().await?, from.read_u32().await?)) };
            let head = self.0.handles.within(self.0.config.silence_max, head).await;
            let (offset, len) = head.map_err(failed)?;
            if len == 0 {
                continue;
            }
            let expected = at + buffered.len() as u64;
            if offset != expected {
                return Err(format!(
                    "the master sent offset {offset}, but offset {expected} was expected"
                ));
            }
            self.raise_rocketmq_end(offset + u64::from(len));
            let before = buffered.len();
            buffered.resize(before + len as usize, 0);
            from.read_exact(&mut buffered[before..]).await.map_err(failed)?;
            while let Some((taken, skipped)) = whole_records(&buffered, at, segment_size)? {
                let bytes = buffered.split_to(taken).freeze();
                let next = at + (taken + skipped) as u64;
                let part = Part::Records { from: at, bytes, next };
                self.append(part).await.map_err(|error| error.to_string())?;
                buffered.advance(skipped);
                at = next;
            }
        }
    }
}

/// Scans `buffered`, which starts at log offset `at`. Returns the length of the complete records
/// and the length of the padding after them, or `None` if no record is complete yet.
fn whole_records(
    buffered: &[u8],
    at: u64,
    segment_size: u64,
) -> Result<Option<(usize, usize)>, String> {
    let mut end = 0;
    while let Some(head) = buffered.get(end..end + BLANK_HEAD_LEN) {
        let number =
            |at: usize| u32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let (len, magic) = (number(0) as usize, number(4));
        let left = (segment_size - (at + end as u64) % segment_size) as usize;
        if magic == BLANK && len == left {
            // Consume a blank record only once all of its padding has arrived.
            return Ok(match buffered.len() >= end + len {
                true => Some((end + BLANK_HEAD_LEN, len - BLANK_HEAD_LEN)),
                false if end > 0 => Some((end, 0)),
                false => None,
            });
        }
        if !(BLANK_HEAD_LEN..=RECORD_LEN_MAX.min(left)).contains(&len) {
            let offset = at + end as u64;
            return Err(format!(
                "the master sent an invalid record at offset {offset}; check that its \
                 mappedFileSizeCommitLog is also {segment_size}"
            ));
        }
        if buffered.len() < end + len {
            break;
        }
        end += len;
    }
    Ok((end > 0).then_some((end, 0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a record of `len` bytes in which only the length and the magic number are valid.
    fn record(len: u32, magic: u32) -> Vec<u8> {
        let mut bytes = vec![7; len as usize];
        bytes[..4].copy_from_slice(&len.to_be_bytes());
        bytes[4..8].copy_from_slice(&magic.to_be_bytes());
        bytes
    }

    #[test]
    fn only_complete_records_and_complete_padding_are_consumed() {
        let stream = [record(100, 1), record(60, 1), record(96, BLANK), record(50, 1)].concat();
        let scan = |len: usize| whole_records(&stream[..len], 1024, 256).unwrap();
        assert_eq!(scan(99), None);
        assert_eq!(scan(159), Some((100, 0)));
        assert_eq!(scan(255), Some((160, 0)), "the padding is incomplete");
        assert_eq!(scan(306), Some((168, 88)));
        assert_eq!(whole_records(&stream[160..200], 1024 + 160, 256).unwrap(), None);
        assert_eq!(whole_records(&stream[256..], 1280, 256).unwrap(), Some((50, 0)));
        assert!(
            whole_records(&record(100, 1), 1024, 64).is_err(),
            "the record exceeds the segment size"
        );
    }
}
