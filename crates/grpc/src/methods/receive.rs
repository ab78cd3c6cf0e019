//! ReceiveMessage.
//!
//! A call for one broker waits in a pop. A call for several brokers waits with notifications, which
//! lease nothing, and pops when a broker has a message. So does a call whose pop cannot wait.
//! Messages that were popped for a cancelled call are returned to the group.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use message::record::{View, views};
use protocol::body::{Quota, SubscriptionData};
use protocol::header::{
    NotificationRequestHeader, NotificationResponseHeader, PopMessageRequestHeader,
};
use protocol::{Cause, Language, RemotingCommand, RequestCode, ResponseCode};
use runtime::Monotonic;
use runtime::sync::{Either, Stop, race};

use super::group_age::GroupAge;
use super::pop::{self, COUNT_MAX, PLAIN_COUNT_MAX, RESPONSE_TIMEOUT};
use super::request::CallError;
use super::{keepalive, lease, names, route};
use crate::budget::{self, Charge, MESSAGE_OVERHEAD, Purpose};
use crate::call::{Call, Failure, Target, malformed, status_of};
use crate::convert::outbound::{self, Recipient};
use crate::framing::{self, ReadError};
use crate::handles::{NODE_PUSH_PREFIX, ReceiptHandle};
use crate::proto::{
    Code, FilterKind, Message, ReceiveMessageRequest, ReceiveMessageResponse, Status, Time,
};
use crate::renewals::{LEASE, Lease};
use crate::responder::Responder;
use crate::typed::{PopOutcome, TypedPop};

/// The wait of a request that specifies none.
const WAIT_DEFAULT: Duration = Duration::from_secs(20);
/// The maximum wait of one notification. A notification cannot be cancelled, so this bounds the
/// number of abandoned notifications at a broker.
const NOTIFICATION_WAIT_MAX: Duration = Duration::from_secs(30);
/// The maximum wait of a call's first notifications at several brokers, of which a busy consumer
/// abandons all but one.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(5);
/// The time before the deadline at which the wait ends.
const WAIT_MARGIN: Duration = Duration::from_millis(100);
/// The same time for a request that specifies no wait. Its deadline is the consumer's await duration
/// plus a request timeout of 3 s by default, of which RocketMQ's proxy also leaves half.
const IMPLICIT_WAIT_MARGIN: Duration = Duration::from_millis(1_500);
/// The backoff after another consumer has taken the messages that a notification reported.
const LOST_RACE_BACKOFF: Duration = Duration::from_millis(1);
/// The length at which encoded messages are written instead of being buffered.
const WRITE_LEN: usize = 256 << 10;
/// The length of the records for which a pop reserves memory, normally and while memory is scarce.
const POP_LEN: usize = 4 << 20;
const SMALL_POP_LEN: usize = 64 << 10;
/// The maximum length of the records of a waiting pop, which are charged only when they arrive.
const WAITING_POP_LEN: usize = 256 << 10;
/// The time for which a call may wait for memory even if it does not wait for messages.
const MEMORY_WAIT_MIN: Duration = Duration::from_secs(1);
/// The `initMode` with which a new group starts near the end of a queue.
const FROM_LAST: i32 = 1;

/// A valid request.
struct Receive<'a> {
    call: &'a Call<'a>,
    /// The header of every pop. `order` depends on the broker's settings of the group.
    pop: PopMessageRequestHeader,
    /// The end of the wait for messages.
    until: Monotonic,
    handle_prefix: &'static str,
    auto_renew: bool,
}

/// The messages of one pop.
struct Popped {
    /// Runs of complete records.
    records: Vec<Bytes>,
    /// The lease of each record.
    leases: Vec<Lease>,
}

impl Popped {
    fn records_len(&self) -> usize {
        self.records.iter().map(Bytes::len).sum()
    }

    /// Changes `charge` to the memory of these messages. Returns false if it is not available.
    fn try_charge(&self, charge: &mut Charge) -> bool {
        charge.try_resize(delivery_cost(self.records_len(), self.leases.len()))
    }
}

