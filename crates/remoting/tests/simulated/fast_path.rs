//! Tests of the fast path: batched requests and deferred responses in the connection task.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use crate::fixture::{ADDRESS, ECHO, FOREVER, fixture, request};
use bytes::BytesMut;
use protocol::fast::peek;
use protocol::frame::{Frame, next_frame};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Connection, FastPath, Handles, Outbox, Reply, Server, ServerConfig, Service};
use runtime::sync::{Wait, Watermark};
use runtime::{Boxed, Stream, StreamBackend};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

/// A request that is served on the fast path. Its response is sent once its log position is
/// flushed.
const FAST: RequestCode = RequestCode(9100);

/// The log shared by all fast paths of the server.
#[derive(Default)]
struct Log {
    appended: AtomicUsize,
    flushed: Watermark,
    batches: Mutex<Vec<usize>>,
    ordinary: Mutex<Vec<RequestCode>>,
    releases: AtomicUsize,
}

struct LogService(Arc<Log>);

impl Service for LogService {
    fn fast_path(&self, _: &Connection) -> Option<Box<dyn FastPath>> {
        Some(Box::new(Sends { log: self.0.clone(), pending: VecDeque::new() }))
    }

    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        self.0.ordinary.lock().unwrap().push(request.request_code());
        let response = RemotingCommand::response_to(&request, ResponseCode::SUCCESS);
        Box::pin(async move { Some(response.with_body(request.body).into()) })
    }
}

struct Sends {
    log: Arc<Log>,
    pending: VecDeque<(Wait, u64, i32)>,
}

impl FastPath for Sends {
    fn serve(&mut self, frames: &mut Vec<Frame>, _: &mut Outbox) {
        let before = self.pending.len();
        frames.retain(|frame| {
            let head = peek(frame).unwrap();
            if head.code != FAST.0 {
                return true;
            }
            let end = self.log.appended.fetch_add(1, Ordering::Relaxed) as u64 + 1;
            self.pending.push_back((self.log.flushed.wait(end), end, head.opaque));
            false
        });
        self.log.batches.lock().unwrap().push(self.pending.len() - before);
    }

    fn poll_owed(&mut self, context: &mut Context<'_>, out: &mut Outbox) -> Poll<()> {
        let mut any = false;
        while let Some((wait, end, opaque)) = self.pending.front_mut() {
            if Pin::new(wait).poll(context).is_pending() {
                break;
            }
            let asked = request(FAST, "");
            let mut reply = RemotingCommand::response_to(&asked, ResponseCode::SUCCESS);
            reply.opaque = *opaque;
            reply.with_remark(end.to_string()).encode(out.buffer());
            self.pending.pop_front();
            any = true;
        }
        if any { Poll::Ready(()) } else { Poll::Pending }
    }

    fn unanswered(&self) -> usize {
        self.pending.len()
    }

    fn release_memory(&mut self) {
        self.log.releases.fetch_add(1, Ordering::Relaxed);
    }
}

/// A stream whose peer has closed the connection: each read returns one chunk, and writes fail.
struct ClosedByPeer(VecDeque<BytesMut>);

impl StreamBackend for ClosedByPeer {
    fn local_addr(&self) -> SocketAddr {
        ([10, 0, 0, 1], 10911).into()
    }

    fn peer_addr(&self) -> SocketAddr {
        ([10, 0, 0, 2], 40000).into()
    }
}

impl AsyncRead for ClosedByPeer {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        into.put_slice(&self.0.pop_front().unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClosedByPeer {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[test]
fn requests_that_arrived_before_a_failed_write_are_served() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let log = Arc::new(Log { flushed: Watermark::new(u64::MAX), ..Log::default() });
        let handles = Handles::from(&fixture.server_runtime());
        let (service, config) = (Arc::new(LogService(log.clone())), ServerConfig::default());
        let server =
            Server::start(handles.clone(), "0.0.0.0:10911", service, config).await.unwrap();
        let chunks = (0..3).map(|opaque| frames(FAST, opaque..opaque + 1)).collect();
        server.acceptor()(Stream::new(ClosedByPeer(chunks)), &handles.tasks);
        fixture.world.sleep(Duration::from_secs(1)).await;
        assert_eq!((log.appended.load(Ordering::Relaxed), server.connections()), (3, 0));
    });
}

