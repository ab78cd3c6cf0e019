//! The leader side of replication: validates handshakes and streams the log, in every mode.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use election::epochs::{Epoch, Epochs};
use runtime::Stream;
use runtime::sync::{Either, Watermark, race, yield_now};
use store::Part;
use tokio::io::{BufReader, split};

use crate::frame::{
    self, Frame, Hello, NodeInfo, Refused, VERSION, WINDOW_LEN, Welcome, Writer, invalid_data,
};
use crate::legacy::TablePush;
use crate::mode::Mode;
use crate::node::Ha;

/// The interval at which an idle stream checks its term and its heartbeat.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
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
/// How long the master waits for new records to carry an advanced commit point before it sends a
/// heartbeat instead.
const COMMIT_POINT_DELAY: Duration = Duration::from_millis(5);
/// How long new records accumulate for a learner. No send waits for a learner, and small batches would
/// cost the leader as much CPU time as those of a voter.
const LEARNER_BATCH_DELAY: Duration = Duration::from_millis(20);

static CONNECTIONS: AtomicU64 = AtomicU64::new(1);

impl Ha {
    /// Serves a connection until it closes or this replica shuts down. `first` is the first frame,
    /// if the election has already authenticated the connection.
    /// Returns the peer's role if the connection was a role probe.
    pub(crate) async fn serve(&self, first: Option<Frame>, mut stream: Stream) -> Option<NodeInfo> {
        let from = stream.peer_addr().to_string();
        let serving = async {
            let first =
                if first.is_some() { first } else { self.0.auth.accept(&mut stream).await? };
            match first {
                None => {}
                Some(Frame::NodeInfo(info)) => {
                    frame::write(&mut stream, &Frame::NodeInfo(self.node_info())).await?;
                    return Ok(Some(info));
                }
                Some(Frame::Fetch(fetch)) => self.send_range(&mut stream, fetch).await?,
                Some(Frame::Hello(hello)) => match self.validate_hello(&hello).await? {
                    Ok(epochs) if hello.recovers_state => {
                        Box::pin(self.welcome(&mut stream, &hello, epochs)).await?;
                    }
                    Ok(epochs) => Box::pin(self.replicate_to(stream, &hello, epochs)).await?,
                    Err(refused) => {
                        self.log_refusal(&hello, &refused);
                        frame::write(&mut stream, &Frame::Refused(refused)).await?;
                    }
                },
                _ => {
                    return Err(invalid_data(
                        "the connection did not start with a valid handshake",
                    ));
                }
            }
            Ok(None)
        };
        let Either::Right(served) = race(self.0.ended.stopped(), serving).await else {
            return None;
        };
        served
            .inspect_err(|error| tracing::info!(from, %error, "a replication connection ended"))
            .ok()?
    }

    fn log_refusal(&self, hello: &Hello, refused: &Refused) {
        let (slave, cause) = (hello.address.as_str(), refused.cause.as_str());
        if let Mode::Group(_) = self.0.mode {
            // Followers retry until the elected leader has started.
            tracing::debug!(slave, cause, "refused a follower; it will retry");
        } else if let Some(suppressed) = self.0.refusal_log.admit(self.0.handles.clock.monotonic())
        {
            if hello.recovers_tail {
                // The roles are reversed here, so only the master logs the cause.
                tracing::info!(master = hello.address, "sent no log tail to a starting master");
            } else if refused.begin_at.is_some() {
                tracing::info!(slave, cause, suppressed, "a slave will replicate the whole log");
            } else {
                tracing::warn!(slave, cause, suppressed, "refused a slave");
            }
        }
    }