/// The result of one pop.
enum Attempt {
    Popped(Popped),
    Empty,
    /// Another pop must follow, with more memory or after a wait for a quota.
    Repeat(Needs),
    /// The pop would have skipped messages, so another pop must follow with the group's age.
    NeedsAge,
    /// The leader does not let the pop wait, so nothing was popped.
    CannotWait,
}

/// The parameters that differ between the pops of a call.
struct PopLimits {
    len_max: usize,
    /// The time for which the pop waits for messages.
    wait: Duration,
    needs: Needs,
}

/// The requirements of the next pop of a call.
#[derive(Clone, Copy, Default)]
struct Needs {
    /// The length of the first record, if an earlier pop had too little memory for it.
    len_min: usize,
    /// The time until which the pop waits for a quota, before it reserves any memory.
    retry_at: Option<Monotonic>,
    /// The group's age on the other brokers, if an earlier pop would have skipped messages.
    age: Option<GroupAge>,
}

/// Streams the available messages, or MESSAGE_NOT_FOUND if none arrives in time.
pub(super) async fn serve(
    call: &Call<'_>,
    request: ReceiveMessageRequest,
    responder: &mut Responder,
) -> Result<Code, CallError> {
    let receive = Receive::parse(call, &request)?;
    loop {
        match deliver(&receive, &request, responder).await {
            Err(CallError::Status(missing)) if missing.code() == Code::TOPIC_NOT_FOUND => {
                let waiting = route::await_topic(call, &receive.pop.topic, receive.until, missing);
                match race(responder.cancelled(), Box::pin(waiting)).await {
                    Either::Left(cancelled) => return Err(cancelled.into()),
                    Either::Right(result) => result?,
                }
            }
            result => return result,
        }
    }
}

/// Pops and streams the messages of an existing topic.
async fn deliver(
    receive: &Receive<'_>,
    request: &ReceiveMessageRequest,
    responder: &mut Responder,
) -> Result<Code, CallError> {
    let (call, link) = (receive.call, receive.call.link);
    let route = link.endpoint.routes.get(&receive.pop.topic).await?;
    // A push consumer has a call in progress for each broker. A simple consumer has only one call.
    let assigned = request.queue.as_ref().and_then(|it| it.broker.as_ref());
    let assigned = assigned.map(|it| &it.name).filter(|_| request.auto_renew);
    let readable = route.0.iter().filter(|it| it.readable > 0).map(|it| &it.name);
    let brokers = readable.filter(|name| assigned.is_none_or(|assigned| assigned == *name));
    let brokers: Vec<&str> = brokers.map(String::as_str).collect();
    if brokers.is_empty() {
        let cause = format!("topic {} has no readable queue on this broker", receive.pop.topic);
        return Err(Status::new(Code::FORBIDDEN, cause).into());
    }
    let mut charge = link.budget.charge(Purpose::Delivery);
    let Some(popped) = receive.next(&brokers, responder, &mut charge).await? else {
        return Err(Status::new(Code::MESSAGE_NOT_FOUND, "no new message").into());
    };
    if popped.records_len() <= WAITING_POP_LEN / 2 {
        link.pop_hints.add_skip();
    }
    if request.auto_renew {
        keepalive::hold(call, &popped.leases);
    }
    let writing = receive.write(&popped, responder, charge);
    let result = link.endpoint.clock.timeout_at(call.deadline + WAIT_MARGIN, writing).await;
    let result = result.unwrap_or(Err(CallError::Cancelled));
    if let Err(error) = &result {
        for lease in &popped.leases {
            link.endpoint.renewals.remove(&call.key(), lease);
        }
        // A consumer that may not read the messages must not pop them again immediately.
        let is_denied = matches!(error, CallError::Status(_));
        let delay = if is_denied { lease::TERMINATION_GRACE } else { Duration::ZERO };
        Box::pin(give_back(call, popped, delay)).await;
    }
    result.map(|()| Code::OK)
}

