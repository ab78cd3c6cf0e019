//! A correct application that infers each fault from the broker's responses. It uses raw requests,
//! because a client's retries would hide faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker::chaos::FaultKind;
use message::record::decode_all;
use message::{MessageExt, message_id};
use protocol::header::{
    AckMessageRequestHeader, EndTransactionRequestHeader, PopMessageRequestHeader,
    PopMessageResponseHeader, SendMessageRequestHeader, SendMessageResponseHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, ClientConfig, Connection, Handles, Reply, Service};
use runtime::sync::Mutex;
use runtime::{Boxed, Clock, Runtime};

const TOPIC: &str = "Orders";
const GROUP: &str = "billing";
/// The delay of level 16, which timers use too.
pub(crate) const DELAY_MS: u64 = 1_800_000;
const INVISIBLE_MS: i64 = 3_600_000;
/// The time limit of a response or a delivery. It exceeds every divided delay.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The attempts that a client makes for one send by default.
const CLIENT_ATTEMPTS: u32 = 3;
/// The transaction types in `sysFlag`.
const PREPARED: i32 = 4;
const COMMIT: i32 = 8;

/// The observed faults with their message numbers, which are also the IDs and the bodies.
#[derive(Default)]
struct Observations(Mutex<Vec<(u64, FaultKind)>>);

impl Observations {
    fn add(&self, number: u64, kind: FaultKind) {
        self.0.lock().push((number, kind));
    }
}

impl Service for Observations {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        if request.request_code() == RequestCode::CHECK_TRANSACTION_STATE {
            let number = request.ext_fields.get("msgId").and_then(|id| id.parse().ok());
            self.add(number.expect("a check has the message ID"), FaultKind::EarlyCheck);
        }
        Box::pin(std::future::ready(None))
    }
}

pub(crate) struct Application {
    client: Client,
    /// The broker's clock.
    clock: Clock,
    address: String,
    speed: u64,
    observed: Arc<Observations>,
    /// The earliest legal arrival of each delayed message.
    due_ms: BTreeMap<u64, u64>,
    received: BTreeSet<u64>,
}

impl Application {
    pub(crate) fn new(runtime: &Runtime, address: String, speed: u64) -> Self {
        let observed = Arc::new(Observations::default());
        let service: Arc<dyn Service> = observed.clone();
        Self {
            client: Client::new(Handles::from(runtime), Some(service), ClientConfig::default()),
            clock: runtime.clock.clone(),
            address,
            speed,
            observed,
            due_ms: BTreeMap::new(),
            received: BTreeSet::new(),
        }
    }

    /// Sends and consumes `count` messages. Returns the observed faults, sorted by number.
    pub(crate) async fn run(mut self, count: u64) -> Result<Vec<(u64, FaultKind)>, String> {
        for number in 0..count {
            self.send(number).await?;
            let deadline = self.clock.monotonic() + TIMEOUT;
            while !self.received.contains(&number) {
                if self.clock.monotonic() > deadline {
                    return Err(format!("message {number} did not arrive"));
                }
                self.clock.sleep(POLL_INTERVAL).await;
                self.consume().await?;
            }
        }
        // The last duplicate can follow its original.
        self.clock.sleep(TIMEOUT).await;
        self.consume().await?;
        let mut observed = self.observed.0.lock().clone();
        observed.sort_unstable();
        Ok(observed)
    }

    async fn request(&self, request: RemotingCommand) -> Result<RemotingCommand, String> {
        self.client
            .request(&self.address, request, TIMEOUT)
            .await
            .map_err(|error| error.to_string())
    }

    async fn send(&mut self, number: u64) -> Result<(), String> {
        let is_half = number % 3 == 2;
        let mut properties = format!("UNIQ_KEY\u{1}{number}\u{2}");
        if is_half {
            properties.push_str("TRAN_MSG\u{1}true\u{2}");
        }
        if number % 2 == 1 {
            let timer = format!("TIMER_DELAY_MS\u{1}{DELAY_MS}");
            properties.push_str(if number % 4 == 1 { "DELAY\u{1}16" } else { &timer });
            self.due_ms.insert(number, self.clock.now_ms() + DELAY_MS / self.speed);
        }
        let header = SendMessageRequestHeader {
            producer_group: GROUP.to_owned(),
            topic: TOPIC.to_owned(),
            default_topic: message::topic::AUTO_CREATE.to_owned(),
            default_topic_queue_nums: 1,
            sys_flag: if is_half { PREPARED } else { 0 },
            properties,
            ..SendMessageRequestHeader::default()
        };
        let send = RemotingCommand::request(RequestCode::SEND_MESSAGE_V2, &header)
            .with_body(number.to_string());
        let Ok(mut response) = self.request(send.clone()).await else {
            self.observed.add(number, FaultKind::LostResponse);
            return Ok(());
        };
        if response.response_code() == ResponseCode::SERVICE_NOT_AVAILABLE {
            self.observed.add(number, FaultKind::RejectedSend);
            response = self.repeat_rejected(send, number).await?;
        }
        match response.response_code() {
            ResponseCode::SUCCESS if is_half => self.commit(number, &response).await?,
            ResponseCode::SUCCESS => {}
            ResponseCode::SYSTEM_ERROR => self.observed.add(number, FaultKind::UnknownOutcome),
            ResponseCode::FLUSH_DISK_TIMEOUT => self.observed.add(number, FaultKind::WeakAck),
            code => return Err(format!("the send of message {number} failed with {code}")),
        }
        Ok(())
    }

