//! `hotfire bench grpc`: measures sends, or receives and acknowledgements, over gRPC. It sends the
//! same calls as the official SDKs, so it also works with RocketMQ's proxy.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use grpc::proto::{
    AckEntry, AckMessageRequest, ClientType, Code, Command, Filter, FilterKind, Message,
    MessageQueue, MessageType, Method, QueryRouteRequest, QueryRouteResponse,
    ReceiveMessageRequest, ReceiveMessageResponse, Resource, SendMessageRequest, Settings, Status,
    StatusResponse, Subscription, SubscriptionEntry, SystemProperties, Time,
};
use grpc::{Client, ClientError, Pipeline};
use runtime::{Monotonic, Runtime};
use runtime_tokio::TokioRuntime;
use serde_json::json;
use text::duration;

use super::progress::{Counter, Progress};
use super::report::Report;
use super::tally::Tally;
use crate::cmd::common::contexts;
use crate::cmd::common::tool::credentials;
use crate::config::address::{self, Address};
use crate::failure::Failure;
use crate::node::tls;

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of messages that a receive requests.
const BATCH: usize = 32;
/// The shortest wait that RocketMQ's proxy accepts.
const WAIT: Duration = Duration::from_secs(5);

/// Arguments of `bench grpc`.
#[derive(Debug, Args)]
pub(crate) struct BenchGrpcArgs {
    /// Connect to this gRPC endpoint. The current context applies only to the hosts of its name
    /// servers [default: port 8081 of the context's first name server, then 127.0.0.1:8081]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) endpoint: Option<String>,
    /// Use this topic
    #[arg(short, long, default_value = "hotfire-bench")]
    topic: String,
    /// Receive messages as this group and acknowledge each in its own call, instead of sending
    #[arg(short, long)]
    group: Option<String>,
    /// Open this many concurrent connections
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Allow this many sends or receives in flight per connection [default: 64 sends, or 2 receives
    /// of 32 messages]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_024))]
    in_flight: Option<u32>,
    /// Set the message body size in bytes, up to 30,000
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=30_000))]
    size: u32,
    /// Stop after this long. Receiving also stops when no message is left
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = duration)]
    duration: Duration,
    /// Stop after this many messages
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// The state that all connections of a run share.
struct Load {
    runtime: Runtime,
    args: BenchGrpcArgs,
    /// A queue of each broker.
    queues: Vec<MessageQueue>,
    body: Bytes,
    /// The number of sends that have begun, or of messages that have been received.
    started: AtomicU64,
    until: Monotonic,
}

/// The results of one connection.
struct Results {
    tally: Tally,
    counter: Counter,
    /// The time at which the last message was completed.
    end: Monotonic,
}

/// A call in flight.
enum Pending {
    /// A receive that began at this time.
    Receive(Monotonic),
    /// The send or the acknowledgement that completes a message of `len` bytes.
    Message { began: Monotonic, len: usize },
}

