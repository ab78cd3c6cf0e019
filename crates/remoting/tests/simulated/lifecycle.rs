//! Tests of the lifecycle of servers and connection pools.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::fixture::{ADDRESS, ECHO, FOREVER, GATED, HELD, NEVER, fixture, request};
use remoting::{Handles, RemotingError, Server, ServerConfig};
use runtime::{Boxed, Listener, ListenerBackend, Net, NetBackend, Stream};
use sim::fault;

#[test]
fn waiting_requests_complete_whether_or_not_their_connection_is_still_open() {
    // This is more than a connection's task runs inline.
    const COUNT: usize = 100;
    for closes in [false, true] {
        let fixture = fixture(1);
        fixture.world.block_on(async {
            let _server = fixture.server(ServerConfig::default()).await;
            let client = fixture.client();
            let connection = client.connection(ADDRESS).await.unwrap();
            let responses = Arc::new(AtomicUsize::new(0));
            for _ in 0..COUNT {
                let (connection, responses) = (connection.clone(), responses.clone());
                fixture.client_runtime().tasks.detach("held", async move {
                    let response = connection.request(request(HELD, "x"), FOREVER).await;
                    let is_echo = response.is_ok_and(|response| response.body == "x");
                    responses.fetch_add(usize::from(is_echo), Ordering::Relaxed);
                });
                fixture.world.sleep(Duration::from_millis(100)).await;
            }
            if closes {
                connection.close();
            }
            fixture.world.sleep(Duration::from_secs(10)).await;
            assert_eq!(fixture.service.closed.load(Ordering::Relaxed), usize::from(closes));
            fixture.service.gate.stop();
            fixture.world.sleep(Duration::from_secs(10)).await;
            assert_eq!(fixture.service.resumed.load(Ordering::Relaxed), COUNT);
            assert_eq!(responses.load(Ordering::Relaxed), if closes { 0 } else { COUNT });
        });
    }
}

#[test]
fn shutdown_completes_in_flight_requests_and_refuses_new_connections() {
    for seed in 0..10 {
        let fixture = fixture(seed);
        fixture.world.block_on(async {
            let server = Arc::new(fixture.server(ServerConfig::default()).await);
            let client = fixture.client();
            let connection = client.connection(ADDRESS).await.unwrap();
            let (sender, answered) = tokio::sync::oneshot::channel();
            fixture.client_runtime().tasks.detach("ask", async move {
                let _ = sender.send(connection.request(request(GATED, "x"), FOREVER).await);
            });
            fixture.world.sleep(Duration::from_secs(2)).await;
            let stopping = server.clone();
            let tasks = fixture.server_runtime().tasks;
            let stopped = tasks.spawn("stop", async move { stopping.shutdown().await });
            fixture.world.sleep(Duration::from_secs(1)).await;
            assert!(!stopped.is_done());
            fixture.service.gate.stop();
            stopped.join().await;
            assert_eq!(server.connections(), 0);
            assert_eq!(answered.await.unwrap().unwrap().body, "x", "seed {seed}");
            let late = fixture.client();
            let error = late.request(ADDRESS, request(ECHO, "x"), FOREVER).await.unwrap_err();
            assert!(matches!(error, RemotingError::Connect { .. }), "{error}");
        });
    }
}

#[test]
fn shutdown_times_out_on_a_request_that_hangs() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let server = fixture.server(ServerConfig::default()).await;
        let client = fixture.client();
        client.oneway(ADDRESS, request(NEVER, "")).await.unwrap();
        fixture.world.sleep(Duration::from_secs(1)).await;
        let begun = fixture.world.elapsed();
        server.shutdown().await;
        let took = fixture.world.elapsed() - begun;
        assert!(took >= Duration::from_secs(3) && took < Duration::from_secs(4), "{took:?}");
        assert_eq!(fixture.service.closed.load(Ordering::Relaxed), 1);
    });
}

#[test]
fn shutdown_continues_as_soon_as_the_last_oneway_request_ends() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let server = Arc::new(fixture.server(ServerConfig::default()).await);
        let client = fixture.client();
        client.oneway(ADDRESS, request(GATED, "")).await.unwrap();
        fixture.world.sleep(Duration::from_secs(1)).await;
        let stopping = server.clone();
        let tasks = fixture.server_runtime().tasks;
        let stopped = tasks.spawn("stop", async move { stopping.shutdown().await });
        fixture.world.sleep(Duration::from_secs(1)).await;
        let begun = fixture.world.elapsed();
        fixture.service.gate.stop();
        stopped.join().await;
        let took = fixture.world.elapsed() - begun;
        assert!(took < Duration::from_secs(1), "{took:?} after the request had ended");
    });
}