    /// Makes a client's retries, which must fail, and returns the response to the next attempt.
    async fn repeat_rejected(
        &self,
        send: RemotingCommand,
        number: u64,
    ) -> Result<RemotingCommand, String> {
        for _ in 1..CLIENT_ATTEMPTS {
            let code = self.request(send.clone()).await?.response_code();
            if code != ResponseCode::SERVICE_NOT_AVAILABLE {
                return Err(format!(
                    "a client's retry of the rejected message {number} got {code}"
                ));
            }
        }
        self.request(send).await
    }

    async fn commit(&self, number: u64, sent: &RemotingCommand) -> Result<(), String> {
        let half: SendMessageResponseHeader = sent.header().expect("the send succeeded");
        let (_, physical) = message_id::decode(&half.msg_id).expect("the ID is valid");
        let header = EndTransactionRequestHeader {
            producer_group: GROUP.to_owned(),
            tran_state_table_offset: half.queue_offset,
            commit_log_offset: physical.0 as i64,
            commit_or_rollback: COMMIT,
            ..EndTransactionRequestHeader::default()
        };
        let commit = RemotingCommand::request(RequestCode::END_TRANSACTION, &header);
        self.confirm(commit, number, FaultKind::LostCommit).await
    }

    /// Sends `request`. After an error, records the fault `kind` and repeats the request once.
    async fn confirm(
        &self,
        request: RemotingCommand,
        number: u64,
        kind: FaultKind,
    ) -> Result<(), String> {
        for _ in 0..2 {
            if self.request(request.clone()).await?.response_code() == ResponseCode::SUCCESS {
                return Ok(());
            }
            self.observed.add(number, kind);
        }
        Err(format!("message {number} had the fault {kind} twice"))
    }

    /// Pops and acknowledges the visible messages.
    async fn consume(&mut self) -> Result<(), String> {
        let header = PopMessageRequestHeader {
            consumer_group: GROUP.to_owned(),
            topic: TOPIC.to_owned(),
            queue_id: -1,
            max_msg_nums: 32,
            invisible_time: INVISIBLE_MS,
            ..PopMessageRequestHeader::default()
        };
        let response =
            self.request(RemotingCommand::request(RequestCode::POP_MESSAGE, &header)).await?;
        if response.response_code() != ResponseCode::SUCCESS {
            return Ok(());
        }
        let popped: PopMessageResponseHeader = response.header().expect("the pop succeeded");
        let messages = decode_all(response.body).expect("the records are valid");
        for stored in messages {
            let number = self.receive(&stored)?;
            let offset = stored.queue_offset.0 as i64;
            let header = AckMessageRequestHeader {
                consumer_group: GROUP.to_owned(),
                topic: TOPIC.to_owned(),
                queue_id: 0,
                extra_info: format!("0 {} {INVISIBLE_MS} 0 0 broker 0 {offset}", popped.pop_time),
                offset,
            };
            let ack = RemotingCommand::request(RequestCode::ACK_MESSAGE, &header);
            self.confirm(ack, number, FaultKind::LostAck).await?;
        }
        Ok(())
    }

    /// Checks the time at which a message reached its topic, and returns its number.
    fn receive(&mut self, stored: &MessageExt) -> Result<u64, String> {
        let number: u64 =
            String::from_utf8_lossy(&stored.message.body).parse().expect("the body is a number");
        if self.due_ms.get(&number).is_some_and(|due_ms| stored.store_timestamp < *due_ms) {
            return Err(format!("message {number} arrived before its divided delay"));
        }
        if !self.received.insert(number) {
            self.observed.add(number, FaultKind::Duplicate);
        }
        Ok(number)
    }
}