/// Returns messages that the client has not received to their group.
async fn give_back(call: &Call<'_>, popped: Popped, delay: Duration) {
    runtime::sometimes!("grpc: undelivered messages were returned to their group");
    drop(popped.records);
    lease::give_back(call, popped.leases, delay, lease::Scope::Any).await;
}

/// Adds the cause of a call's first failed pop, because its last pop often only runs out of time.
fn with_first_cause(last: Status, first: Option<Status>) -> Status {
    match first.filter(|first| first.message != last.message) {
        Some(first) => {
            let message = format!("{}; the first attempt failed: {}", last.message, first.message);
            Status::new(last.code(), message)
        }
        None => last,
    }
}

impl<'a> Receive<'a> {
    fn parse(call: &'a Call<'a>, request: &ReceiveMessageRequest) -> Result<Self, Status> {
        let queue = request.queue.as_ref();
        let topic = names::topic(queue.and_then(|it| it.topic.as_ref()))?;
        let invisible = match request.auto_renew {
            true => LEASE,
            false => lease::invisible_time(request.invisible.as_ref())?,
        };
        let filter = request.filter.clone().unwrap_or_default();
        let kind = match filter.kind() {
            FilterKind::Sql => SubscriptionData::SQL92,
            _ => SubscriptionData::TAG,
        };
        let pop = PopMessageRequestHeader {
            consumer_group: names::group(request.group.as_ref())?.to_owned(),
            topic: topic.to_owned(),
            queue_id: queue.filter(|_| request.auto_renew).map_or(-1, |it| it.id),
            max_msg_nums: request.batch_size.clamp(1, COUNT_MAX),
            invisible_time: invisible.as_millis() as i64,
            init_mode: FROM_LAST,
            exp_type: Some(kind.to_owned()),
            exp: Some(filter.expression),
            attempt_id: request.attempt_id.clone(),
            ..PopMessageRequestHeader::default()
        };
        if call.login.is_some() {
            *call.link.group.lock() = Some(pop.consumer_group.clone());
        }
        if topic == call.link.endpoint.reply_topic {
            call.check(RequestCode::POP_MESSAGE, |caller| {
                caller.check_shared_topic(RequestCode::POP_MESSAGE, topic)
            })?;
        }
        let left = call.deadline.since(call.now());
        let wait = match &request.long_polling {
            Some(time) => Duration::from_millis(time.to_ms()).min(left.saturating_sub(WAIT_MARGIN)),
            None => WAIT_DEFAULT.min(left - IMPLICIT_WAIT_MARGIN.min(left / 2)),
        };
        let is_node_push = request.auto_renew && call.language == Language::NODE_JS;
        let handle_prefix = if is_node_push { NODE_PUSH_PREFIX } else { "" };
        Ok(Self {
            call,
            pop,
            handle_prefix,
            auto_renew: request.auto_renew,
            until: call.now() + wait,
        })
    }

    /// Pops messages from one of `brokers`, and waits if there are none.
    async fn next(
        &self,
        brokers: &[&str],
        responder: &mut Responder,
        charge: &mut Charge,
    ) -> Result<Option<Popped>, CallError> {
        let endpoint = &self.call.link.endpoint;
        // The first broker rotates, so that a backlog on one broker does not starve the others.
        let mut broker = brokers[self.call.link.receives.next() as usize % brokers.len()];
        let (mut is_notified, mut first_failure) = (false, None::<Status>);
        loop {
            // A pop is never abandoned, because its leases could not be returned.
            let popped = if brokers.len() == 1 {
                self.pop_or_wait(broker, responder, charge).await?
            } else {
                Box::pin(self.reserve_and_pop(broker, responder, charge)).await?
            };
            let failure = match popped {
                Ok(Some(popped)) => return Ok(Some(popped)),
                Ok(None) => None,
                Err(Failure::Rejected(status)) => return Err(status.into()),
                Err(failure) => Some(failure),
            };
            let is_over = self.call.now() >= self.until && (is_notified || brokers.len() == 1);
            match failure {
                None if is_over => return Ok(None),
                None if is_notified => endpoint.clock.sleep(LOST_RACE_BACKOFF).await,
                None => {}
                Some(failure) if is_over || !self.call.back_off(&self.pop.topic).await => {
                    return Err(with_first_cause(failure.into(), first_failure).into());
                }
                Some(failure) => _ = first_failure.get_or_insert_with(|| failure.into()),
            }
            let notified = tokio::select! {
                biased;
                cancelled = responder.cancelled() => return Err(cancelled.into()),
                () = endpoint.stop.stopped() => None,
                notified = self.wait(brokers) => notified.map_err(Status::from)?,
            };
            let Some(notified) = notified else { return Ok(None) };
            (broker, is_notified) = (notified, true);
        }
    }

