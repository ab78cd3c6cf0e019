//! Valid requests whose data would exceed the memory cap or a frame.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use grpc::proto::{
    Code, Encoding, Message, MessageQueue, Method, ReceiveMessageRequest, Resource,
    SendMessageRequest, StatusResponse, SystemProperties, Time,
};
use hotfire_client::{Client, ClientConfig, KeyQuery};
use protocol::{RequestCode, ResponseCode};
use runtime::Runtime;
use runtime_tokio::TokioRuntime;

use super::{TOPIC, call, request, start_capped};
use crate::Standalone;

const TIMEOUT: Duration = Duration::from_secs(60);
const BODY_LEN: usize = 3_000_000;

struct Fixture {
    runtime: Runtime,
    server: Standalone,
    broker: String,
}

fn run(test: impl AsyncFnOnce(Fixture)) {
    let data = tempfile::tempdir().unwrap();
    let (server, broker) = start_capped(data.path());
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        test(Fixture { runtime: TokioRuntime::open(data.path()).unwrap(), server, broker }).await;
    });
}

impl Fixture {
    async fn grpc(&self) -> grpc::Client {
        let (_, rest) = self.server.printed.split_once("  gRPC  ").unwrap();
        let address = rest.split_whitespace().next().unwrap();
        grpc::Client::connect(&self.runtime, address, "test", None).await.unwrap()
    }

    fn client(&self) -> Client {
        let mut config = ClientConfig::new(vec![self.server.namesrv.clone()]);
        config.request_timeout = TIMEOUT;
        Client::start(&self.runtime, config)
    }

    async fn send(&self, messages: Vec<Message>) -> Code {
        let (client, request) = (self.grpc().await, SendMessageRequest { messages });
        let response = client.call::<StatusResponse>(Method::SendMessage, &request, TIMEOUT).await;
        response.unwrap().status.unwrap().code()
    }

    fn create_groups(&self, count: usize) {
        let groups = Vec::from_iter((0..count).map(|it| format!(r#"{{"groupName":"g{it}"}}"#)));
        let body = format!(r#"{{"groupConfigList":[{}]}}"#, groups.join(","));
        let create = request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, &[], body);
        let response = call(&mut TcpStream::connect(&self.broker).unwrap(), &create);
        assert_eq!(response.response_code(), ResponseCode::SUCCESS);
    }
}

/// Returns messages with the key `k`, whose bodies expand to [`BODY_LEN`] bytes.
fn compressed(count: usize) -> Vec<Message> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&vec![7; BODY_LEN]).unwrap();
    let body = bytes::Bytes::from(encoder.finish().unwrap());
    let message = |number: usize| {
        let (message_id, keys) = (number.to_string(), vec!["k".to_owned()]);
        let mut system = SystemProperties { message_id, keys, ..Default::default() };
        system.set_encoding(Encoding::Gzip);
        let (topic, system) = (Resource::named(TOPIC), Some(system));
        Message { topic, system, body: body.clone(), ..Message::default() }
    };
    (0..count).map(message).collect()
}

#[test]
fn a_gzip_batch_is_validated_within_the_caps() {
    run(async |fixture| {
        let mut messages = compressed(100);
        messages[99].body.truncate(20);
        assert_eq!(fixture.send(messages).await, Code::MESSAGE_CORRUPTED);
    });
}

#[test]
fn a_stalled_connection_stays_within_the_caps_and_blocks_no_other_client() {
    run(async |fixture| {
        fixture.create_groups(100);
        assert_eq!(fixture.send(compressed(1)).await, Code::OK);
        let receive = |group: usize| ReceiveMessageRequest {
            group: Resource::named(&format!("g{group}")),
            queue: Some(MessageQueue { topic: Resource::named(TOPIC), ..Default::default() }),
            invisible: Some(Time::from_ms(60_000)),
            ..ReceiveMessageRequest::default()
        };
        let (stalled, path, mut unread) =
            (fixture.grpc().await, Method::ReceiveMessage.path(), Vec::new());
        for group in 1..100 {
            unread.push(stalled.start(&path, &receive(group), TIMEOUT).await.unwrap());
        }
        fixture.runtime.clock.sleep(Duration::from_secs(1)).await;
        let (_, messages) = fixture.grpc().await.receive(&receive(0), TIMEOUT).await.unwrap();
        assert_eq!(messages[0].body.len(), BODY_LEN);
        assert_eq!(fixture.send(compressed(2)).await, Code::OK);
    });
}

#[test]
fn a_lookup_above_one_frame_is_split_or_marked_as_truncated() {
    run(async |fixture| {
        assert_eq!(fixture.send(compressed(7)).await, Code::OK);
        let (topic, key, client) = (TOPIC.to_owned(), "k".to_owned(), fixture.client());
        let query =
            KeyQuery { topic, key, is_unique: false, count_max: 64, begin_ms: 0, end_ms: u64::MAX };
        // The index is updated after the acknowledgement.
        let mut found = Vec::new();
        for _ in 0..50 {
            found = client.query_message(&query).await.unwrap();
            if found.len() == 7 {
                break;
            }
        }
        assert_eq!(found.iter().filter(|it| it.message.body == vec![7; BODY_LEN]).count(), 7);
        let mut fields = vec![("topic", TOPIC), ("key", "k"), ("maxNum", "64")];
        fields.extend([("beginTimestamp", "0"), ("endTimestamp", "9000000000000")]);
        let query = request(RequestCode::QUERY_MESSAGE, &fields, "");
        let response = call(&mut TcpStream::connect(&fixture.broker).unwrap(), &query);
        assert_eq!(response.ext_fields.get("hotfireOmitted"), Some("2"));
        assert!(message::record::decode_all(response.body).unwrap() == found[2..]);
    });
}

#[test]
fn the_client_reads_every_page_of_the_groups() {
    run(async |fixture| {
        fixture.create_groups(5_100);
        let groups = fixture.client().admin().groups_at(&fixture.broker).await.unwrap();
        assert_eq!(groups.keys().filter(|name| name.starts_with('g')).count(), 5_100);
    });
}
