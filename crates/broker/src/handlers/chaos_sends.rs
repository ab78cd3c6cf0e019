//! Selects the fault of a sent message, and injects or schedules that fault.

use std::time::Duration;

use message::{batch, message_id, property, topic};
use protocol::body::ConsumeType;
use protocol::header::{SendMessageRequestHeader, SendMessageResponseHeader};
use protocol::{Language, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, Reply};
use runtime::Boxed;

use crate::base::chaos::decisions::{Admission, Candidate};
use crate::base::chaos::handle::Chaos;
use crate::base::chaos::journal::{REBALANCE_MS, Transaction};
use crate::base::chaos::plan::FaultKind;
use crate::base::chaos::report::{InjectedFault, ShortenedDelay};
use crate::base::{BrokerConfig, HandlerResult, Refusal, properties};
use crate::handlers::context::{Context, Leader};
use crate::handlers::send;
use crate::services::transactions::check::check_early;
use crate::services::{admission, delay};

/// The maximum time that a half message's response waits for the checker. Clients time out after 3 s.
const CHECKER_WAIT_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A send of an application. A batch is represented by its first message.
struct ApplicationSend {
    header: SendMessageRequestHeader,
    id: Option<String>,
    key: Option<String>,
    checksum: u32,
    language: Language,
    is_oneway: bool,
    /// True if the gRPC endpoint or a follower has forwarded the send.
    is_relayed: bool,
    /// The connected consumer groups of the topic.
    groups: Vec<String>,
}

impl ApplicationSend {
    fn of(cx: &Context, connection: &Connection, request: &RemotingCommand) -> Option<Self> {
        let header: SendMessageRequestHeader = request.header().ok()?;
        let name = &header.topic;
        let is_internal =
            topic::is_system(name) || topic::is_retry(name) || topic::is_dead_letter(name);
        if is_internal || admission::check_name(name).is_err() {
            return None;
        }
        let mut first = header.properties.as_bytes();
        let mut body = &request.body[..];
        if header.batch || request.request_code() == RequestCode::SEND_BATCH_MESSAGE {
            let item = batch::iter(&request.body).next()?.ok()?;
            first = item.properties;
            body = item.body;
        }
        let text = |name: &str| {
            let value = property::find(first, name)
                .or_else(|| property::find(header.properties.as_bytes(), name))?;
            Some(String::from_utf8_lossy(value).into_owned())
        };
        let groups = Vec::from_iter(cx.clients.consumers().subscribers_of(name));
        let is_relayed = connection.relay().is_some();
        Some(Self {
            id: text(property::UNIQ_KEY),
            key: text(property::KEYS),
            checksum: crc32fast::hash(body),
            // All gRPC SDKs follow the retry policy of the endpoint.
            language: if is_relayed { Language::OTHER } else { request.language },
            is_oneway: request.is_oneway(),
            is_relayed,
            groups,
            header,
        })
    }

    fn candidate(&self, cx: &Context) -> Candidate<'_> {
        let raw = self.header.properties.as_bytes();
        Candidate {
            topic: &self.header.topic,
            // Older C++ clients create an ID for each attempt.
            id: self.id.as_deref().filter(|_| self.language != Language::CPP),
            client_attempts: self.client_attempts(),
            checksum: self.checksum,
            is_half: properties::options(raw).transactional,
            is_oneway: self.is_oneway,
            has_immunity: property::find(raw, property::CHECK_IMMUNITY_TIME_IN_SECONDS).is_some(),
            can_rebalance: self.groups.iter().any(|group| divides_queues(cx, group)),
            // The consumer of a gRPC application may start after the send.
            expects_pop: self.is_relayed || self.groups.iter().any(|group| uses_pop(cx, group)),
            now_ms: cx.clock.now_ms(),
        }
    }

    /// Returns the number of attempts that the client makes for one send call by default.
    fn client_attempts(&self) -> u32 {
        match self.language {
            Language::CPP => 5,
            Language::GO => 4,
            // The Node.js client ali-ons, which sets no ID, retries only on other brokers.
            _ if self.id.is_none() => 1,
            _ => 3,
        }
    }

    fn fault(&self, kind: FaultKind, number: u64) -> InjectedFault {
        InjectedFault {
            fault: kind,
            topic: self.header.topic.clone(),
            number,
            id: self.id.clone().unwrap_or_default(),
            key: self.key.clone(),
            groups: self.groups.clone(),
        }
    }

    /// Returns an error after which the client retries, so that only one send call fails.
    fn rejection(&self) -> Refusal {
        let remark = "hotfire chaos injected the fault rejected-send";
        // Java 4 and Go do not retry after SYSTEM_BUSY, but a relay would hide the other code.
        if self.is_relayed {
            Refusal::new(ResponseCode::SYSTEM_BUSY, remark)
        } else {
            Refusal::unavailable(remark)
        }
    }

    /// Returns the message's delay if the speed shortens it.
    fn shortened_delay(&self, config: &BrokerConfig, now_ms: u64) -> Option<ShortenedDelay> {
        let levels = &config.store.delay_levels;
        let due = delay::due(self.header.properties.as_bytes(), levels, now_ms).ok()?;
        let requested_ms = due.wait_ms(levels, now_ms)?;
        let applied_ms = requested_ms.div_ceil(u64::from(config.speed()));
        let topic = self.header.topic.clone();
        (applied_ms < requested_ms).then_some(ShortenedDelay { topic, requested_ms, applied_ms })
    }
}

