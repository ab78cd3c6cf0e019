//! Conformance tests for [`Net`] on open connections.

use std::io::{self, ErrorKind, IoSlice};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::disk::error_kind;
use crate::{Clock, Listener, Net, Runtime, Stream};

/// A timeout that is long enough for a busy machine. A passing test never waits for it.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// A write that takes longer than this is considered blocked by back-pressure.
const BLOCKED_AFTER: Duration = Duration::from_millis(200);
/// More bytes than any kernel buffers for a peer that does not read.
const BUFFERED_MAX: usize = 256 << 20;

pub(super) async fn suite(runtime: &Runtime) {
    addresses_agree(&runtime.net).await;
    names_have_addresses(&runtime.net).await;
    a_port_is_taken_once(&runtime.net).await;
    connecting_to_a_closed_port_is_refused(&runtime.net).await;
    accept_can_be_cancelled(&runtime.net, &runtime.clock).await;
    a_mebibyte_is_echoed_unchanged(runtime).await;
    vectored_parts_arrive_in_order(&runtime.net).await;
    a_peer_that_does_not_read_blocks_the_writer(&runtime.net, &runtime.clock).await;
}

pub(super) async fn listen(net: &Net) -> Listener {
    net.listen("127.0.0.1:0").await.expect("listen on a free port")
}

/// Returns both ends of a new connection: the connecting end and the accepted end.
pub(super) async fn pair(net: &Net) -> (Stream, Stream) {
    let listener = listen(net).await;
    let address = listener.local_addr().to_string();
    let (connected, accepted) = tokio::join!(net.connect(&address, TIMEOUT), listener.accept());
    (connected.expect("connect"), accepted.expect("accept"))
}

async fn addresses_agree(net: &Net) {
    let listener = listen(net).await;
    let address = listener.local_addr();
    assert_ne!(address.port(), 0, "a listener without a port");
    let connect = async { net.connect(&address.to_string(), TIMEOUT).await };
    let (connected, accepted) = tokio::join!(connect, listener.accept());
    let (connected, accepted) = (connected.expect("connect"), accepted.expect("accept"));
    assert_eq!(connected.peer_addr(), address);
    assert_eq!(accepted.local_addr(), address);
    assert_eq!(accepted.peer_addr(), connected.local_addr());
}

async fn names_have_addresses(net: &Net) {
    for written in ["10.1.2.3:7", "[::1]:7"] {
        let found = net.resolve(written).await.expect("a literal address resolves");
        assert_eq!(found, [written.parse().expect("an address")]);
    }
    let found = net.resolve("localhost:7").await.expect("localhost resolves");
    assert!(!found.is_empty() && found.iter().all(|it| it.ip().is_loopback() && it.port() == 7));
    net.resolve("no port").await.expect_err("the address is malformed");
}

async fn a_port_is_taken_once(net: &Net) {
    let listener = listen(net).await;
    let address = listener.local_addr().to_string();
    let second = net.listen(&address).await.map(|_| "a second listener").unwrap_err();
    assert_eq!(second.kind(), ErrorKind::AddrInUse);
    assert!(second.to_string().contains(&address), "does not name {address}: {second}");
    drop(listener);
    drop(net.listen(&address).await.expect("listen on the released port"));
    let nonsense = net.listen("no port").await.map(|_| "a listener");
    error_kind(nonsense, "listen on nonsense");
}

async fn connecting_to_a_closed_port_is_refused(net: &Net) {
    let listener = listen(net).await;
    let address = listener.local_addr().to_string();
    drop(listener);
    let error = net.connect(&address, TIMEOUT).await.map(|_| "a stream").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    assert!(error.to_string().contains(&address), "does not name {address}: {error}");
}

async fn accept_can_be_cancelled(net: &Net, clock: &Clock) {
    let listener = listen(net).await;
    let cancelled = clock.timeout(Duration::from_millis(5), listener.accept()).await;
    assert!(cancelled.is_err(), "accepted an unexpected connection");
    let address = listener.local_addr().to_string();
    let (connected, accepted) = tokio::join!(net.connect(&address, TIMEOUT), listener.accept());
    connected.expect("connect");
    accepted.expect("accept after a cancelled accept");
}

async fn a_mebibyte_is_echoed_unchanged(runtime: &Runtime) {
    let (near, far) = pair(&runtime.net).await;
    let echo = runtime.tasks.spawn("suite-echo", async move {
        let (mut from, mut to) = tokio::io::split(far);
        tokio::io::copy(&mut from, &mut to).await.expect("echo");
        to.shutdown().await.expect("shut down");
    });
    let mut sent = vec![0; 1 << 20];
    runtime.rng.stream("echo").fill(&mut sent);
    let (mut from, mut to) = tokio::io::split(near);
    let write = async {
        to.write_all(&sent).await.expect("write");
        to.flush().await.expect("flush");
        to.shutdown().await.expect("shut down");
    };
    let mut received = Vec::new();
    let (read, ()) = tokio::join!(from.read_to_end(&mut received), write);
    read.expect("read to the end");
    assert!(received == sent, "the echo differs: {} of {} bytes", received.len(), sent.len());
    echo.join().await;
}

async fn vectored_parts_arrive_in_order(net: &Net) {
    let (mut near, mut far) = pair(net).await;
    let (head, body, tail) = (vec![1; 7], vec![2; 100_000], vec![3; 5]);
    let all = [head.clone(), body.clone(), tail.clone()].concat();
    let write = async {
        let mut parts = [IoSlice::new(&head), IoSlice::new(&body), IoSlice::new(&tail)];
        let mut left = &mut parts[..];
        while !left.is_empty() {
            let count = near.write_vectored(left).await.expect("write");
            assert!(count > 0, "a write of nothing");
            IoSlice::advance_slices(&mut left, count);
        }
        near.flush().await.expect("flush");
    };
    let mut received = vec![0; all.len()];
    let (read, ()) = tokio::join!(far.read_exact(&mut received), write);
    read.expect("read");
    assert!(received == all, "the received parts differ from the sent parts");
}

async fn a_peer_that_does_not_read_blocks_the_writer(net: &Net, clock: &Clock) {
    let (mut near, mut far) = pair(net).await;
    let chunk = vec![7; 64 * 1024];
    let mut written = 0;
    while let Ok(count) = clock.timeout(BLOCKED_AFTER, near.write(&chunk)).await {
        written += count.expect("write");
        assert!(written < BUFFERED_MAX, "{written} bytes went to a peer that reads none");
    }
    assert!(written > 0, "no bytes were accepted");
    // All accepted bytes arrive, and the writer resumes once the peer reads.
    let finish = async {
        near.write_all(b"the end").await.expect("write after the peer starts reading");
        near.shutdown().await.expect("shut down");
    };
    let (count, ()) = tokio::join!(count_to_the_end(&mut far), finish);
    assert_eq!(count.expect("read"), written + 7, "bytes were lost or doubled");
}

async fn count_to_the_end(stream: &mut Stream) -> io::Result<usize> {
    let mut buffer = vec![0; 64 * 1024];
    let mut total = 0;
    loop {
        match stream.read(&mut buffer).await? {
            0 => return Ok(total),
            count => total += count,
        }
    }
}
