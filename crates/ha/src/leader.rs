//! The leader side of replication: accepts connections from other replicas, validates handshakes,
//! and streams the log.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use runtime::sync::{Either, Watermark, race, yield_now};
use runtime::{Listener, Stream};
use store::Part;
use tokio::io::{AsyncWrite, BufReader, split};

use crate::election::Election;
use crate::epochs::Epochs;
use crate::frame::{self, Frame, Hello, Refused, VERSION, Welcome};
use crate::node::{Ha, Table, peer_addr};

/// The maximum number of unacknowledged bytes in flight to a slave.
const WINDOW_LEN: u64 = 32 << 20;
/// The maximum size of a batch of records. It is small enough that the slave acknowledges one batch
/// while the next is in flight.
const PART_LEN: u64 = 256 << 10;
/// The maximum batch size while a slave's catch-up is throttled. It is smaller because sends may
/// wait for the thread that checksums a frame.
const PACED_PART_LEN: u64 = 32 << 10;
/// The batch size with which the simulator stretches a catch-up over many frames.
const BUGGIFIED_PART_LEN: u64 = 1 << 10;
/// The maximum delay that a throttled slave may make up for at full speed.
const CREDIT_MAX: Duration = Duration::from_millis(2);
/// The minimum interval between two transfers of the consumer offsets.
const OFFSETS_INTERVAL: Duration = Duration::from_millis(200);
/// How long the master waits for new records to carry an advanced commit point before it sends a
/// heartbeat instead.
const COMMIT_POINT_DELAY: Duration = Duration::from_millis(5);
/// The backoff after a failure to accept a connection.
const BACKOFF_AFTER_FAILURE: Duration = Duration::from_secs(1);

static CONNECTIONS: AtomicU64 = AtomicU64::new(1);

impl Ha {
    /// Accepts connections until shutdown.
    pub(crate) async fn accept_loop(self, listener: Listener) {
        let Self(shared) = &self;
        loop {
            match race(shared.ended.stopped(), listener.accept()).await {
                Either::Left(()) => return,
                Either::Right(Ok(stream)) => {
                    let ha = self.clone();
                    shared.handles.tasks.detach("ha.serve", async move {
                        ha.serve_connection(None, stream).await;
                    });
                }
                Either::Right(Err(error)) => {
                    tracing::warn!(%error, "failed to accept a peer connection");
                    shared.handles.clock.sleep(BACKOFF_AFTER_FAILURE).await;
                }
            }
        }
    }

    /// Serves a connection until it closes or this replica shuts down. `first` is the first frame,
    /// if the election has already authenticated the connection.
    pub(crate) async fn serve_connection(&self, first: Option<Frame>, stream: Stream) {
        let from = peer_addr(&stream);
        let served = race(self.0.ended.stopped(), self.serve(first, stream)).await;
        if let Either::Right(Err(error)) = served {
            tracing::info!(from, %error, "a replication connection ended");
        }
    }

