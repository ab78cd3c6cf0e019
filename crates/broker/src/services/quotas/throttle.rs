//! Finds the buckets of a request, delays or rejects the request, and counts both.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use message::{group, topic};
use protocol::RemotingCommand;
use protocol::body::{Quota, QuotaKind};
use remoting::Connection;
use runtime::Monotonic;
use runtime::sync::Mutex;
use state::Quotas;

use crate::base::counters::group_events::Hindrance;
use crate::base::counters::throttled::Action;
use crate::base::{Permit, Refusal};
use crate::log::{Replica, deref_to_replica};
use crate::services::quotas::bucket::Bucket;
use crate::services::quotas::meters::{DEBT_MAX, Excess, Measure, Meter, Meters, Usage};
use crate::services::quotas::shares::{Reservation, Shares};

/// The number of buckets from which the unused ones are removed.
const SWEEP_MIN: usize = 1_024;
/// The shortest sleep of a waiting read, which is the resolution of timers.
const SLEEP_MIN: Duration = Duration::from_millis(1);
/// The longest sleep while another read of the group may return the tokens that it has reserved.
const REFUND_INTERVAL: Duration = Duration::from_millis(10);

/// The names that a request is charged to. An empty name has no quota.
#[derive(Clone, Copy)]
pub(crate) struct Tenant<'a> {
    pub(crate) topic: &'a str,
    /// The access key of the request. Followers and the gRPC endpoint forward it.
    pub(crate) account: &'a str,
    /// The producer group of a send, or the consumer group of a read.
    pub(crate) group: &'a str,
}

impl<'a> Tenant<'a> {
    /// Returns the tenant of a request that access control has allowed.
    pub(crate) fn of(request: &'a RemotingCommand, topic: &'a str, group: &'a str) -> Self {
        Self { topic, account: acl::claimed_access_key(request).unwrap_or_default(), group }
    }
}

/// A read that may wait for its quota.
pub(crate) struct WaitingRead<'a> {
    pub(crate) connection: &'a Connection,
    pub(crate) permit: &'a Permit,
    /// The end of the long poll.
    pub(crate) deadline: Monotonic,
    /// False if the caller repeats the read after a rejection, so that no client sees the error.
    pub(crate) is_final: bool,
    /// True if the caller has already waited for the quota.
    pub(crate) was_delayed: bool,
    /// False if the read is expected to find no messages.
    pub(crate) reserves: bool,
}

/// The token buckets of one replication role.
pub(crate) struct Throttle {
    replica: Replica,
    /// The start of the role. Buckets are empty then, because the previous leader may have just
    /// spent their tokens.
    started: Monotonic,
    buckets: Mutex<Buckets>,
    shares: Mutex<Shares>,
    /// For each topic, account and group, a fair lock that orders its waiting reads.
    read_queues: Mutex<BTreeMap<[String; 3], Weak<ReadQueue>>>,
}

deref_to_replica!(Throttle.replica);

type ReadQueue = tokio::sync::Mutex<()>;

#[derive(Default)]
struct Buckets {
    /// The buckets, each with its last rate.
    all: BTreeMap<(QuotaKind, Measure, String), (Arc<Bucket>, u64)>,
    /// The number of buckets that remained after the last sweep.
    swept_len: usize,
}

impl Throttle {
    pub(crate) fn new(replica: Replica) -> Self {
        Self {
            started: replica.clock.monotonic(),
            replica,
            buckets: Mutex::default(),
            shares: Mutex::default(),
            read_queues: Mutex::default(),
        }
    }

    /// Returns the limits of a tenant's sends, or `None` if there are none. A send to a retry topic
    /// has none, because clients use it as a send-back.
    pub(crate) fn send_meters(&self, quotas: &Quotas, tenant: Tenant<'_>) -> Option<Meters> {
        if topic::is_retry(tenant.topic) {
            return None;
        }
        self.meters(quotas, tenant, &[Measure::SendMessages, Measure::SendBytes])
    }

    /// Charges a send that is stored. Returns the time until which its response must be held.
    pub(crate) fn charge_send(
        &self,
        meters: &Meters,
        usage: Usage,
        now: Monotonic,
    ) -> Option<Monotonic> {
        let excess = meters.charge(usage, now)?;
        runtime::sometimes!("broker: a quota delayed a send");
        self.count(excess, Action::Delayed);
        Some(now + excess.debt.min(Quota::HOLD_MAX))
    }