/// Runs the benchmark and prints the results.
pub(crate) async fn run(args: BenchGrpcArgs) -> Result<(), Failure> {
    let mut runtime = TokioRuntime::open(Path::new("."))
        .map_err(|error| Failure::from_error("failed to start the client", &error))?;
    tls::connect(&mut runtime)?;
    let given = address::parse_optional_flag("--endpoint", args.endpoint.clone())?;
    let endpoint = given.unwrap_or_else(default_endpoint).to_string();
    let failed = |error: ClientError| {
        Failure::from_error(format!("failed to connect to {endpoint}"), &error).remedy(
            "pass --endpoint with the host and grpcServerPort of a running broker, and \
             --context or --tls-config if it requires TLS",
        )
    };
    let (credentials, mut clients, mut streams) = (credentials()?, Vec::new(), Vec::new());
    let mut pipelines = Vec::new();
    for number in 0..args.connections {
        let id = format!("hotfire-bench@{}@{number}", std::process::id());
        let client = Client::connect(&runtime, &endpoint, &id, credentials.as_ref()).await;
        let client = client.map_err(failed)?;
        if let Some(group) = &args.group {
            // RocketMQ's proxy serves only consumers that have a session.
            let (mut commands, mut responses) = client.telemetry().await.map_err(failed)?;
            commands.send(&consumer_settings(group, &args.topic)).map_err(failed)?;
            let reply = runtime.clock.timeout(CALL_TIMEOUT, responses.next::<Command>()).await;
            reply.unwrap_or(Err(ClientError::Timeout(CALL_TIMEOUT))).map_err(failed)?;
            streams.push((commands, responses));
        }
        let pipeline =
            Pipeline::connect(&runtime, (&endpoint, &id), credentials.as_ref(), CALL_TIMEOUT);
        pipelines.push(pipeline.await.map_err(failed)?);
        clients.push(client);
    }
    let queues =
        queues(&clients[0], &args.topic, &endpoint).await.map_err(failed)?.map_err(|status| {
            Failure::new(format!("failed to get a route for topic {}", args.topic))
                .because(status.to_string())
        })?;
    let in_flight = args.in_flight.unwrap_or(if args.group.is_some() { 2 } else { 64 });
    let setting = vec![
        ("benchmark", json!(if args.group.is_some() { "grpc receive" } else { "grpc send" })),
        ("topic", json!(args.topic)),
        ("connections", json!(args.connections)),
        ("in flight", json!(in_flight)),
    ];
    let (progress, begin) = (Progress::start(&runtime, args.count), runtime.clock.monotonic());
    let (body, until) = (vec![b'x'; args.size as usize].into(), begin + args.duration);
    let load = Arc::new(Load { runtime, args, queues, body, started: 0.into(), until });
    let mut running = tokio::task::JoinSet::new();
    for mut pipeline in pipelines {
        let mut results = Results { tally: Tally::new(), counter: progress.counter(), end: begin };
        let load = load.clone();
        running.spawn(async move {
            let ended = load.drive(&mut pipeline, in_flight as usize, &mut results).await;
            results.tally.broken.extend(ended.err().map(|error| error.to_string()));
            results
        });
    }
    let (mut tally, mut end) = (Tally::new(), begin);
    for results in running.join_all().await {
        tally.add(results.tally);
        end = end.max(results.end);
    }
    progress.finish().await;
    let elapsed = end.since(begin).max(Duration::from_micros(1));
    Report { setting, elapsed, tally }.write(load.args.json)
}

fn default_endpoint() -> Address {
    let host = contexts::selected().and_then(|context| context.hosts().next());
    Address::new(host.as_deref().unwrap_or("127.0.0.1"), "8081")
}

fn consumer_settings(group: &str, topic: &str) -> Command {
    let entries = vec![SubscriptionEntry { topic: Resource::named(topic), filter: all_tags() }];
    let subscription =
        Subscription { group: Resource::named(group), entries, ..Default::default() };
    let settings = Settings {
        client_type: Some(ClientType::Simple.into()),
        request_timeout: Some(Time::from_ms(3_000)),
        subscription: Some(subscription),
        ..Settings::default()
    };
    Command { settings: Some(settings), ..Command::default() }
}

fn all_tags() -> Option<Filter> {
    Some(Filter { kind: FilterKind::Tag.into(), expression: "*".to_owned() })
}

/// Returns one queue of each broker of the topic.
async fn queues(
    client: &Client,
    topic: &str,
    endpoint: &str,
) -> Result<Result<Vec<MessageQueue>, Status>, ClientError> {
    let (host, port) = endpoint.rsplit_once(':').unwrap_or_default();
    let address = grpc::proto::Address { host: host.to_owned(), port: port.parse().unwrap_or(0) };
    let endpoints = grpc::proto::Endpoints {
        scheme: grpc::proto::Scheme::Ipv4.into(),
        addresses: vec![address],
    };
    let request = QueryRouteRequest { topic: Resource::named(topic), endpoints: Some(endpoints) };
    let mut route: QueryRouteResponse =
        client.call(Method::QueryRoute, &request, CALL_TIMEOUT).await?;
    route.queues.dedup_by_key(|queue| queue.broker.as_ref().map(|broker| broker.name.clone()));
    Ok(if route.queues.is_empty() {
        Err(route.status.unwrap_or_default())
    } else {
        Ok(route.queues)
    })
}