/// The result of a successful send.
struct StoredSend {
    response: SendMessageResponseHeader,
    log_offset: u64,
    id: String,
}

impl StoredSend {
    fn of(sent: &ApplicationSend, reply: &Reply) -> Option<Self> {
        if reply.command.response_code() != ResponseCode::SUCCESS {
            return None;
        }
        let response: SendMessageResponseHeader = reply.command.header().ok()?;
        let offset_id = response.msg_id.split(',').next()?;
        let (_, physical) = message_id::decode(offset_id).ok()?;
        let id = sent.id.clone().unwrap_or_else(|| offset_id.to_owned());
        Some(Self { response, log_offset: physical.0, id })
    }
}

/// Runs `handler` unless a fault rejects the send. Returns the result that the producer receives.
pub(super) async fn serve(
    chaos: &Chaos,
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    handler: Boxed<'_, HandlerResult>,
) -> HandlerResult {
    if !cx.is_leader() || chaos.hook.as_ref().is_some_and(|hook| !hook.is_eligible(request)) {
        return handler.await;
    }
    let Some(sent) = ApplicationSend::of(cx, connection, request) else { return handler.await };
    let candidate = sent.candidate(cx);
    let number = match admit(chaos, candidate) {
        None => return handler.await,
        Some(Admission::Accepted(number)) => number,
        Some(Admission::Rejected(number)) => {
            chaos.journal().faults.push(sent.fault(FaultKind::RejectedSend, number));
            return Err(sent.rejection());
        }
        Some(Admission::RejectedAgain) => return Err(sent.rejection()),
    };
    let reply = handler.await?;
    let Some(stored) = StoredSend::of(&sent, &reply) else { return Ok(reply) };
    let shortened = sent.shortened_delay(&cx.config(), candidate.now_ms);
    if let Some(delay) = shortened {
        chaos.journal().add_shortened_delay(delay);
    }
    let Some(kind) = select(chaos, candidate, &stored, number) else { return Ok(reply) };
    let fault = InjectedFault { id: stored.id.clone(), ..sent.fault(kind, number) };
    inject(chaos, cx, connection, request, stored, fault, reply).await
}