    /// Counts a rejected send. Returns its response, which must be held for
    /// [`Quota::REJECTION_HOLD`], because RocketMQ's clients would repeat the send without a backoff.
    pub(crate) fn reject_send(&self, excess: Excess<'_>, usage: Usage) -> Refusal {
        runtime::sometimes!("broker: a quota rejected a send");
        self.count(excess, Action::Rejected);
        Refusal {
            retry_hold_ms: Some(excess.hold_ms(usage)),
            ..excess.refusal(Quota::REJECTION_HOLD)
        }
    }

    /// Waits until a tenant may read, and reserves tokens for the response. The waiting reads of one
    /// tenant proceed in arrival order, so they cannot starve each other.
    ///
    /// # Errors
    /// Returns FLOW_CONTROL if the deadline passes, the role ends or a leadership transfer begins first.
    pub(super) async fn admit_read(
        &self,
        tenant: Tenant<'_>,
        read: WaitingRead<'_>,
    ) -> Result<Reservation, Refusal> {
        let (meter, debt) = match self.try_read(tenant, read.reserves) {
            Ok(reservation) => {
                if read.was_delayed
                    && let Some(meters) = self.read_meters(tenant)
                    && let Some(meter) = meters.0.iter().min_by_key(|meter| meter.rate)
                {
                    self.count(Excess { meter, debt: Duration::ZERO }, Action::Delayed);
                }
                return Ok(reservation);
            }
            Err(exceeded) => exceeded,
        };
        let begun = self.clock.monotonic();
        let excess = Excess { meter: &meter, debt };
        if self.state().groups.get(tenant.group).is_some() {
            let Meter { kind, name, rate, .. } = excess.meter;
            let cause = format!(
                "the quota of {} {name} limits the group's reads to {rate} bytes per second",
                kind.name()
            );
            self.machine.group_events.update(tenant.group, |events| {
                events.throttled = Some(Hindrance { at: begun, cause })
            });
        }
        if begun < read.deadline
            && let Some(reservation) = Box::pin(self.wait_to_read(tenant, &read)).await
        {
            runtime::sometimes!("broker: a quota delayed a read");
            self.count(excess, Action::Delayed);
            return Ok(reservation);
        }
        if read.is_final {
            self.count(excess, Action::Rejected);
        }
        Err(excess.refusal(self.clock.monotonic().since(begun)))
    }

    /// Admits a read, or returns the strictest limit and the time until that limit admits the read.
    pub(super) fn try_read(
        &self,
        tenant: Tenant<'_>,
        reserves: bool,
    ) -> Result<Reservation, (Meter, Duration)> {
        let Some(Meters(meters)) = self.read_meters(tenant) else {
            return Ok(Reservation::default());
        };
        let now = self.clock.monotonic();
        let mut shares = self.shares.lock();
        let waits = meters.iter().map(|meter| (meter, shares.wait(meter, tenant.group, now)));
        let longest = waits.max_by_key(|(_, wait)| *wait);
        match longest {
            Some((meter, wait)) if !wait.is_zero() => Err((meter.clone(), wait)),
            _ if reserves => Ok(shares.reserve(&meters, tenant.group, now)),
            _ => Ok(Reservation::default()),
        }
    }

    /// Queues a read until it is admitted. Returns `None` if its connection or [`Self::hold_until`]
    /// ends first.
    async fn wait_to_read(
        &self,
        tenant: Tenant<'_>,
        read: &WaitingRead<'_>,
    ) -> Option<Reservation> {
        let _held = (read.permit.pause(), read.connection.suspend());
        let queue = self.read_queue(tenant);
        let admitted = async {
            let _first = queue.lock().await;
            loop {
                let (meter, wait) = match self.try_read(tenant, read.reserves) {
                    Ok(reservation) => return reservation,
                    Err(exceeded) => exceeded,
                };
                let is_reading = self.shares.lock().is_reading(&meter, tenant.group);
                let sleep_max = if is_reading { REFUND_INTERVAL } else { Quota::RECHECK_INTERVAL };
                self.clock.sleep(wait.clamp(SLEEP_MIN, sleep_max)).await;
            }
        };
        tokio::select! {
            biased;
            reservation = admitted => Some(reservation),
            () = read.connection.closed() => None,
            () = self.hold_until(read.deadline) => None,
        }
    }