    /// Pops the available messages, or waits in a pop. Returns no messages before the end of the wait
    /// if the leader does not let the pop wait, or ends the pop early.
    async fn pop_or_wait(
        &self,
        broker: &str,
        responder: &mut Responder,
        charge: &mut Charge,
    ) -> Result<Result<Option<Popped>, Failure>, CallError> {
        let link = self.call.link;
        let cost = delivery_cost(WAITING_POP_LEN, self.pop.max_msg_nums as usize);
        // A backlog and scarce memory both need a pop with a reservation.
        let mut skips_first =
            link.pop_hints.take_skip() && link.budget.charge(Purpose::Delivery).try_resize(cost);
        loop {
            let has_popped = !std::mem::take(&mut skips_first);
            if has_popped {
                match Box::pin(self.reserve_and_pop(broker, responder, charge)).await? {
                    Ok(None) => {}
                    result => return Ok(result),
                }
            }
            let wait = self.until.since(self.call.now());
            let attempt = if wait.is_zero() {
                Ok(Attempt::CannotWait)
            } else {
                let limits = PopLimits { len_max: WAITING_POP_LEN, wait, needs: Needs::default() };
                self.pop(broker, limits, responder).await
            };
            match attempt {
                Ok(Attempt::Popped(popped)) if popped.try_charge(charge) => {
                    runtime::sometimes!("grpc: a waiting pop returned messages");
                    return Ok(Ok(Some(popped)));
                }
                Ok(Attempt::Popped(popped)) => {
                    Box::pin(give_back(self.call, popped, Duration::ZERO)).await
                }
                Ok(Attempt::Repeat(_) | Attempt::NeedsAge) => {}
                Ok(Attempt::CannotWait) if !has_popped => {}
                Ok(Attempt::CannotWait | Attempt::Empty) => return Ok(Ok(None)),
                Err(failure) => return Ok(Err(failure)),
            }
        }
    }

    /// Reserves memory and pops as many messages as fit. `charge` stays empty if there are none.
    async fn reserve_and_pop(
        &self,
        broker: &str,
        responder: &mut Responder,
        charge: &mut Charge,
    ) -> Result<Result<Option<Popped>, Failure>, CallError> {
        let mut next = Some(Needs::default());
        while let Some(needs) = next.take() {
            if let Some(retry_at) = needs.retry_at {
                let endpoint = &self.call.link.endpoint;
                tokio::select! {
                    biased;
                    cancelled = responder.cancelled() => return Err(cancelled.into()),
                    () = endpoint.stop.stopped() => break,
                    () = endpoint.clock.sleep_until(retry_at) => {}
                }
            }
            let (reserved, len_max) = self.reserve(needs, responder).await?;
            let limits = PopLimits { len_max, wait: Duration::ZERO, needs };
            match self.pop(broker, limits, responder).await {
                Ok(Attempt::Popped(popped)) => {
                    *charge = reserved;
                    return Ok(Ok(Some(popped)));
                }
                Ok(Attempt::Repeat(needs)) => next = Some(needs),
                Ok(Attempt::NeedsAge) => {
                    drop(reserved);
                    let group = &self.pop.consumer_group;
                    let age =
                        Box::pin(GroupAge::query(self.call, self.target(broker), group)).await;
                    next = Some(Needs { age: Some(age), ..needs });
                }
                Ok(Attempt::Empty | Attempt::CannotWait) => {}
                Err(failure) => return Ok(Err(failure)),
            }
        }
        Ok(Ok(None))
    }