impl Load {
    /// Keeps `in_flight` sends or receives in flight until the run ends. A receive is in flight until
    /// as many acknowledgements as it can cause have completed.
    async fn drive(
        &self,
        pipeline: &mut Pipeline<Pending>,
        in_flight: usize,
        results: &mut Results,
    ) -> Result<(), ClientError> {
        let (clock, count) = (&self.runtime.clock, self.args.count.unwrap_or(u64::MAX));
        let (mut receives, mut turn, mut is_over) = (0, 0, false);
        loop {
            let began = clock.monotonic();
            is_over |= began >= self.until || self.started.load(Ordering::Relaxed) >= count;
            match &self.args.group {
                _ if is_over => {}
                Some(group) => {
                    while receives + (pipeline.pending() - receives).div_ceil(BATCH) < in_flight {
                        (receives, turn) = (receives + 1, turn + 1);
                        let request = self.receive_request(group, turn);
                        pipeline.start(Method::ReceiveMessage, &request, Pending::Receive(began));
                    }
                }
                None => {
                    while pipeline.pending() < in_flight
                        && let number = self.started.fetch_add(1, Ordering::Relaxed)
                        && number < count
                    {
                        let pending = Pending::Message { began, len: self.body.len() };
                        pipeline.start(Method::SendMessage, &self.send_request(number), pending);
                    }
                }
            }
            if pipeline.pending() == 0 {
                return Ok(());
            }
            let completed = clock.timeout(CALL_TIMEOUT, pipeline.exchange()).await;
            let completed = completed.unwrap_or(Err(ClientError::Timeout(CALL_TIMEOUT)))?;
            let now = clock.monotonic();
            for (pending, responses) in completed {
                match pending {
                    Pending::Message { began, len } => {
                        let response: StatusResponse = decode(responses.into_iter().next())?;
                        results.record(&response.status.unwrap_or_default(), len, (began, now));
                    }
                    Pending::Receive(began) => {
                        receives -= 1;
                        let status = self.acknowledge(pipeline, responses, began)?;
                        is_over |= !status.is_ok();
                        if !status.is_ok() && status.code() != Code::MESSAGE_NOT_FOUND {
                            results.record(&status, 0, (began, now));
                        }
                    }
                }
            }
        }
    }

    /// Starts the acknowledgement of each received message, and returns the status of the receive.
    fn acknowledge(
        &self,
        pipeline: &mut Pipeline<Pending>,
        responses: Vec<Bytes>,
        began: Monotonic,
    ) -> Result<Status, ClientError> {
        let (group, mut status) = (self.args.group.as_deref().unwrap_or_default(), None);
        for response in responses {
            let response: ReceiveMessageResponse = decode(Some(response))?;
            status = status.or(response.status);
            if let Some(Message { system, body, .. }) = response.message {
                self.started.fetch_add(1, Ordering::Relaxed);
                let request = ack_request(group, &self.args.topic, system.unwrap_or_default());
                pipeline.start(
                    Method::AckMessage,
                    &request,
                    Pending::Message { began, len: body.len() },
                );
            }
        }
        Ok(status.unwrap_or_default())
    }

    fn send_request(&self, number: u64) -> SendMessageRequest {
        let now_ms = self.runtime.clock.now_ms();
        let system = SystemProperties {
            message_id: format!("01{:016X}{number:016X}", self.runtime.rng.next_u64()),
            message_type: MessageType::Normal.into(),
            encoding: grpc::proto::Encoding::Identity.into(),
            born_timestamp: Some(Time::from_ms(now_ms)),
            born_host: "hotfire-bench".to_owned(),
            ..SystemProperties::default()
        };
        let (topic, body) = (Resource::named(&self.args.topic), self.body.clone());
        let message = Message { topic, system: Some(system), body, ..Message::default() };
        SendMessageRequest { messages: vec![message] }
    }

    fn receive_request(&self, group: &str, turn: usize) -> ReceiveMessageRequest {
        ReceiveMessageRequest {
            group: Resource::named(group),
            queue: Some(self.queues[turn % self.queues.len()].clone()),
            filter: all_tags(),
            batch_size: BATCH as i32,
            invisible: Some(Time::from_ms(60_000)),
            long_polling: Some(Time::from_ms(WAIT.as_millis() as u64)),
            ..ReceiveMessageRequest::default()
        }
    }
}

impl Results {
    /// Records the outcome of one message of `len` bytes.
    fn record(&mut self, status: &Status, len: usize, (began, now): (Monotonic, Monotonic)) {
        self.end = now;
        if !status.is_ok() {
            return self.tally.refuse(format!("{}({})", status.code().name(), status.code), 1);
        }
        self.tally.messages += 1;
        self.tally.bytes += len as u64;
        self.tally.record_latency(now.since(began));
        self.counter.add(1);
        self.counter.record_latency(now.since(began), now);
    }
}

fn decode<M: prost::Message + Default>(response: Option<Bytes>) -> Result<M, ClientError> {
    let invalid = || ClientError::Connection("a call has no valid response".to_owned());
    response.and_then(|response| M::decode(response).ok()).ok_or_else(invalid)
}

fn ack_request(group: &str, topic: &str, system: SystemProperties) -> AckMessageRequest {
    let receipt_handle = system.receipt_handle.unwrap_or_default();
    let entries = vec![AckEntry { message_id: system.message_id, receipt_handle }];
    AckMessageRequest { group: Resource::named(group), topic: Resource::named(topic), entries }
}