/// Injects or schedules the fault of a stored message. Returns the result that replaces `reply`.
async fn inject(
    chaos: &Chaos,
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    stored: StoredSend,
    fault: InjectedFault,
    mut reply: Reply,
) -> HandlerResult {
    let Some(leader) = cx.as_leader() else { return Ok(reply) };
    match fault.fault {
        FaultKind::Duplicate => {
            let second_id = store_again(chaos, leader, connection, request).await;
            // Deduplication returns the first record.
            if second_id.is_some_and(|id| id != stored.response.msg_id) {
                chaos.journal().faults.push(fault);
            }
        }
        kind @ (FaultKind::UnknownOutcome | FaultKind::LostResponse) => {
            chaos.journal().faults.push(fault);
            let error = Refusal::system(format!("hotfire chaos injected the fault {kind}"));
            return Err(Refusal { suppress_response: kind == FaultKind::LostResponse, ..error });
        }
        FaultKind::WeakAck => {
            chaos.journal().faults.push(fault);
            reply.command.code = ResponseCode::FLUSH_DISK_TIMEOUT.0;
        }
        FaultKind::LostCommit => {
            if let Some(transaction) = chaos.journal().transactions.get_mut(&stored.log_offset) {
                transaction.lost_commit = Some(fault);
            }
        }
        FaultKind::EarlyCheck => {
            if check_early(&leader.transactions, stored.log_offset, connection).await {
                chaos.journal().faults.push(fault);
                let _waiting = connection.suspend();
                await_checker(chaos, cx, stored.log_offset).await;
            }
        }
        FaultKind::LostAck => {
            chaos.journal().awaiting_pop.insert((fault.topic.clone(), stored.id), fault);
        }
        FaultKind::Rebalance => start_rebalance(chaos, cx, fault),
        FaultKind::Failover => chaos.request_failover(fault, cx.clock.now_ms()),
        // A concurrent send has exhausted the kind that had precedence before the message was stored.
        FaultKind::RejectedSend => {}
    }
    Ok(reply)
}

/// Numbers a message. Returns `None` if injection has stopped.
fn admit(chaos: &Chaos, candidate: Candidate<'_>) -> Option<Admission> {
    let mut journal = chaos.journal();
    if journal.is_stopped { None } else { journal.decisions.admit(chaos.plan(), candidate) }
}

/// Records a stored message, and returns its fault.
fn select(
    chaos: &Chaos,
    candidate: Candidate<'_>,
    stored: &StoredSend,
    number: u64,
) -> Option<FaultKind> {
    let mut journal = chaos.journal();
    if journal.is_stopped {
        return None;
    }
    if candidate.is_half {
        let topic = candidate.topic.to_owned();
        let transaction = Transaction { topic, id: stored.id.clone(), ..Transaction::default() };
        journal.transactions.insert(stored.log_offset, transaction);
    }
    journal.decisions.select(chaos.plan(), candidate, number)
}

/// Repeats a send as a producer would. Returns the offset message ID if the message is stored.
async fn store_again(
    chaos: &Chaos,
    leader: &Leader,
    connection: &Connection,
    request: &RemotingCommand,
) -> Option<String> {
    let retry = match &chaos.hook {
        Some(hook) => hook.duplicate(request)?,
        None => request.clone(),
    };
    let reply = send::send(&leader.sends, connection, &retry).await;
    reply.command.ext_fields.get("msgId").map(str::to_owned)
}

async fn await_checker(chaos: &Chaos, cx: &Context, half: u64) {
    let deadline = cx.clock.monotonic() + CHECKER_WAIT_MAX;
    while cx.sleep(POLL_INTERVAL).await && cx.clock.monotonic() < deadline {
        if chaos.journal().transactions.get(&half).is_some_and(|known| known.has_check_response) {
            // The checker's request needs time to resolve the transaction.
            cx.clock.sleep(POLL_INTERVAL).await;
            return;
        }
    }
}

/// Returns true if the consumers of `group` assign queues according to the list of consumers.
fn divides_queues(cx: &Context, group: &str) -> bool {
    let consumers = cx.clients.consumers();
    !consumers.is_broadcasting(group)
        && consumers.consume_mode(group).is_some_and(|mode| mode.consume_type != ConsumeType::Pop)
}

fn uses_pop(cx: &Context, group: &str) -> bool {
    let consumers = cx.clients.consumers();
    consumers.consume_mode(group).is_some_and(|mode| mode.consume_type == ConsumeType::Pop)
}

fn start_rebalance(chaos: &Chaos, cx: &Context, mut fault: InjectedFault) {
    fault.groups.retain(|group| divides_queues(cx, group));
    let groups = fault.groups.clone();
    let now_ms = cx.clock.now_ms();
    chaos.journal().faults.push(fault);
    for group in &groups {
        chaos.journal().rebalances.insert(group.clone(), now_ms);
        cx.clients.notify_changed(group);
    }
    let chaos = chaos.clone();
    let clients = cx.clients.clone();
    let clock = cx.clock.clone();
    cx.shared.tasks.detach("broker.chaos_rebalance", async move {
        clock.sleep(Duration::from_millis(REBALANCE_MS)).await;
        for group in &groups {
            chaos.journal().rebalances.remove(group);
            clients.notify_changed(group);
        }
    });
}