    /// Reserves memory for records of at least `len_min` bytes. Returns it with the length that fits.
    async fn reserve(
        &self,
        Needs { len_min, retry_at, .. }: Needs,
        responder: &mut Responder,
    ) -> Result<(Charge, usize), CallError> {
        let (call, endpoint) = (self.call, &self.call.link.endpoint);
        let (mut charge, count) =
            (call.link.budget.charge(Purpose::Delivery), self.pop.max_msg_nums as usize);
        let small = len_min.max(SMALL_POP_LEN);
        for len in [if retry_at.is_some() { small } else { len_min.max(POP_LEN) }, small] {
            if charge.try_resize(delivery_cost(len, count)) {
                return Ok((charge, len));
            }
        }
        // A client without permission must not delay the other waiting calls.
        self.check_permission()?;
        let wait_min = MEMORY_WAIT_MIN.min(call.deadline.since(call.now()) / 2);
        let until = self.until.max(call.now() + wait_min);
        let reserving =
            endpoint.clock.timeout_at(until, charge.reserve(delivery_cost(small, count)));
        let is_reserved = tokio::select! {
            biased;
            cancelled = responder.cancelled() => return Err(cancelled.into()),
            () = endpoint.stop.stopped() => false,
            result = reserving => result.is_ok(),
        };
        if is_reserved { Ok((charge, small)) } else { Err(ReadError::Overloaded.into()) }
    }

    fn check_permission(&self) -> Result<(), Status> {
        let PopMessageRequestHeader { topic, consumer_group, .. } = &self.pop;
        self.call
            .check(RequestCode::POP_MESSAGE, |caller| caller.check_consume(topic, consumer_group))
    }

    /// Completes when a change of the accounts denies the call.
    async fn revoked(&self) -> Status {
        if self.call.login.is_none() {
            return std::future::pending().await;
        }
        let version = self.call.link.endpoint.host.acl_version();
        loop {
            // The wait cannot fail, because the watermark is never closed.
            let changed = version.wait(version.reached() + 1);
            match self.check_permission() {
                Ok(()) => _ = changed.await,
                Err(status) if status.code() == Code::UNAUTHORIZED => {
                    return Status::new(Code::FORBIDDEN, status.message);
                }
                Err(status) => return status,
            }
        }
    }

    /// Sends one pop. Cancels the pop if the call ends or loses its permission, or the endpoint stops.
    async fn pop(
        &self,
        broker: &str,
        limits: PopLimits,
        responder: &mut Responder,
    ) -> Result<Attempt, Failure> {
        let target = self.target(broker);
        let mut call = self.call.with_timeout(RESPONSE_TIMEOUT);
        let order = call.group(target, &self.pop.consumer_group).await?.consume_message_orderly;
        let wait = limits.wait.min(self.until.since(call.now()));
        call.deadline = call.deadline.max(self.call.deadline.min(call.deadline + wait));
        let typed = Arc::new(self.parameters(&call, order, &PopLimits { wait, ..limits }));
        let mut has_started = false;
        let mut popping = pin!(pop::send(&call, target, &typed));
        let interrupted = tokio::select! {
            biased;
            _ = responder.cancelled() => Ok(Attempt::Empty),
            () = call.link.endpoint.stop.stopped() => Ok(Attempt::Empty),
            status = self.revoked() => Err(status.into()),
            outcome = async { has_started = true; popping.as_mut().await } => {
                return self.interpret(broker, &typed, outcome?, limits.needs);
            }
        };
        typed.cancelled.stop();
        // The caller delivers or returns the messages that the pop has leased in the meantime.
        if has_started && let Ok(leased @ Some(PopOutcome::Leased { .. })) = popping.await {
            return self.interpret(broker, &typed, leased, limits.needs);
        }
        interrupted
    }