#[test]
fn buffers_are_released_once_after_each_burst() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let log = Arc::new(Log { flushed: Watermark::new(u64::MAX), ..Log::default() });
        let handles = Handles::from(&fixture.server_runtime());
        let (service, config) = (Arc::new(LogService(log.clone())), ServerConfig::default());
        let _server = Server::start(handles, "0.0.0.0:10911", service, config).await.unwrap();
        let net = fixture.client_runtime().net;
        let mut stream = net.connect(ADDRESS, Duration::from_secs(3)).await.unwrap();
        for (count, releases) in [(1, 0), (500, 1), (1, 1), (500, 2)] {
            stream.write_all(&frames(FAST, 0..count)).await.unwrap();
            replies(&mut stream, count as usize).await;
            fixture.world.sleep(Duration::from_secs(20)).await;
            assert_eq!(log.releases.load(Ordering::Relaxed), releases);
        }
    });
}

async fn replies(stream: &mut Stream, count: usize) -> Vec<RemotingCommand> {
    let mut back = BytesMut::new();
    let mut replies = Vec::new();
    while replies.len() < count {
        assert_ne!(stream.read_buf(&mut back).await.unwrap(), 0, "after {}", replies.len());
        while let Some(frame) = next_frame(&mut back).unwrap() {
            replies.push(frame.decode().unwrap());
        }
    }
    replies
}

fn frames(code: RequestCode, opaques: std::ops::Range<i32>) -> BytesMut {
    let mut bytes = BytesMut::new();
    for opaque in opaques {
        let mut request = request(code, "body");
        request.opaque = opaque;
        request.encode(&mut bytes);
    }
    bytes
}

#[test]
fn responses_are_sent_after_the_flush_in_log_order() {
    for seed in 0..20 {
        let fixture = fixture(seed);
        fixture.world.block_on(async {
            let log = Arc::new(Log::default());
            let handles = Handles::from(&fixture.server_runtime());
            let service = Arc::new(LogService(log.clone()));
            let config = ServerConfig::default();
            let _server = Server::start(handles, "0.0.0.0:10911", service, config).await.unwrap();
            let net = fixture.client_runtime().net;
            let mut stream = net.connect(ADDRESS, Duration::from_secs(3)).await.unwrap();
            stream.write_all(&frames(FAST, 0..500)).await.unwrap();
            stream.write_all(&frames(ECHO, 500..501)).await.unwrap();
            // The ordinary request completes first, because nothing is flushed yet.
            let first = replies(&mut stream, 1).await;
            assert_eq!(first[0].opaque, 500);
            assert_eq!(*log.ordinary.lock().unwrap(), [ECHO]);
            assert_eq!(log.appended.load(Ordering::Relaxed), 500);
            let batches = log.batches.lock().unwrap().clone();
            assert!(batches.iter().any(|size| *size > 10), "no batch of many: {batches:?}");
            log.flushed.raise_to(200);
            let flushed = replies(&mut stream, 200).await;
            let opaques: Vec<_> = flushed.iter().map(|reply| reply.opaque).collect();
            assert_eq!(opaques, (0..200).collect::<Vec<_>>());
            let nothing = Duration::from_secs(5);
            let clock = fixture.client_runtime().clock;
            assert!(clock.timeout(nothing, replies(&mut stream, 1)).await.is_err());
            log.flushed.raise_to(500);
            let rest = replies(&mut stream, 300).await;
            assert_eq!(rest.last().unwrap().remark.as_deref(), Some("500"));
        });
    }
}

#[test]
fn too_many_pending_responses_pause_reading() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let log = Arc::new(Log::default());
        let handles = Handles::from(&fixture.server_runtime());
        let service = Arc::new(LogService(log.clone()));
        let config =
            ServerConfig { unanswered_max: 100, read_bytes_max: 4 << 10, ..Default::default() };
        let _server = Server::start(handles, "0.0.0.0:10911", service, config).await.unwrap();
        let net = fixture.client_runtime().net;
        let mut stream = net.connect(ADDRESS, Duration::from_secs(3)).await.unwrap();
        let bytes = frames(FAST, 0..10_000);
        let clock = fixture.client_runtime().clock;
        let written = clock.timeout(Duration::from_secs(60), stream.write_all(&bytes)).await;
        assert!(written.is_err(), "the windows never filled");
        let appended = log.appended.load(Ordering::Relaxed);
        assert!(appended > 100 && appended < 200, "{appended} requests were accepted");
        log.flushed.raise_to(u64::MAX);
        let answered = replies(&mut stream, appended).await;
        assert_eq!(answered.len(), appended);
        fixture.world.sleep(Duration::from_secs(5)).await;
        assert!(log.appended.load(Ordering::Relaxed) > appended, "reading resumed");
    });
}