    async fn serve(&self, first: Option<Frame>, mut stream: Stream) -> io::Result<()> {
        let first = match first {
            Some(first) => Some(first),
            None => self.0.auth.accept(&mut stream).await?,
        };
        let Some(first) = first else { return Ok(()) };
        match first {
            Frame::NodeInfo(info) => {
                frame::write(&mut stream, &Frame::NodeInfo(self.node_info())).await?;
                self.step_down_if_replaced(&info).await;
                Ok(())
            }
            Frame::Fetch(fetch) => self.send_range(&mut stream, fetch).await,
            Frame::Hello(hello) => match self.validate_hello(&hello).await? {
                Ok(mut welcome) => {
                    let epoch = welcome.epochs.last().map_or(0, |epoch| epoch.number);
                    let snapshot = match &hello.summary {
                        Some(summary) => self.0.tables.snapshot_for(summary).await,
                        None => None,
                    };
                    welcome.snapshot_follows = Some(snapshot.is_some());
                    let expired = self.expired_offsets(hello.first, hello.first == hello.end);
                    welcome.expired = Some(expired.await?);
                    frame::write(&mut stream, &Frame::Welcome(welcome)).await?;
                    let mut first_ack_within = self.0.config.silence_max;
                    if let Some(snapshot) = snapshot {
                        frame::write(&mut stream, &Frame::Snapshot(snapshot)).await?;
                        first_ack_within = self.0.config.snapshot_time_max();
                    }
                    self.replicate_to(stream, &hello, epoch, first_ack_within).await
                }
                Err(refused) => {
                    // Log at debug level in a replica group, because followers retry until the
                    // elected leader has started.
                    match self.0.election {
                        Some(_) => tracing::debug!(
                            slave = hello.address,
                            refused.cause,
                            "refused a follower; it will retry"
                        ),
                        None => {
                            let now = self.0.handles.clock.monotonic();
                            if let Some(suppressed) = self.0.refusal_log.admit(now) {
                                let (slave, cause) = (&hello.address, &refused.cause);
                                tracing::warn!(slave, cause, suppressed, "refused a slave");
                            }
                        }
                    }
                    frame::write(&mut stream, &Frame::Refused(refused)).await
                }
            },
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the connection did not start with a valid handshake",
            )),
        }
    }

    /// Validates a slave's handshake and returns the response.
    async fn validate_hello(&self, hello: &Hello) -> io::Result<Result<Welcome, Refused>> {
        let config = &self.0.config;
        let refuse = |cause: String| Ok(Err(Refused { cause, cut: None, begin_at: None }));
        if hello.version != VERSION {
            return refuse(format!(
                "the slave uses replication protocol version {}, but the master uses {VERSION}",
                hello.version
            ));
        }
        if (&hello.cluster, &hello.name) != (&config.cluster, &config.name) {
            return refuse(format!(
                "the master is {} of cluster {}, and not {} of {}; correct brokerName, \
                 brokerClusterName or haMasterAddress",
                config.name, config.cluster, hello.name, hello.cluster
            ));
        }
        if hello.segment_size != config.segment_size {
            return refuse(format!(
                "the slave's CommitLog segment size is {} bytes, but the master's is {}; set \
                 mappedFileSizeCommitLog to the master's value and start the slave with an empty \
                 store",
                hello.segment_size, config.segment_size
            ));
        }
        if config.leads == hello.recovers_tail || self.0.changed.is_stopped() {
            return refuse(frame::NOT_MASTER.into());
        }
        if !hello.recovers_tail && !self.0.begun.is_stopped() {
            return refuse("the master is still starting".into());
        }
        let is_known = |election: &Election| election.knows(hello.id as u64);
        if !self.0.election.as_ref().is_none_or(is_known) {
            return refuse(
                "the follower is not a member of the replica group; add it with \
                 `hotfire replica add`"
                    .into(),
            );
        }
        if config.leads && self.0.replicas.is_deposed() {
            return refuse("the contacted broker is no longer the leader".into());
        }
        if config.leads && self.state().epochs.is_empty() {
            self.begin_epoch().await.map_err(io::Error::other)?;
        }
        if !hello.ha_address.is_empty() {
            let saved = self.update_state(|state| {
                state.add_peer(&hello.ha_address);
            });
            saved.await.map_err(io::Error::other)?;
        }
        let epochs = self.state().epochs.clone();
        let (first, end) = (self.0.store.min_offset().0, self.0.store.copied_to());
        if hello.first == hello.end {
            if hello.end == first {
                return Ok(Ok(self.welcome(epochs)));
            }
            let cause =
                format!("the slave's empty log must start at the master's start offset, {first}");
            return Ok(Err(Refused { cause, cut: None, begin_at: Some(first) }));
        }
        let common = epochs.common(end, &hello.epochs, hello.end);
        // The master forgets expired epochs, but a group member shares its history regardless.
        let is_related = common.is_some() || self.0.election.is_some();
        if config.leads && is_related && hello.end <= first && common != Some(first) {
            let cause = format!("retention has deleted the master's log up to {first}");
            return Ok(Err(Refused { cause, cut: None, begin_at: Some(first) }));
        }
        match common {
            Some(common) if common < first && !config.leads || common < hello.first => {
                refuse(describe_gap(common, first, hello.first..hello.end))
            }
            Some(common) if common < hello.end => {
                let cause =
                    format!("the slave's log diverges from the master's at offset {common}");
                Ok(Err(Refused { cause, cut: Some((epochs, end)), begin_at: None }))
            }
            Some(_) => Ok(Ok(self.welcome(epochs))),
            None => refuse(
                "the slave's log has another history than the master's; move the slave's store \
                 aside and restart it with an empty store"
                    .into(),
            ),
        }
    }

    fn welcome(&self, epochs: Epochs) -> Welcome {
        let config = &self.0.config;
        let mut peers = self.state().peers.clone();
        peers.push(config.ha_address.clone());
        let (sync, address) = (config.copies.is_some(), config.address.clone());
        Welcome {
            epochs,
            sync,
            address,
            peers,
            end: Some(self.0.store.copied_to()),
            snapshot_follows: None,
            expired: None,
        }
    }

    /// Streams the log to a slave and processes its acknowledgements until the connection ends.
    /// `epoch` is the last epoch that the slave received in the handshake.
    async fn replicate_to(
        &self,
        stream: Stream,
        hello: &Hello,
        epoch: u64,
        first_ack_within: Duration,
    ) -> io::Result<()> {
        runtime::sim_assert!(
            self.0.config.leads != hello.recovers_tail,
            "a follower served another follower"
        );
        let replicas = &self.0.replicas;
        let connection = CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        let (from, mut to) = split(stream);
        let mut from = BufReader::new(from);
        let acked = Watermark::new(hello.end);
        if !hello.recovers_tail {
            replicas.join(connection, hello.id, &hello.address, hello.end);
            tracing::info!(slave = hello.address, from = hello.end, "a slave connected");
        }
        runtime::sim_check!(replicas.check_joined(connection));
        let receiving = async {
            let mut timeout = first_ack_within;
            loop {
                let received = self.0.handles.clock.timeout(timeout, frame::read(&mut from)).await;
                timeout = self.0.config.silence_max;
                match received.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))? {
                    Frame::Ack { appended, held, is_full } => {
                        replicas.set_full(connection, is_full);
                        acked.raise_to(appended);
                        if !hello.recovers_tail && !replicas.ack(connection, (appended, held)) {
                            let cause = "the slave acknowledged data that was never sent, or has \
                                         reconnected";
                            return Err(io::Error::new(io::ErrorKind::InvalidData, cause));
                        }
                    }
                    Frame::Expired(theirs) => {
                        self.0.store.adopt_expired_offsets(&theirs).await?;
                        self.compare_queues(&hello.address, theirs);
                        // The slave's first acknowledgement is still to come.
                        timeout = first_ack_within;
                    }
                    Frame::Commits(text) => self.0.tables.take_commits(&text),
                    _ => return Err(io::ErrorKind::InvalidData.into()),
                }
            }
        };
        let sends_tables = hello.summary.is_none() && !hello.recovers_tail;
        let sending =
            self.stream_log(&mut to, connection, (epoch, hello.end), &acked, sends_tables);
        let ended = match race(receiving, sending).await {
            Either::Left(ended) | Either::Right(ended) => ended,
        };
        if !hello.recovers_tail {
            replicas.leave(connection);
            let cause = ended.as_ref().err().map(tracing::field::display);
            tracing::warn!(slave = hello.address, from = hello.end, cause, "a slave disconnected");
        }
        ended
    }

    /// Sends the log from offset `from` onward, and the metadata tables if `sends_tables` is true.
    /// Returns when the connection fails.
    async fn stream_log(
        &self,
        to: &mut (impl AsyncWrite + Unpin),
        connection: u64,
        (epoch, from): (u64, u64),
        acked: &Watermark,
        sends_tables: bool,
    ) -> io::Result<()> {
        let Self(shared) = self;
        let (store, clock) = (&shared.store, &shared.handles.clock);
        let (mut at, mut sent_commit_point, mut sent_versions) =
            (from, None, [None; Table::ALL.len()]);
        // Tables that must be sent after the messages they refer to, each with the end offset of
        // those messages.
        let mut deferred: Vec<(u64, Table, Bytes)> = Vec::new();
        let (mut tables_at, mut heartbeat_at) = (clock.monotonic(), clock.monotonic());
        let (mut began, initial_lag) =
            (clock.monotonic(), store.readable().reached().saturating_sub(from));
        loop {
            let readable = store.readable().reached();
            let is_paced = shared.config.catch_up_rate.is_some() && at < from + initial_lag;
            let len = match is_paced {
                _ if runtime::buggify!("ha: a batch of records is small") => BUGGIFIED_PART_LEN,
                true => PACED_PART_LEN,
                false => PART_LEN,
            };
            // A slave that received a corrupt record reconnects and requests that record first, so
            // the first batch is verified.
            let part = match at == from {
                true => store.checked_part(at, len).await?,
                false => store.part(at, len).await?,
            };
            // Check the term after the read. A re-elected leader writes in a new epoch, which the
            // slave must learn before it receives the records.
            let is_stale = |election: &Election| Epochs::of_term(election.leader().0) != epoch;
            if shared.election.as_ref().is_some_and(is_stale) {
                return Err(io::Error::other("a new term has started"));
            }
            let is_last = part.is_none();
            // Check the tables after the read, because a topic is created before its first message
            // is stored.
            for table in [Table::Topics, Table::Groups].into_iter().filter(|_| sends_tables) {
                let version = shared.tables.version(table);
                if sent_versions[table as usize] != Some(version) {
                    let text = shared.tables.text(table);
                    frame::write(to, &Frame::Table { table: table as u8, text }).await?;
                    sent_versions[table as usize] = Some(version);
                }
            }
            let commit_point = store.visible().reached();
            runtime::sim_assert!(
                commit_point <= store.held().reached(),
                "the leader sent a commit point beyond its own log"
            );
            runtime::sim_assert!(
                part.as_ref().is_none_or(
                    |(Part::Records { from, .. } | Part::Damaged { from, .. })| *from == at
                ),
                "the replication stream does not continue at {at}"
            );
            match part {
                Some(Part::Records { from, bytes, next }) => {
                    if !bytes.is_empty() {
                        frame::write(to, &Frame::Data { from, next, commit_point, bytes }).await?;
                        sent_commit_point = Some(commit_point);
                    }
                    at = next;
                }
                Some(Part::Damaged { from, to: end }) => {
                    frame::write(to, &Frame::Damaged { from, to: end }).await?;
                    at = end;
                }
                None => {}
            }
            let now = clock.monotonic();
            if sends_tables && deferred.is_empty() && now >= tables_at {
                for table in [Table::Offsets, Table::Delays, Table::Checks, Table::Deletions] {
                    let version = shared.tables.version(table);
                    if sent_versions[table as usize] != Some(version) {
                        let text = shared.tables.text(table);
                        deferred.push((store.appended().reached(), table, text));
                        sent_versions[table as usize] = Some(version);
                    }
                }
                tables_at = now + OFFSETS_INTERVAL;
            }
            while let Some((_, table, text)) = deferred.pop_if(|(end, ..)| at >= *end) {
                frame::write(to, &Frame::Table { table: table as u8, text }).await?;
            }
            if !is_last {
                // The receive timeout ends this wait if the slave stops responding.
                let _ = acked.wait(at.saturating_sub(WINDOW_LEN)).await;
                // Yield, because this task also reads the slave's acknowledgements, and sends wait
                // for them.
                yield_now().await;
                // Throttling an in-sync slave of a synchronous master would stall the producers.
                if let Some(rate) = shared.config.catch_up_rate
                    && !shared.replicas.is_awaited(connection)
                {
                    // New messages do not count against the rate limit, so the slave catches up
                    // under any load and is not throttled afterwards.
                    let gained = initial_lag.saturating_sub(readable.saturating_sub(at));
                    let due =
                        began + Duration::from_millis(gained.saturating_mul(1_000) / rate.max(1));
                    if due > now {
                        clock.sleep_until(due.min(now + shared.config.heartbeat)).await;
                    } else if is_paced {
                        began = began + now.since(due).saturating_sub(CREDIT_MAX);
                    }
                }
                continue;
            }
            if sent_commit_point != Some(commit_point) || now >= heartbeat_at {
                frame::write(
                    to,
                    &Frame::Heartbeat { commit_point, end: store.appended().reached() },
                )
                .await?;
                (sent_commit_point, heartbeat_at) =
                    (Some(commit_point), now + shared.config.heartbeat);
            }
            let seen = async {
                let _ = store.visible().wait(commit_point + 1).await;
                clock.sleep(COMMIT_POINT_DELAY).await;
            };
            let pause = race(seen, clock.sleep(OFFSETS_INTERVAL));
            if let Either::Left(Err(closed)) =
                race(store.readable().wait(readable + 1), pause).await
            {
                return Err(io::Error::other(closed));
            }
        }
    }
}

/// Explains why a slave cannot resume at `common`, the offset up to which both logs are identical.
/// That offset precedes the start of the master's log or of the slave's log.
fn describe_gap(common: u64, master_first: u64, slave: Range<u64>) -> String {
    let cause = if common < slave.start {
        format!(
            "the slave's log diverges from the master's at offset {common}, and cannot be \
             truncated there because it starts at {}",
            slave.start
        )
    } else if common < slave.end {
        format!(
            "the slave's log diverges from the master's at offset {common}, but retention has \
             deleted the master's log up to {master_first}"
        )
    } else {
        format!(
            "the slave's log ends at {common}, but the master's starts at {master_first}, because \
             retention deleted the data in between"
        )
    };
    format!("{cause}; move the slave's store aside and restart it with an empty store")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_attributed_to_the_log_that_lacks_the_data() {
        for (master_first, slave, expected) in [
            (0, 200..300, "at offset 100, and cannot be truncated there because it starts at 200"),
            (200, 0..150, "at offset 100, but retention has deleted the master's log up to 200"),
            (200, 0..100, "ends at 100, but the master's starts at 200"),
        ] {
            let cause = describe_gap(100, master_first, slave);
            assert!(cause.contains(expected), "{cause}");
        }
    }
}