    /// Returns the parameters of a pop that must end by the deadline of `call`.
    fn parameters(&self, call: &Call<'_>, order: bool, limits: &PopLimits) -> TypedPop {
        let now = call.now();
        let is_starved =
            !order && runtime::buggify!("grpc: a pop has too little memory for its first record");
        let count_max = if order { PLAIN_COUNT_MAX } else { COUNT_MAX };
        let age = limits.needs.age;
        let route = call.link.endpoint.routes.cached(&self.pop.topic, Duration::MAX);
        let init_mode = if age.is_none() && route.is_some_and(|route| route.0.len() > 1) {
            PopMessageRequestHeader::CONFIRM_SKIP
        } else {
            self.pop.init_mode
        };
        TypedPop {
            header: PopMessageRequestHeader {
                order,
                init_mode,
                max_msg_nums: self.pop.max_msg_nums.min(count_max),
                poll_time: limits.wait.as_nanos().div_ceil(1_000_000) as i64,
                ..self.pop.clone()
            },
            client: call.client.to_owned(),
            login: call.login.clone(),
            auto_renew: self.auto_renew,
            bytes_max: if is_starved { 1 } else { limits.len_max },
            response_timeout: call.deadline.since(now).saturating_sub(limits.wait + WAIT_MARGIN),
            // The broker converts the age when the pop arrives, which is before any wait.
            group_age_ms: age.and_then(|age| age.ms_at(now + RESPONSE_TIMEOUT)),
            is_repeatable: self.until.since(now).as_millis() > 0,
            was_delayed: limits.needs.retry_at.is_some(),
            cancelled: Stop::new(),
        }
    }

    /// Converts the outcome of `pop`, which had these `needs`.
    fn interpret(
        &self,
        broker: &str,
        pop: &TypedPop,
        outcome: Option<PopOutcome>,
        needs: Needs,
    ) -> Result<Attempt, Failure> {
        let (records, pop_time) = match outcome {
            Some(PopOutcome::Leased { records, pop_time }) => (records, pop_time),
            Some(PopOutcome::Empty) => return Ok(Attempt::Empty),
            Some(PopOutcome::TooLong(len_min)) => {
                return Ok(Attempt::Repeat(Needs { len_min, retry_at: None, ..needs }));
            }
            Some(PopOutcome::Refused(response)) => {
                if response.response_code() == ResponseCode::QUERY_NOT_FOUND && needs.age.is_none()
                {
                    return Ok(Attempt::NeedsAge);
                }
                if response.response_code() != ResponseCode::FLOW_CONTROL || !pop.is_repeatable {
                    return Err(failure_of(&response));
                }
                let ms = response.ext_fields.get(Quota::RETRY_AFTER_FIELD);
                let delay =
                    ms.and_then(|ms| ms.parse().ok()).map_or(Duration::MAX, Duration::from_millis);
                let retry_at = self.until.min(self.call.now() + delay.min(Quota::RECHECK_INTERVAL));
                return Ok(Attempt::Repeat(Needs { retry_at: Some(retry_at), ..needs }));
            }
            None => return Ok(Attempt::CannotWait),
        };
        let group: Arc<str> = self.pop.consumer_group.as_str().into();
        let topic: Arc<str> = self.pop.topic.as_str().into();
        let mut leases = Vec::new();
        for record in records.iter().flat_map(|run| views(run)) {
            let (view, _) = record.map_err(malformed)?;
            let handle = ReceiptHandle {
                pop_time,
                is_ordered: pop.header.order,
                is_retry: view.topic != &*topic,
                retries: view.reconsume_times,
                queue_id: view.queue_id as i32,
                offset: view.queue_offset.0 as i64,
                broker_name: broker.to_owned(),
            };
            leases.push(Lease { handle, group: group.clone(), topic: topic.clone() });
        }
        Ok(Attempt::Popped(Popped { records, leases }))
    }

