//! Pulls from several queues concurrently over one connection.

use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use acl::{Credentials, Signer};
use bytes::Bytes;
use message::QueueOffset;
use protocol::body::SubscriptionData;
use protocol::header::{PullMessageRequestHeader, PullMessageResponseHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode, slow_bucket};
use runtime::{Boxed, Clock, Monotonic, Net};

use super::connection::BufferedConnection;
use super::error::PipelineError;
use crate::applications::subscription::Subscription;

/// The connection timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The read buffer size. It is large because each response contains many messages.
const READ_BUFFER_SIZE: usize = 256 * 1024;

/// The `sysFlag` bit indicating that a pull request includes its subscription.
const SUBSCRIPTION: i32 = 4;

/// The settings shared by all requests of a [`PullPipeline`].
#[derive(Clone, Debug)]
pub struct PullPipelineConfig {
    /// The consumer group name.
    pub group: String,
    /// The topic to pull from.
    pub topic: String,
    /// The broker name.
    pub broker_name: String,
    /// The maximum number of messages requested in one pull.
    pub count_max: u32,
}

/// A range of offsets to read from one queue. Each lane has at most one pull in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PullLane {
    /// The queue ID.
    pub queue_id: u32,
    /// The next offset to pull.
    pub next: QueueOffset,
    /// The offset at which reading stops.
    pub end: QueueOffset,
}

/// The messages returned by one pull.
#[derive(Clone, Debug)]
pub struct PullPage {
    /// The queue ID.
    pub queue_id: u32,
    /// The offset that was requested.
    pub from: QueueOffset,
    /// The offset for the next pull.
    pub next: QueueOffset,
    /// The concatenated message records. See [`message::record`].
    pub records: Bytes,
    /// The time from encoding the request to reading the response.
    pub latency: Duration,
}

impl PullPage {
    /// Counts the records by following their length prefixes, without decoding them.
    pub fn count(&self) -> u64 {
        let (mut rest, mut count) = (&self.records[..], 0);
        while let Some(len) = rest.first_chunk().map(|len| u32::from_be_bytes(*len) as usize)
            && let Some(after) = rest.get(len.max(1)..)
        {
            (rest, count) = (after, count + 1);
        }
        count
    }
}

/// A connection that pulls from several queues of one broker concurrently.
pub struct PullPipeline {
    connection: BufferedConnection,
    clock: Clock,
    config: PullPipelineConfig,
    wanted: SubscriptionData,
}

impl PullPipeline {
    /// Connects to the broker at `address`.
    ///
    /// # Errors
    /// See [`Net::connect`].
    pub async fn connect(
        net: &Net,
        clock: &Clock,
        address: &str,
        config: PullPipelineConfig,
    ) -> Result<Self, PipelineError> {
        let stream = net.connect(address, CONNECT_TIMEOUT).await?;
        let wanted = Subscription::all(&*config.topic).data(0);
        Ok(Self {
            connection: BufferedConnection::new(stream, READ_BUFFER_SIZE),
            clock: clock.clone(),
            config,
            wanted,
        })
    }

    /// Sets the credentials used to sign requests, for brokers that have ACL enabled.
    #[must_use]
    pub fn signed(mut self, credentials: Option<Credentials>) -> Self {
        self.connection.signer = credentials.map(Signer::new);
        self
    }

    /// Sets the subscription filter. Only the broker applies it; the pipeline does not filter
    /// again.
    #[must_use]
    pub fn wanting(mut self, wanted: &Subscription) -> Self {
        self.wanted = wanted.data(0);
        self
    }

    /// Reads every lane to its end offset, calling `page` for each response that contains messages.
    ///
    /// A lane stops early if the broker has no more messages or rejects the pull. The returned
    /// lanes contain the offsets that were reached. A pull that fails because the broker's bucket is
    /// slow or unavailable is first repeated for a minute.
    ///
    /// # Errors
    /// Returns an error if the connection fails or a response is malformed.
    pub async fn run(
        &mut self,
        lanes: Vec<PullLane>,
        mut page: impl FnMut(PullPage),
    ) -> Result<Vec<PullLane>, PipelineError> {
        let mut lanes: Vec<Lane> = lanes
            .into_iter()
            .map(|at| Lane { at, sent_at: None, ended: false, failed_at: None, backoff: None })
            .collect();
        poll_fn(|context| self.step(context, &mut lanes, &mut page)).await?;
        Ok(lanes.into_iter().map(|lane| lane.at).collect())
    }

