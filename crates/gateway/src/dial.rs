//! Opens the connections to brokers, each of which starts with a PROXY header.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use protocol::RemotingCommand;
use protocol::frame::next_frame;
use remoting::proxy_protocol;
use runtime::sync::{Either, race};
use runtime::{Net, Runtime, Stream};
use tls::Tls;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The time limit for a connection, including its TLS handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between the attempts that accompany an unanswered attempt to connect.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(500);
/// The header of the gateway's own requests.
const OWN_HEADER: &str = "PROXY UNKNOWN\r\n";

/// The reason why a broker has not responded to a request of the gateway.
pub(crate) enum QueryError {
    Unreachable(io::Error),
    /// The broker accepted the connection and then closed it.
    Closed(io::Error),
}

#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) runtime: Runtime,
    pub(crate) tls: Option<Tls>,
}

impl Dialer {
    /// Returns `net` with TLS, if that is configured.
    pub(crate) fn with_tls(&self, net: Net) -> Net {
        match &self.tls {
            Some(tls) => tls.over(net, Vec::new()),
            None => net,
        }
    }

    /// Connects to `broker` for a `client` that has connected to `local`.
    pub(crate) async fn connect(
        self,
        broker: String,
        client: SocketAddr,
        local: SocketAddr,
    ) -> io::Result<Stream> {
        let header = proxy_header(client, local);
        let connecting = async {
            let mut stream = self.open(&broker, &header).await?;
            // This completes the TLS handshake, so its failure leaves no outcome unknown.
            stream.flush().await?;
            Ok::<_, io::Error>(stream)
        };
        self.runtime.clock.timeout(CONNECT_TIMEOUT, connecting).await.map_err(io::Error::other)?
    }

    /// Sends one request on a new connection.
    pub(crate) async fn query(
        &self,
        broker: &str,
        request: RemotingCommand,
        timeout: Duration,
    ) -> Result<RemotingCommand, QueryError> {
        let querying = async {
            let stream = self.open(broker, OWN_HEADER).await.map_err(QueryError::Unreachable)?;
            exchange(stream, request).await.map_err(QueryError::Closed)
        };
        let result = self.runtime.clock.timeout(timeout, querying).await;
        result.map_err(|_| QueryError::Unreachable(io::ErrorKind::TimedOut.into()))?
    }

    /// Connects and sends `header`. A machine that was off does not answer an earlier attempt, so later
    /// attempts replace each other. The first attempt remains, because the network may only be slow.
    async fn open(&self, broker: &str, header: &str) -> io::Result<Stream> {
        let net = self.with_tls(proxy_protocol::sending(self.runtime.clone(), header).net);
        let clock = &self.runtime.clock;
        let later = async {
            let mut next_at = clock.monotonic() + ATTEMPT_INTERVAL;
            loop {
                clock.sleep_until(next_at).await;
                next_at = clock.monotonic() + ATTEMPT_INTERVAL;
                match clock.timeout_at(next_at, net.connect(broker, CONNECT_TIMEOUT)).await {
                    Ok(Ok(stream)) => return Ok(stream),
                    Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                        return Err(error);
                    }
                    // A local error, such as a lack of file descriptors, must not end the first attempt.
                    Ok(Err(_)) | Err(_) => {}
                }
            }
        };
        let first = net.connect(broker, CONNECT_TIMEOUT);
        let (Either::Left(result) | Either::Right(result)) = race(first, later).await;
        result
    }
}

async fn exchange(mut stream: Stream, request: RemotingCommand) -> io::Result<RemotingCommand> {
    let mut bytes = BytesMut::new();
    request.encode(&mut bytes);
    stream.write_all(&bytes).await?;
    stream.flush().await?;
    bytes.clear();
    while stream.read_buf(&mut bytes).await? > 0 {
        if let Some(frame) = next_frame(&mut bytes).map_err(io::Error::other)? {
            return frame.decode().map_err(io::Error::other);
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

fn proxy_header(client: SocketAddr, local: SocketAddr) -> String {
    let family = if client.is_ipv4() { "TCP4" } else { "TCP6" };
    // Behind a balancer, the families can differ. Brokers ignore the destination.
    let destination = if client.is_ipv4() == local.is_ipv4() { local.ip() } else { client.ip() };
    format!("PROXY {family} {} {destination} {} {}\r\n", client.ip(), client.port(), local.port())
}