    /// Returns a broker that has a message, or `None` at the end of the wait. Fails if a broker
    /// rejects the request, or if no broker responds.
    async fn wait<'b>(&self, brokers: &[&'b str]) -> Result<Option<&'b str>, Failure> {
        let mut waits = FuturesUnordered::new();
        let wait_max = if brokers.len() > 1 { FIRST_WAIT_MAX } else { NOTIFICATION_WAIT_MAX };
        for broker in brokers.iter().copied() {
            waits.push(async move { (broker, self.wait_at(broker, wait_max).await) });
        }
        let (mut has_response, mut unavailable) = (false, None);
        while let Some((broker, result)) = waits.next().await {
            match result {
                Ok(true) => return Ok(Some(broker)),
                Ok(false) => has_response = true,
                Err(failure @ Failure::Rejected(_)) => return Err(failure),
                Err(failure) => unavailable = Some(failure),
            }
        }
        unavailable.filter(|_| !has_response).map_or(Ok(None), Err)
    }

    /// Returns true when `broker` has a message, and false at the end of the wait.
    async fn wait_at(&self, broker: &str, mut wait_max: Duration) -> Result<bool, Failure> {
        let call = self.call;
        loop {
            let wait = self.until.since(call.now()).min(wait_max);
            let expected = call.now() + wait;
            let result = self.notification(broker, wait).await;
            let is_last = wait < wait_max && call.now() + WAIT_MARGIN >= expected;
            wait_max = NOTIFICATION_WAIT_MAX;
            if matches!(result, Ok(true) | Err(Failure::Rejected(_))) || is_last {
                return result;
            }
            // A broker responds early when it changes its role.
            let is_early = call.now() + WAIT_MARGIN < expected;
            if (result.is_err() || is_early) && !call.back_off(&self.pop.topic).await {
                return result;
            }
        }
    }

    async fn notification(&self, broker: &str, wait: Duration) -> Result<bool, Failure> {
        let (target, pop) = (self.target(broker), &self.pop);
        let deadline = self.call.deadline.min(self.call.now() + wait + RESPONSE_TIMEOUT);
        let call = Call { deadline, ..self.call.clone() };
        let header = NotificationRequestHeader {
            consumer_group: pop.consumer_group.clone(),
            topic: pop.topic.clone(),
            queue_id: pop.queue_id,
            poll_time: wait.as_millis() as i64,
            born_time: 0,
            order: call.group(target, &pop.consumer_group).await?.consume_message_orderly,
            attempt_id: pop.attempt_id.clone(),
        };
        let mut request = RemotingCommand::request(RequestCode::NOTIFICATION, &header);
        request.ext_fields.insert("expType", pop.exp_type.as_deref().unwrap_or_default());
        request.ext_fields.insert("exp", pop.exp.as_deref().unwrap_or_default());
        request.ext_fields.insert(PopMessageRequestHeader::CLIENT_ID, call.client);
        let request = call.authorize(request)?;
        let response = call.attempt(target, request).await?;
        if response.response_code() != ResponseCode::SUCCESS {
            return Err(failure_of(&response));
        }
        Ok(response.header::<NotificationResponseHeader>().map_err(malformed)?.has_msg)
    }

    fn target<'b>(&'b self, broker: &'b str) -> Target<'b> {
        Target { topic: &self.pop.topic, broker }
    }

    /// Writes the whole response. Converts the messages one at a time, because a decompressed body
    /// can be large.
    async fn write(
        &self,
        popped: &Popped,
        responder: &mut Responder,
        mut charge: Charge,
    ) -> Result<(), CallError> {
        // This shrinks the reservation, unless an older broker has ignored the limit.
        if !popped.try_charge(&mut charge) {
            return Err(ReadError::Overloaded.into());
        }
        let charge = Arc::new(charge);

        let (call, topic) = (self.call, self.pop.topic.as_str());
        let mut records = Vec::with_capacity(popped.leases.len());
        for run in &popped.records {
            records
                .extend(views(run).flatten().map(|(view, record)| (view, run.slice_ref(record))));
        }
        // The accounts may have changed while a broker served the pop.
        self.check_permission()?;
        if message::topic::is_retry(topic) || message::topic::is_dead_letter(topic) {
            // These topics contain the messages of other topics.
            call.check(RequestCode::POP_MESSAGE, |caller| {
                records
                    .iter()
                    .try_for_each(|(view, _)| caller.check_message(RequestCode::POP_MESSAGE, view))
            })?;
        }
        let empty = ReceiveMessageResponse::default;
        let mut buffer = Vec::with_capacity(WRITE_LEN.min(popped.records_len() * 2));
        framing::encode(
            &ReceiveMessageResponse { status: Some(Status::ok()), ..empty() },
            &mut buffer,
        );
        let recipient = &mut Recipient::new(call.language);
        for ((view, record), lease) in records.iter().zip(&popped.leases) {
            let (mut message, expansion) = self.convert(view, record, recipient, responder).await?;
            if let Some(system) = &mut message.system {
                system.receipt_handle = Some(lease.handle.with_prefix(self.handle_prefix));
                system.invisible = Some(Time::from_ms(self.pop.invisible_time as u64));
            }
            framing::encode(
                &ReceiveMessageResponse { message: Some(message), ..empty() },
                &mut buffer,
            );
            if buffer.len() >= WRITE_LEN || expansion.is_some() {
                let data = Bytes::from(std::mem::take(&mut buffer));
                responder.write(budget::attach(data, (charge.clone(), expansion))).await?;
            }
        }
        let delivery_timestamp = Some(Time::from_ms(call.link.endpoint.clock.now_ms()));
        framing::encode(&ReceiveMessageResponse { delivery_timestamp, ..empty() }, &mut buffer);
        responder.write(budget::attach(buffer.into(), charge)).await?;
        Ok(responder.finish()?)
    }

    /// Converts a record, and returns the charge for its body if the body was compressed.
    async fn convert(
        &self,
        view: &View<'_>,
        record: &Bytes,
        recipient: &mut Recipient,
        responder: &mut Responder,
    ) -> Result<(Message, Option<Charge>), CallError> {
        let message = outbound::convert(view, record, &self.pop.topic, recipient);
        if !view.sys_flag.is_compressed() {
            return Ok((message, None));
        }
        let (mut charge, len) =
            (self.call.link.budget.charge(Purpose::Expansion), message.body.len());
        if charge.try_add(len) {
            return Ok((message, Some(charge)));
        }
        // Only decompression reveals the length, and a waiting call must not keep the result.
        drop(message);
        tokio::select! {
            biased;
            cancelled = responder.cancelled() => return Err(cancelled.into()),
            () = charge.reserve(len) => {}
        }
        Ok((outbound::convert(view, record, &self.pop.topic, recipient), Some(charge)))
    }
}

