//! Tests of requests and responses in both directions of a connection, with arbitrary
//! fragmentation.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::fixture::{ADDRESS, BACK, ECHO, FOREVER, GATED, NEVER, SLICE, SLICES, fixture, request};
use bytes::BytesMut;
use protocol::frame::next_frame;
use protocol::{ResponseCode, SerializeType};
use remoting::{RemotingError, ServerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[test]
fn responses_match_their_requests_under_any_fragmentation() {
    for seed in 0..40 {
        let fixture = fixture(seed);
        let draws = fixture.world.stream("test");
        fixture.world.shape_net(|shape| {
            shape.split_one_in = 1 + draws.below(3);
            shape.read_max = 1 + draws.below(5_000) as usize;
            shape.window = 1_000 + draws.below(60_000) as usize;
        });
        fixture.world.block_on(async {
            let _server = fixture.server(ServerConfig::default()).await;
            let client = fixture.client();
            let bodies: Vec<Vec<u8>> = (0..30_u8)
                .map(|number| vec![number; draws.below(20_000) as usize * usize::from(number % 2)])
                .collect();
            let requests = bodies.iter().enumerate().map(|(number, body)| {
                let mut request = request(ECHO, body.clone());
                request.ext_fields.insert("number", number.to_string());
                if number % 3 == 0 {
                    request.serialize_type = SerializeType::RocketMq;
                }
                request
            });
            let outcomes = fixture.all_at_once(&client, requests.collect()).await;
            for (number, (outcome, body)) in outcomes.into_iter().zip(&bodies).enumerate() {
                let response = outcome.unwrap();
                assert_eq!(response.body, body[..], "seed {seed}");
                assert_eq!(response.ext_fields.get("number"), Some(&*number.to_string()));
                assert_eq!(response.serialize_type == SerializeType::RocketMq, number % 3 == 0);
            }
            assert_eq!(
                fixture.service.connections.lock().unwrap().len(),
                1,
                "all requests share one connection"
            );
        });
    }
}

#[test]
fn slices_of_a_body_arrive_as_one_body() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _server = fixture.server(ServerConfig::default()).await;
        let client = fixture.client();
        let response = client.request(ADDRESS, request(SLICES, "100"), FOREVER).await.unwrap();
        assert_eq!(response.body, vec![5; 100 * SLICE]);
    });
}

#[test]
fn the_server_sends_requests_over_the_clients_connection() {
    for seed in 0..10 {
        let fixture = fixture(seed);
        fixture.world.block_on(async {
            let _server = fixture.server(ServerConfig::default()).await;
            let client = fixture.client();
            // Both sides start their opaques at the same number, so the values overlap.
            let bodies: Vec<_> = (0..20).map(|number| format!("question {number}")).collect();
            let requests = bodies.iter().map(|body| request(BACK, body.clone())).collect();
            for (outcome, body) in fixture.all_at_once(&client, requests).await.iter().zip(bodies) {
                assert_eq!(outcome.as_ref().unwrap().body, body);
            }
            assert_eq!(fixture.service.connections.lock().unwrap().len(), 1);
        });
    }
}

#[test]
fn a_client_without_a_service_rejects_requests() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _server = fixture.server(ServerConfig::default()).await;
        let handles = remoting::Handles::from(&fixture.client_runtime());
        let client = remoting::Client::new(handles, None, remoting::ClientConfig::default());
        let response = client.request(ADDRESS, request(BACK, "?"), FOREVER).await.unwrap();
        assert_eq!(response.response_code(), ResponseCode::REQUEST_CODE_NOT_SUPPORTED);
        assert_eq!(response.remark.as_deref(), Some(" request type 9001 not supported"));
    });
}

#[test]
fn a_forwarded_response_uses_the_serialization_of_the_request() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _server = fixture.server(ServerConfig::default()).await;
        let client = fixture.client();
        let mut asked = request(BACK, "?");
        asked.serialize_type = SerializeType::RocketMq;
        let response = client.request(ADDRESS, asked, FOREVER).await.unwrap();
        // The server forwarded a response that it had received in JSON.
        assert_eq!(response.serialize_type, SerializeType::RocketMq);
    });
}