#[test]
fn shutdown_waits_for_pending_fast_path_responses() {
    let fixture = fixture(1);
    fixture.world.block_on(async {
        let log = Arc::new(Log::default());
        let handles = Handles::from(&fixture.server_runtime());
        let service = Arc::new(LogService(log.clone()));
        let server = Server::start(handles, "0.0.0.0:10911", service, ServerConfig::default());
        let server = Arc::new(server.await.unwrap());
        let client = fixture.client();
        let connection = client.connection(ADDRESS).await.unwrap();
        let (sender, answered) = tokio::sync::oneshot::channel();
        fixture.client_runtime().tasks.detach("ask", async move {
            let _ = sender.send(connection.request(request(FAST, ""), FOREVER).await);
        });
        fixture.world.sleep(Duration::from_secs(1)).await;
        let (stopping, tasks) = (server.clone(), fixture.server_runtime().tasks);
        let stopped = tasks.spawn("stop", async move { stopping.shutdown().await });
        fixture.world.sleep(Duration::from_secs(1)).await;
        assert!(!stopped.is_done(), "a response is still pending");
        log.flushed.raise_to(1);
        stopped.join().await;
        assert_eq!(answered.await.unwrap().unwrap().remark.as_deref(), Some("1"));
    });
}

/// A pipelining client that writes requests and reads their responses in the connection task.
#[derive(Default)]
struct Pipelined {
    to_ask: i32,
    answered: Arc<Mutex<Vec<i32>>>,
}

struct PipelinedService(Arc<Mutex<Vec<i32>>>);

impl Service for PipelinedService {
    fn fast_path(&self, _: &Connection) -> Option<Box<dyn FastPath>> {
        Some(Box::new(Pipelined { to_ask: 1_000, answered: self.0.clone() }))
    }

    fn serve(&self, _: Connection, _: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        Box::pin(std::future::ready(None))
    }
}

impl FastPath for Pipelined {
    fn serve(&mut self, _: &mut Vec<Frame>, _: &mut Outbox) {}

    fn poll_owed(&mut self, _: &mut Context<'_>, out: &mut Outbox) -> Poll<()> {
        if self.to_ask == 0 {
            return Poll::Pending;
        }
        // Negative opaques cannot collide with the opaques that the connection assigns.
        out.buffer().extend_from_slice(&frames(ECHO, -self.to_ask..-self.to_ask + 10));
        self.to_ask -= 10;
        Poll::Ready(())
    }

    fn unanswered(&self) -> usize {
        0
    }

    fn answers(&mut self, frames: &mut Vec<Frame>) {
        frames.retain(|frame| {
            let opaque = peek(frame).unwrap().opaque;
            if opaque < 0 {
                self.answered.lock().unwrap().push(opaque);
            }
            opaque >= 0
        });
    }
}

#[test]
fn a_client_pipelines_beside_ordinary_requests_on_one_connection() {
    for seed in 0..10 {
        let fixture = fixture(seed);
        fixture.world.block_on(async {
            let _server = fixture.server(ServerConfig::default()).await;
            let answered: Arc<Mutex<Vec<i32>>> = Arc::default();
            let service: Arc<dyn Service> = Arc::new(PipelinedService(answered.clone()));
            let handles = Handles::from(&fixture.client_runtime());
            let client = remoting::Client::new(handles, Some(service), Default::default());
            let response = client.request(ADDRESS, request(ECHO, "mine"), FOREVER).await.unwrap();
            assert_eq!(response.body, "mine");
            fixture.world.sleep(Duration::from_secs(30)).await;
            let mut answered = answered.lock().unwrap().clone();
            answered.sort_unstable();
            assert_eq!(answered, (-1_000..0).collect::<Vec<_>>(), "seed {seed}");
        });
    }
}