#[test]
fn concurrent_callers_share_one_connection_attempt() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let client = fixture.client();
        let requests = |count: usize| (0..count).map(|_| request(ECHO, "x")).collect();
        fault::partition::both_ways(&fixture.world, &fixture.client_node, &fixture.server_node);
        let begun = fixture.world.elapsed();
        let outcomes = fixture.all_at_once(&client, requests(20)).await;
        assert!(
            outcomes
                .iter()
                .all(|outcome| { matches!(outcome, Err(RemotingError::Connect { .. })) })
        );
        let took = fixture.world.elapsed() - begun;
        assert!(took < Duration::from_secs(4), "the attempts were not shared: {took:?}");
        fault::partition::heal_all(&fixture.world);
        let server = fixture.server(ServerConfig::default()).await;
        let outcomes = fixture.all_at_once(&client, requests(20)).await;
        assert!(outcomes.iter().all(Result::is_ok));
        assert_eq!(server.connections(), 1);
    });
}

#[test]
fn a_cancelled_caller_does_not_abort_the_connection_attempt() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _server = fixture.server(ServerConfig::default()).await;
        let slow = Duration::from_millis(500);
        fault::clog::both_ways(&fixture.world, &fixture.client_node, &fixture.server_node, slow);
        let client = fixture.client();
        let clock = fixture.client_runtime().clock;
        let impatient = clock.timeout(Duration::from_millis(1), client.connection(ADDRESS));
        assert!(impatient.await.is_err());
        client.connection(ADDRESS).await.unwrap();
        fixture.world.sleep(Duration::from_secs(2)).await;
        assert_eq!(fixture.service.connections.lock().unwrap().len(), 1);
    });
}

#[test]
fn a_restarted_server_is_reached_by_a_new_connection() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let _server = fixture.server(ServerConfig::default()).await;
        let client = fixture.client();
        client.request(ADDRESS, request(ECHO, "x"), FOREVER).await.unwrap();
        fixture.world.restart(&fixture.server_node);
        let _server = fixture.server(ServerConfig::default()).await;
        fixture.world.sleep(Duration::from_secs(1)).await;
        client.request(ADDRESS, request(ECHO, "x"), FOREVER).await.unwrap();
        assert_eq!(client.connections().len(), 1);
    });
}

#[test]
fn a_client_that_is_dropped_or_shut_down_leaves_no_connection() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let server = fixture.server(ServerConfig::default()).await;
        let (dropped, shut) = (fixture.client(), fixture.client());
        for client in [&dropped, &shut] {
            client.request(ADDRESS, request(ECHO, "x"), FOREVER).await.unwrap();
        }
        assert_eq!(server.connections(), 2);
        drop(dropped);
        shut.shutdown().await;
        fixture.world.sleep(Duration::from_secs(1)).await;
        assert_eq!(server.connections(), 0);
        let error = shut.connection(ADDRESS).await.unwrap_err();
        assert!(error.to_string().contains("shut down"), "{error}");
    });
}

/// A network whose listeners fail two of every three accepts, as if too many files were open.
struct Exhausted(Net);
struct ExhaustedListener(Listener, AtomicUsize);

impl NetBackend for Exhausted {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(async move {
            let listener = self.0.listen(address).await?;
            Ok(Listener::new(ExhaustedListener(listener, AtomicUsize::new(0))))
        })
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        Box::pin(self.0.connect(address, timeout))
    }
}

impl ListenerBackend for ExhaustedListener {
    fn accept(&self) -> Boxed<'_, io::Result<Stream>> {
        Box::pin(async {
            if self.1.fetch_add(1, Ordering::Relaxed) % 3 != 2 {
                return Err(io::Error::other("too many open files"));
            }
            self.0.accept().await
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }
}

#[test]
fn the_accept_loop_survives_errors() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let runtime = fixture.server_runtime();
        let handles =
            Handles { net: Net::new(Exhausted(runtime.net.clone())), ..(&runtime).into() };
        let service = fixture.service.clone();
        let config = ServerConfig::default();
        let server = Server::start(handles, "0.0.0.0:10911", service, config).await.unwrap();
        for _ in 0..5 {
            let client = fixture.client();
            client.request(ADDRESS, request(ECHO, "x"), FOREVER).await.unwrap();
        }
        server.shutdown().await;
    });
}