    /// Validates a follower's handshake, and returns the epochs that its log was compared with.
    async fn validate_hello(&self, hello: &Hello) -> io::Result<Result<Epochs, Refused>> {
        let config = &self.0.config;
        let refuse = |cause: String| Ok(Err(Refused::new(cause)));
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
            return Ok(Err(Refused::not_leader()));
        }
        if hello.recovers_state {
            return match self.0.started.is_stopped() {
                true => Ok(Ok(self.state().epochs.clone())),
                false => refuse("the slave is still starting".into()),
            };
        }
        if !hello.recovers_tail && !self.0.started.is_stopped() {
            return refuse("the master is still starting".into());
        }
        let is_member = self.0.mode.election().map(|election| election.knows(hello.id as u64));
        if is_member == Some(false) {
            return refuse(
                "the follower is not a member of the replica group; add it with \
                 `hotfire replica add`"
                    .into(),
            );
        }
        if config.leads && self.0.replicas.is_deposed() {
            return refuse("the contacted broker is no longer the leader".into());
        }
        if let Some(refused) = self.refuse_foreign(hello) {
            return Ok(Err(refused));
        }
        // A starting master has not registered yet. It only reads, so it is served but not stored.
        let is_admitted = self.admits_replica(hello).await;
        if !is_admitted && !hello.recovers_tail {
            return refuse(format!(
                "the slave {} has a new address, and is not registered with the master's name \
                 servers; correct namesrvAddr, unless its store is a copy for another cluster",
                hello.address
            ));
        }
        if config.leads && self.state().epochs.is_empty() {
            self.begin_epoch().await.map_err(io::Error::other)?;
            self.establish_identity().await;
        }
        let own = self.provenance();
        if is_admitted && !hello.ha_address.is_empty() && !own.is_foreign_to(&hello.provenance()) {
            let saved = self.update_state(|state| state.add_peer(&hello.ha_address));
            saved.await.map_err(io::Error::other)?;
        }
        let epochs = self.state().epochs.clone();
        let (first, end) = (self.0.store.min_offset().0, self.0.store.replicated_to());
        if hello.first == hello.end {
            if hello.end == first {
                return Ok(Ok(epochs));
            }
            let cause =
                format!("the slave's empty log must start at the master's start offset, {first}");
            if config.leads && !hello.epochs.is_empty() {
                // A slave that has replicated can have queue offsets without any record.
                return self.refuse_log(cause).await.map(Err);
            }
            return Ok(Err(Refused { begin_at: Some(first), ..Refused::new(cause) }));
        }
        let common = epochs.common(end, &hello.epochs, hello.end);
        if config.leads && common.is_some_and(|common| self.record_fork(hello, common)) {
            return refuse("the master is still recording where the slave's log diverges".into());
        }
        // The master forgets expired epochs, but a member with the log's id shares its history.
        let is_related =
            common.is_some() || is_member == Some(true) && own.shares_id(&hello.provenance());
        if config.leads && is_related && hello.end <= first && common != Some(first) {
            let cause = format!("retention has deleted the master's log up to {first}");
            return self.refuse_log(cause).await.map(Err);
        }
        match common {
            Some(common) if common < hello.first && config.leads => {
                let cause = describe_gap(true, common, first, hello.first);
                // An older follower cannot replace its log, so it must only report the cause.
                Ok(Err(Refused { begin_at: None, ..self.refuse_log(cause).await? }))
            }
            Some(common) if !config.leads && common < first.max(hello.first) => {
                refuse(describe_gap(false, common, first, hello.first))
            }
            Some(common) if common < hello.end => {
                let cause =
                    format!("the slave's log diverges from the master's at offset {common}");
                Ok(Err(Refused { divergence: Some((epochs, end)), ..Refused::new(cause) }))
            }
            Some(_) => Ok(Ok(epochs)),
            // The roles are reversed here, so the advice below would name the wrong store.
            None if hello.recovers_tail => {
                refuse("this slave has no log tail for the starting master".into())
            }
            None => refuse(format!(
                "the slave's log has another history than the master's; if the master of a pair \
                 has lost its disk, stop it and run `hotfire replica promote {}`. Otherwise move the \
                 slave's store aside and restart it with an empty store",
                config.name
            )),
        }
    }

    /// Returns the refusal that makes a follower begin a new log at the start of this log.
    async fn refuse_log(&self, cause: String) -> io::Result<Refused> {
        let expired = self.expired_offsets(0, true).await?;
        Ok(Refused {
            begin_at: Some(expired.position),
            store: Some(Box::new(self.provenance())),
            log_start: self.0.store.log_start(),
            expired: Some(Box::new(expired)),
            ..Refused::new(cause)
        })
    }

    /// Accepts a follower and sends a snapshot if it needs one. Returns the timeout for the
    /// follower's first acknowledgement.
    async fn welcome(
        &self,
        to: &mut Stream,
        hello: &Hello,
        epochs: Epochs,
    ) -> io::Result<Duration> {
        let (config, end) = (&self.0.config, Some(self.0.store.replicated_to()));
        let mut peers = self.state().confirmed_peers();
        peers.push(config.ha_address.clone());
        let (sync, address) = (config.copies.is_some(), config.address.clone());
        let (tables, is_chunked) = (&self.0.tables, self.uses_chunks(hello.record_version));
        let is_needed = match hello.summary.as_ref().map(|it| tables.must_send_snapshot(it)) {
            Some(Ok(is_needed)) => is_needed,
            Some(Err(cause)) => {
                frame::write(to, &Frame::Refused(Refused::new(cause.clone()))).await?;
                return Err(io::Error::other(cause));
            }
            None => hello.recovers_state && end > Some(0) && tables.state_defect().is_none(),
        };
        let whole = match &hello.summary {
            Some(summary) if !is_chunked => tables.snapshot_for(summary).await,
            _ => None,
        };
        let welcome = Welcome {
            epochs,
            sync,
            address,
            peers,
            end,
            snapshot_follows: Some(is_needed || whole.is_some()),
            expired: Some(self.expired_offsets(hello.first, hello.first == hello.end).await?),
            record_version: tables.record_version(),
            log_start: self.0.store.log_start(),
            log_id: self.log_id(),
        };
        frame::write(to, &Frame::Welcome(welcome)).await?;
        match whole {
            Some(snapshot) => frame::write(to, &Frame::Snapshot(snapshot)).await?,
            None if !is_needed => return Ok(config.silence_max),
            None if is_chunked => self.send_chunks(to, hello.record_version).await?,
            None => return Err(io::Error::other("failed to create a snapshot")),
        }
        Ok(config.snapshot_time_max())
    }

    /// Streams the log to a follower and processes its acknowledgements until the connection ends.
    async fn replicate_to(
        &self,
        mut stream: Stream,
        hello: &Hello,
        epochs: Epochs,
    ) -> io::Result<()> {
        let last_epoch = epochs.last();
        let base = self.0.tables.state_base();
        let first_ack_within = self.welcome(&mut stream, hello, epochs).await?;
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
            self.record_follower_version(hello);
            replicas.join(connection, hello.id, &hello.address, hello.end);
            tracing::info!(slave = hello.address, from = hello.end, "a slave connected");
        }
        let receiving = async {
            let (mut timeout, mut commits) = (first_ack_within, None::<(bytes::Bytes, u64)>);
            loop {
                let received = self.0.handles.within(timeout, frame::read(&mut from)).await;
                timeout = self.0.config.silence_max;
                match received? {
                    Frame::Ack { appended, held, is_full } => {
                        acked.raise_to(appended);
                        if !hello.recovers_tail
                            && !replicas.ack(connection, appended, held, is_full)
                        {
                            let cause = "the slave acknowledged data that was never sent, or has \
                                         reconnected";
                            return Err(invalid_data(cause));
                        }
                    }
                    Frame::Expired(theirs) => {
                        self.0.store.adopt_expired_offsets(&theirs).await?;
                        self.compare_queues(&hello.address, theirs);
                        // The slave's first acknowledgement is still to come.
                        timeout = first_ack_within;
                    }
                    // Each frame contains all pending commits of the follower.
                    Frame::Commits(text) => commits = Some((text, acked.reached())),
                    _ => return Err(io::ErrorKind::InvalidData.into()),
                }
                commits.take_if(|(text, end)| self.0.tables.try_take_commits(text, *end));
                if self.0.config.leads && self.0.tables.state_base() != base {
                    return Err(io::Error::other("the leader's state has a new base"));
                }
            }
        };
        let sending = self.stream_log(&mut to, connection, hello, last_epoch, &acked);
        let (Either::Left(ended) | Either::Right(ended)) = race(receiving, sending).await;
        if !hello.recovers_tail {
            replicas.leave(connection);
            let cause = ended.as_ref().err().map(tracing::field::display);
            tracing::warn!(slave = hello.address, from = hello.end, cause, "a slave disconnected");
        }
        ended
    }

    /// Sends the log until the connection fails. `last_epoch` is the last epoch that the follower knows.
    async fn stream_log(
        &self,
        to: &mut Writer,
        connection: u64,
        hello: &Hello,
        last_epoch: Option<Epoch>,
        acked: &Watermark,
    ) -> io::Result<()> {
        let Self(shared) = self;
        let epoch = last_epoch.map_or(0, |epoch| epoch.number);
        let (store, clock) = (&shared.store, &shared.handles.clock);
        let (from, mut at) = (hello.end, hello.end);
        let (mut sent_commit_point, mut heartbeat_at) = (None, clock.monotonic());
        let mut legacy = (hello.summary.is_none() && !hello.recovers_tail).then(TablePush::default);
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
            if shared.mode.term().is_some_and(|term| Epochs::of_term(term) != epoch) {
                return Err(io::Error::other("a new term has started"));
            }
            // A slave that sends its log tail can begin to follow another master meanwhile.
            if hello.recovers_tail && self.state().epochs.last() != last_epoch {
                return Err(io::Error::other("this slave has followed another master"));
            }
            let is_last = part.is_none();
            if let Some(legacy) = &mut legacy {
                legacy.before_batch(shared, to).await?;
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
                    frame::write(to, &Frame::Corrupt { from, to: end }).await?;
                    at = end;
                }
                None => {}
            }
            let now = clock.monotonic();
            if let Some(legacy) = &mut legacy {
                legacy.after_batch(shared, to, at).await?;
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
                let end = store.appended().reached();
                frame::write(to, &Frame::Heartbeat { commit_point, end }).await?;
                (sent_commit_point, heartbeat_at) =
                    (Some(commit_point), now + shared.config.heartbeat);
            }
            let is_sealed = shared.sealed.is_stopped();
            if is_sealed && at >= store.appended().reached() {
                frame::write(to, &Frame::Stopped).await?;
                // The slave closes the connection once it has saved the end of its log.
                return std::future::pending().await;
            }
            let committed = async {
                let _ = store.visible().wait(commit_point + 1).await;
                clock.sleep(COMMIT_POINT_DELAY).await;
            };
            tokio::select! {
                biased;
                more = store.readable().wait(readable + 1) => more.map_err(io::Error::other)?,
                () = committed => {}
                () = shared.sealed.stopped(), if !is_sealed => {}
                () = clock.sleep(IDLE_INTERVAL) => {}
            }
            if self.election().is_some_and(|election| election.is_learner(hello.id as u64)) {
                clock.sleep(LEARNER_BATCH_DELAY).await;
            }
        }
    }
}

/// Explains why a peer cannot resume at `common`, the offset up to which both logs are identical.
/// That offset precedes the start of one log. Unless this node `leads`, the peer is a starting
/// master, which may have the only complete store.
fn describe_gap(leads: bool, common: u64, own_first: u64, peer_first: u64) -> String {
    if leads {
        format!(
            "the slave's log diverges from the master's at offset {common}, and cannot be \
             truncated there because it starts at {peer_first}; if the master was restored, stop it \
             and promote the slave. Otherwise, move the slave's store aside and restart it with an \
             empty store"
        )
    } else {
        format!(
            "the logs are identical only up to offset {common}, but the slave's starts at \
             {own_first} and the master's at {peer_first}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_master_advises_emptying_the_store_of_its_peer() {
        let master = describe_gap(true, 100, 0, 200);
        assert!(
            master.contains("it starts at 200;") && master.ends_with("empty store"),
            "{master}"
        );
        let slave = describe_gap(false, 100, 0, 200);
        assert!(slave.ends_with("the slave's starts at 0 and the master's at 200"), "{slave}");
    }
}