/// Returns the memory for `count` records of `len` bytes in total, and for their encoding.
fn delivery_cost(len: usize, count: usize) -> usize {
    2 * len + count * MESSAGE_OVERHEAD
}

/// Classifies the error response to a pop or a notification.
fn failure_of(response: &RemotingCommand) -> Failure {
    match (response.response_code(), response.remark.clone().unwrap_or_default()) {
        // RocketMQ's protocol has no separate code for a disabled filter type, and release 575dd3ab
        // sends only the remark.
        (ResponseCode::SYSTEM_ERROR, cause)
            if Cause::UnsupportedFilter.is_in(response)
                || cause.contains("to filter message by") =>
        {
            Status::new(Code::ILLEGAL_FILTER_EXPRESSION, cause).into()
        }
        (ResponseCode::SYSTEM_ERROR, cause) => Failure::Unknown(cause),
        _ => status_of(response).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_keeps_its_code_and_names_an_earlier_cause_once() {
        let timeout = Status::new(Code::PROXY_TIMEOUT, "no response");
        let bucket = Status::new(Code::INTERNAL_SERVER_ERROR, "failed to read s3://b/pack");
        let both = "no response; the first attempt failed: failed to read s3://b/pack";
        assert_eq!(
            with_first_cause(timeout.clone(), Some(bucket)),
            Status::new(Code::PROXY_TIMEOUT, both)
        );
        assert_eq!(with_first_cause(timeout.clone(), Some(timeout.clone())), timeout);
    }
}