    fn step(
        &mut self,
        context: &mut Context<'_>,
        lanes: &mut [Lane],
        page: &mut impl FnMut(PullPage),
    ) -> Poll<Result<(), PipelineError>> {
        loop {
            for lane in lanes.iter_mut() {
                if lane
                    .backoff
                    .as_mut()
                    .is_some_and(|sleep| sleep.as_mut().poll(context).is_ready())
                {
                    lane.backoff = None;
                }
            }
            self.encode_pulls(lanes);
            if !lanes.iter().any(Lane::is_waiting) {
                return Poll::Ready(Ok(()));
            }
            let wrote = self.connection.write(context)?;
            let read = self.connection.read(context)?;
            while let Some(frame) = self.connection.frame()? {
                let command = frame.decode()?;
                if command.is_response() {
                    self.take(command, lanes, page)?;
                }
            }
            if !wrote && !read {
                return Poll::Pending;
            }
        }
    }

    /// Encodes a pull for every unfinished lane that has no request in flight. The lane's index is
    /// used as the request's `opaque`.
    fn encode_pulls(&mut self, lanes: &mut [Lane]) {
        let now = self.clock.monotonic();
        for (number, lane) in lanes.iter_mut().enumerate() {
            if lane.is_waiting() || lane.ended || lane.at.next >= lane.at.end {
                continue;
            }
            let header = PullMessageRequestHeader {
                consumer_group: self.config.group.clone(),
                topic: self.config.topic.clone(),
                queue_id: lane.at.queue_id as i32,
                queue_offset: lane.at.next.0 as i64,
                max_msg_nums: self.config.count_max as i32,
                sys_flag: SUBSCRIPTION,
                subscription: Some(self.wanted.sub_string.clone()),
                expression_type: Some(self.wanted.expression_type.clone()),
                broker_name: Some(self.config.broker_name.clone()),
                ..PullMessageRequestHeader::default()
            };
            let mut command = RemotingCommand::request(RequestCode::PULL_MESSAGE, &header);
            command.opaque = number as i32;
            let start = self.connection.out.len();
            command.encode(&mut self.connection.out);
            self.connection.sign(start);
            lane.sent_at = Some(now);
        }
    }

    fn take(
        &mut self,
        response: RemotingCommand,
        lanes: &mut [Lane],
        page: &mut impl FnMut(PullPage),
    ) -> Result<(), PipelineError> {
        let opaque = response.opaque;
        let lane = usize::try_from(opaque).ok().and_then(|number| lanes.get_mut(number));
        let sent_at = lane.and_then(|lane| Some((lane.sent_at.take()?, lane)));
        let (sent_at, lane) = sent_at.ok_or(PipelineError::Opaque { opaque })?;
        let header = response.header::<PullMessageResponseHeader>().ok();
        let next = header.map(|header| QueueOffset(header.next_begin_offset.max(0) as u64));
        let code = response.response_code();
        if slow_bucket::is_reported(code, response.remark.as_deref().unwrap_or_default()) {
            let now = self.clock.monotonic();
            if now.since(*lane.failed_at.get_or_insert(now)) < slow_bucket::RETRY_TIME_MAX {
                lane.backoff = Some(self.clock.sleep_until(now + slow_bucket::BACKOFF));
                return Ok(());
            }
        }
        lane.failed_at = None;
        let moves = code == ResponseCode::SUCCESS || code == ResponseCode::PULL_RETRY_IMMEDIATELY;
        let Some(next) = next.filter(|next| moves && *next > lane.at.next) else {
            lane.ended = true;
            return Ok(());
        };
        let from = std::mem::replace(&mut lane.at.next, next);
        if code == ResponseCode::SUCCESS {
            let latency = self.clock.monotonic().since(sent_at);
            let (queue_id, records) = (lane.at.queue_id, response.body);
            page(PullPage { queue_id, from, next, records, latency });
        }
        Ok(())
    }
}

/// The state of a lane during a run.
struct Lane {
    at: PullLane,
    /// The time at which the in-flight pull was encoded, or `None` if no pull is in flight.
    sent_at: Option<Monotonic>,
    ended: bool,
    /// The time at which the current pull first failed because of the bucket.
    failed_at: Option<Monotonic>,
    backoff: Option<Boxed<'static, ()>>,
}

impl Lane {
    fn is_waiting(&self) -> bool {
        self.sent_at.is_some() || self.backoff.is_some()
    }
}