#[test]
fn oneway_requests_arrive_and_are_not_answered() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _server = fixture.server(ServerConfig::default()).await;
        let net = fixture.client_runtime().net;
        let mut stream = net.connect(ADDRESS, Duration::from_secs(3)).await.unwrap();
        let mut bytes = BytesMut::new();
        for _ in 0..10 {
            request(ECHO, "oneway").into_oneway().encode(&mut bytes);
        }
        stream.write_all(&bytes).await.unwrap();
        fixture.world.sleep(Duration::from_secs(5)).await;
        assert_eq!(fixture.service.served.load(Ordering::Relaxed), 10);
        let mut last = BytesMut::new();
        request(ECHO, "last").encode(&mut last);
        stream.write_all(&last).await.unwrap();
        let mut back = BytesMut::new();
        let frame = loop {
            stream.read_buf(&mut back).await.unwrap();
            if let Some(frame) = next_frame(&mut back).unwrap() {
                break frame;
            }
        };
        assert_eq!(frame.body, "last");
        let client = fixture.client();
        client.oneway(ADDRESS, request(ECHO, "pooled")).await.unwrap();
        fixture.world.sleep(Duration::from_secs(5)).await;
        assert_eq!(fixture.service.served.load(Ordering::Relaxed), 12);
    });
}

#[test]
fn a_timeout_keeps_the_connection_and_drops_the_late_response() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _server = fixture.server(ServerConfig::default()).await;
        let client = fixture.client();
        let connection = client.connection(ADDRESS).await.unwrap();
        let begun = fixture.world.elapsed();
        let timeout = Duration::from_secs(3);
        let outcome = connection.request(request(GATED, "late"), timeout).await;
        let error = outcome.unwrap_err();
        assert!(matches!(error, RemotingError::Timeout { .. }) && error.is_unknown(), "{error}");
        let waited = fixture.world.elapsed() - begun;
        assert!(waited >= timeout && waited < timeout * 2, "{waited:?}");
        fixture.service.gate.stop();
        let response = connection.request(request(ECHO, "next"), FOREVER).await.unwrap();
        assert_eq!(response.body, "next");
        fixture.world.sleep(Duration::from_secs(1)).await;
        assert!(!connection.is_closed());
    });
}

#[test]
fn a_cancelled_request_frees_its_pending_slot() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _server = fixture.server(ServerConfig::default()).await;
        let handles = remoting::Handles::from(&fixture.client_runtime());
        let config = remoting::ClientConfig { pending_max: 3, ..Default::default() };
        let client = remoting::Client::new(handles, None, config);
        let connection = client.connection(ADDRESS).await.unwrap();
        let asking = |times: usize| {
            let (connection, clock) = (connection.clone(), fixture.client_runtime().clock);
            async move {
                for _ in 0..times {
                    let asked = connection.request(request(NEVER, ""), FOREVER);
                    // The request is cancelled while it waits.
                    assert!(clock.timeout(Duration::from_millis(1), asked).await.is_err());
                }
            }
        };
        asking(10).await;
        let held: Vec<_> = (0..3)
            .map(|_| {
                let connection = connection.clone();
                fixture.client_runtime().tasks.spawn("hold", async move {
                    let _ = connection.request(request(NEVER, ""), FOREVER).await;
                })
            })
            .collect();
        fixture.world.sleep(Duration::from_secs(1)).await;
        let error = connection.request(request(ECHO, ""), FOREVER).await.unwrap_err();
        assert!(matches!(error, RemotingError::TooManyRequests { awaited: 3, .. }), "{error}");
        assert!(!error.is_unknown());
        held.iter().for_each(|task| task.cancel());
        fixture.world.sleep(Duration::from_secs(1)).await;
        connection.request(request(ECHO, ""), FOREVER).await.unwrap();
    });
}