    fn read_queue(&self, tenant: Tenant<'_>) -> Arc<ReadQueue> {
        let key = [tenant.topic, tenant.account, tenant.group].map(str::to_owned);
        let mut queues = self.read_queues.lock();
        if let Some(queue) = queues.get(&key).and_then(Weak::upgrade) {
            return queue;
        }
        if queues.len().is_multiple_of(SWEEP_MIN) {
            queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = Arc::new(ReadQueue::new(()));
        queues.insert(key, Arc::downgrade(&queue));
        queue
    }

    /// Charges the records of a response to their reader.
    pub(super) fn charge_read(&self, tenant: Tenant<'_>, reservation: Reservation, bytes: u64) {
        if bytes > 0
            && let Some(meters) = self.read_meters(tenant)
        {
            let now = self.clock.monotonic();
            let mut shares = self.shares.lock();
            // After a slow read, a later refund would cancel the charge instead of the reservation.
            drop(reservation);
            meters.charge(Usage { messages: 0, bytes }, now);
            for meter in &meters.0 {
                shares.charge(meter, tenant.group, bytes, now);
            }
        }
    }

    /// Sleeps until `until`. Returns early if the role ends or a leadership transfer begins,
    /// because both wait for the requests in flight.
    pub(crate) async fn hold_until(&self, until: Monotonic) {
        tokio::select! {
            biased;
            () = self.draining.stopped() => {}
            () = self.pause.begun() => {}
            () = self.clock.sleep_until(until) => {}
        }
    }

    fn count(&self, excess: Excess<'_>, action: Action) {
        self.activity.lock().throttled.record(excess.meter.kind, &excess.meter.name, action);
    }

    fn read_meters(&self, tenant: Tenant<'_>) -> Option<Meters> {
        self.meters(&self.state().quotas, tenant, &[Measure::ReadBytes])
    }

    fn meters(&self, quotas: &Quotas, tenant: Tenant<'_>, measures: &[Measure]) -> Option<Meters> {
        let mut meters = Vec::new();
        for (kind, name) in [
            (QuotaKind::Topic, tenant.topic),
            (QuotaKind::Account, tenant.account),
            (QuotaKind::Group, tenant.group),
        ] {
            if name.is_empty() || !quotas.has_kind(kind) {
                continue;
            }
            let own = quotas.get(kind, name);
            let patterns = quotas.patterns(kind, name);
            for measure in measures {
                let default = patterns.iter().copied().filter(|_| has_default(kind, name));
                let rate = own.into_iter().chain(default).find_map(|it| measure.limit_in(it));
                meters.extend(rate.map(|rate| self.meter(kind, name, *measure, rate)));
            }
        }
        (!meters.is_empty()).then_some(Meters(meters))
    }

    fn meter(&self, kind: QuotaKind, name: &str, measure: Measure, rate: u64) -> Meter {
        // A client chooses the name of its producer group, which can have any length.
        let name: String = name.chars().take(Quota::NAME_LEN_MAX).collect();
        let (now, mut buckets) = (self.clock.monotonic(), self.buckets.lock());
        if buckets.all.len() >= SWEEP_MIN.max(2 * buckets.swept_len) {
            buckets.all.retain(|_, (it, _)| Arc::strong_count(it) > 1 || !it.is_full(now));
            buckets.swept_len = buckets.all.len();
        }
        let entry = buckets.all.entry((kind, measure, name.clone()));
        let (bucket, last_rate) = entry.or_insert_with(|| (Bucket::new(self.started).into(), rate));
        if std::mem::replace(last_rate, rate) != rate {
            // Correcting a limit that was far too low must take effect at once.
            bucket.limit_debt(now + DEBT_MAX / 2);
        }
        Meter { kind, name, measure, rate, bucket: bucket.clone() }
    }
}

/// Returns true if the quota named `*` applies to `name`.
fn has_default(kind: QuotaKind, name: &str) -> bool {
    match kind {
        QuotaKind::Topic => {
            !(topic::is_system(name)
                || topic::is_retry(name)
                || topic::is_dead_letter(name)
                || name.ends_with(topic::REPLY_SUFFIX)
                || name == topic::TRACE)
        }
        QuotaKind::Group => !group::is_system(name) && !group::BUILT_IN.contains(&name),
        _ => true,
    }
}
