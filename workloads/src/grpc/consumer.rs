//! A gRPC consumer. It acknowledges most messages, and abandons, returns, extends or dead-letters the
//! others. It also cancels some of its receives, and moves between nodes while it has messages.

use std::time::Duration;

use grpc::ReceiptHandle;
use grpc::proto::{
    AckEntry, AckMessageRequest, AckMessageResponse, ChangeInvisibleRequest, Code,
    DeadLetterRequest, Message, MessageQueue, Method, ReceiveMessageRequest, Resource,
    StatusResponse, Time,
};
use invariants::digest::Digest;
use invariants::history::{Seen, What};
use invariants::identity::Identity;
use message::{QueueOffset, message_id};
use runtime::sometimes;
use runtime::sync::race;

use super::connection::{BACKOFF, Connection, TIMEOUT};
use super::message::from_grpc;
use super::plan::MemberPlan;
use super::shared::Shared;
use crate::stage::Stage;

/// The invisible time that the endpoint gives a push consumer's messages, in ms.
const PUSH_INVISIBLE_MS: u64 = 30_000;

struct Consumer<'a> {
    connection: Connection<'a>,
    plan: &'a MemberPlan,
    group: &'a str,
}

/// A received message.
struct Received {
    seen: Seen,
    handle: String,
}

/// Receives and processes messages until all groups have drained.
pub(super) async fn run(stage: &Stage, shared: &Shared, mine: &MemberPlan) {
    let plan = &shared.plan;
    let connection = Connection::new(stage, &plan.member_name(mine), mine.seed);
    if stage.may_trim_queues && plan.broker_names > 1 {
        // The subscription is recorded only once every broker name has delivered a message.
        let (group, consumer) = (plan.group.clone(), connection.id.clone());
        stage.recorder.record(What::JoinedLate { group, consumer, tags: None });
    }
    let mut consumer = Consumer { connection, plan: mine, group: &plan.group };
    let consuming = async {
        loop {
            let index = consumer.connection.rng.below(plan.topics.len() as u64) as usize;
            // A wait on an empty topic between any two batches would not drain a backlog in time.
            while consumer.consume(shared, index).await && stage.quiet.is_stopped() {}
        }
    };
    race(stage.leave.stopped(), consuming).await;
}

impl Consumer<'_> {
    fn invisible_ms(&self) -> u64 {
        if self.plan.is_push { PUSH_INVISIBLE_MS } else { self.plan.invisible_ms }
    }

    /// Returns true if the consumer misbehaves now. It stops doing so when sending stops, so that the
    /// group can drain.
    fn fails(&self) -> bool {
        let Connection { rng, stage, .. } = &self.connection;
        rng.below(1_000) < self.plan.fails_per_thousand && !stage.quiet.is_stopped()
    }

    /// Restarts a push consumer after a failed call, which an SDK would repeat until it succeeds.
    fn abandon(&mut self) {
        if self.plan.is_push {
            self.connection.restart();
        }
    }

    /// Receives once from the topic with this index, and processes the messages.
    /// Returns true if there were any.
    async fn consume(&mut self, shared: &Shared, index: usize) -> bool {
        let topic = &shared.plan.topics[index];
        let Some((asked_ms, messages)) = self.receive(topic).await else { return false };
        let sources = messages.iter().map(|message| parse(message).seen.queue.broker_name);
        if shared.add_sources(index, sources) {
            shared.record_subscription(self.connection.stage, index);
        }
        self.handle(topic, &messages, asked_ms).await;
        !messages.is_empty()
    }

    /// Returns the time of a receive call and its messages, or `None` if the call has none.
    async fn receive(&mut self, topic: &str) -> Option<(u64, Vec<Message>)> {
        let (client, stage) = (self.connection.client().await, self.connection.stage);
        let (clock, rng) = (&stage.runtime.clock, &self.connection.rng);
        let wait_ms = 1_000 + rng.below(9_000);
        let request = ReceiveMessageRequest {
            group: Resource::named(self.group),
            queue: Some(MessageQueue {
                topic: Resource::named(topic),
                id: -1,
                ..Default::default()
            }),
            batch_size: self.plan.count_max as i32,
            invisible: Some(Time::from_ms(self.plan.invisible_ms)),
            auto_renew: self.plan.is_push,
            long_polling: Some(Time::from_ms(wait_ms)),
            ..ReceiveMessageRequest::default()
        };
        // A push consumer never cancels, because the endpoint would renew a lost response's leases.
        let cancels = self.fails() && !self.plan.is_push;
        let patience =
            if cancels { Duration::from_micros(rng.below(5_000)) } else { Duration::MAX };
        let (asked_ms, timeout) =
            (stage.recorder.now_ms(), Duration::from_millis(wait_ms) + TIMEOUT);
        let receiving = clock.timeout(patience.min(2 * timeout), client.receive(&request, timeout));
        match receiving.await {
            Err(_) => self.abandon(),
            Ok(Ok((status, messages))) if status.is_ok() => return Some((asked_ms, messages)),
            Ok(Ok((status, _))) => {
                if status.code() != Code::MESSAGE_NOT_FOUND {
                    stage.recorder.refused(format!("{topic}: {status}"));
                    self.connection.disconnect();
                }
                clock.sleep(BACKOFF).await;
            }
            Ok(Err(error)) => {
                self.connection.fail(Method::ReceiveMessage, &error);
                self.abandon();
            }
        }
        None
    }

    /// Records and processes the messages of a receive call.
    async fn handle(&mut self, topic: &str, messages: &[Message], asked_ms: u64) {
        let stage = self.connection.stage;
        let received: Vec<Received> = messages.iter().map(parse).collect();
        for Received { seen, .. } in &received {
            self.record_lease(seen, asked_ms, self.invisible_ms());
            let (group, consumer) = (self.group.to_owned(), self.connection.id.clone());
            stage.recorder.record(What::Delivered {
                group,
                consumer,
                in_order: false,
                seen: seen.clone(),
            });
        }
        if self.connection.rng.chance(0.3) {
            return self.acknowledge(topic, received).await;
        }
        for message in received {
            self.process(message, asked_ms).await;
        }
    }

    /// Records the processing of messages, and acknowledges them in one call.
    async fn acknowledge(&mut self, topic: &str, received: Vec<Received>) {
        received.iter().for_each(|it| self.record_processed(&it.seen));
        let entry = |it: &Received| AckEntry {
            message_id: String::new(),
            receipt_handle: it.handle.clone(),
        };
        let (group, topic) = (Resource::named(self.group), Resource::named(topic));
        let request =
            AckMessageRequest { group, topic, entries: received.iter().map(entry).collect() };
        let response: Option<AckMessageResponse> =
            self.connection.call(Method::AckMessage, &request).await;
        if !response.iter().flat_map(|it| &it.status).any(|status| status.is_ok()) {
            self.abandon();
        }
        for (result, it) in response.into_iter().flat_map(|it| it.entries).zip(received) {
            if result.status.is_some_and(|status| status.is_ok()) {
                self.record_acknowledged(it.seen);
            }
        }
    }

    fn record_processed(&self, seen: &Seen) {
        if let Some(id) = seen.id {
            let (group, consumer) = (self.group.to_owned(), self.connection.id.clone());
            self.connection.stage.recorder.record(What::Processed { group, consumer, id });
        }
    }

    fn record_acknowledged(&self, Seen { queue, offset, .. }: Seen) {
        let (group, consumer) = (self.group.to_owned(), self.connection.id.clone());
        self.connection.stage.recorder.record(What::Acknowledged {
            group,
            consumer,
            queue,
            offset,
        });
    }

    fn record_lease(&self, seen: &Seen, asked_ms: u64, lasts_ms: u64) {
        self.connection.stage.recorder.record(What::Leased {
            group: self.group.to_owned(),
            consumer: self.connection.id.clone(),
            queue: seen.queue.clone(),
            offset: seen.offset,
            asked_ms,
            lasts_ms,
        });
    }

    async fn process(&mut self, Received { seen, handle }: Received, received_ms: u64) {
        let stage = self.connection.stage;
        let (group, topic) = (Resource::named(self.group), Resource::named(&seen.queue.topic));
        let way = if self.fails() { self.connection.rng.below(4) } else { u64::MAX };
        if way != u64::MAX && self.connection.rng.chance(0.3) {
            sometimes!("grpc: a consumer changed its connection while it had a message");
            self.connection.disconnect();
        }
        match way {
            // A slow push consumer relies on renewal, and a simple consumer abandons the message.
            0 if self.plan.is_push => {
                let slow = stage.runtime.clock.sleep(Duration::from_secs(17));
                race(stage.quiet.stopped(), slow).await;
            }
            0 => return,
            1 | 2 => {
                let (asked_ms, ms) = (stage.recorder.now_ms(), (way - 1) * self.invisible_ms());
                // After the invisible time, the lease may belong to another consumer.
                if asked_ms < received_ms + self.invisible_ms() {
                    let (group, queue) = (self.group.to_owned(), seen.queue.clone());
                    stage.recorder.record(What::Released { group, queue, offset: seen.offset });
                }
                let (group, topic, receipt_handle) = (group.clone(), topic.clone(), handle.clone());
                let (invisible, suspend) =
                    (Some(Time::from_ms(ms)), self.connection.rng.chance(0.3));
                let request =
                    ChangeInvisibleRequest { group, topic, receipt_handle, invisible, suspend };
                if !self.call(Method::ChangeInvisibleDuration, &request).await || ms == 0 {
                    return;
                }
                self.record_lease(&seen, asked_ms, ms);
            }
            _ => {}
        }
        if way != 3 {
            let topic = seen.queue.topic.clone();
            return self.acknowledge(&topic, vec![Received { seen, handle }]).await;
        }
        sometimes!("grpc: a consumer moved a message to the dead letters");
        self.record_processed(&seen);
        let request = DeadLetterRequest { group, topic, receipt_handle: handle };
        if self.call(Method::ForwardMessageToDeadLetterQueue, &request).await {
            self.record_acknowledged(seen);
        }
    }

    /// Makes one call, and returns true if it succeeded.
    async fn call(&mut self, method: Method, request: &impl prost::Message) -> bool {
        let response: Option<StatusResponse> = self.connection.call(method, request).await;
        let Some(status) = response.and_then(|response| response.status) else {
            self.abandon();
            return false;
        };
        if !status.is_ok() {
            self.connection.stage.recorder.refused(format!("{}: {status}", method.name()));
            self.abandon();
        }
        status.is_ok()
    }
}

fn parse(received: &Message) -> Received {
    let (message, system) = (from_grpc(received), received.system.clone().unwrap_or_default());
    let handle = system.receipt_handle.unwrap_or_default();
    let broker_name = ReceiptHandle::parse(&handle).map(|it| it.broker_name).unwrap_or_default();
    let seen = Seen {
        queue: message::MessageQueue::new(&message.topic, broker_name, system.queue_id as u32),
        offset: QueueOffset(system.queue_offset.unwrap_or_default() as u64),
        id: Identity::of(&message),
        digest: Digest::of(&message),
        store_timestamp: system.store_timestamp.map_or(0, |time| time.to_ms()),
        address: message_id::decode(&system.offset_message_id).map(|it| it.1).unwrap_or_default(),
        // The delivery count of a popped message is not a failure count.
        failures: 0,
    };
    Received { seen, handle }
}
