//! Opens and accepts the connections between replicas, and authenticates them if a cluster secret
//! is configured.
//!
//! The handshake consists of four [`Frame::Auth`] frames that precede all other frames. Without a
//! secret, no frame is added. Replication, elections, role probes and repairs all use this module.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use cluster_auth::{
    AuthFailure, Challenge, ClusterSecret, FailureLog, Nonce, Service, Side, new_nonce,
};
use runtime::{Boxed, Stream};

use crate::frame::{self, Frame, Refused};
use crate::handles::Handles;

/// The timeout for connecting to another replica, and for each frame of a handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum payload length of a frame from a peer that must still authenticate.
const UNAUTHENTICATED_LEN_MAX: u32 = 64 << 10;

/// Establishes connections with other replicas.
pub(crate) struct Authenticator {
    handles: Handles,
    secret: Option<ClusterSecret>,
    failures: FailureLog,
}

impl Authenticator {
    pub(crate) fn new(handles: Handles, secret: Option<ClusterSecret>) -> Self {
        Self { handles, secret, failures: FailureLog::default() }
    }

    /// Returns true if peers without the secret are rejected.
    pub(crate) fn is_enforced(&self) -> bool {
        self.secret.as_ref().is_some_and(ClusterSecret::is_enforced)
    }

    /// Connects to a replica. If the secret is enforced and the authentication fails, the error
    /// contains an [`AuthFailure`].
    pub(crate) fn connect<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Stream>> {
        // The future is boxed, because callers nest it deeply and would overflow the stack in an
        // unoptimized build.
        Box::pin(self.connect_and_authenticate(address))
    }

    /// Connects to a replica, sends `request`, and waits up to `timeout` for the response.
    pub(crate) async fn request(
        &self,
        address: &str,
        request: Frame,
        timeout: Duration,
    ) -> io::Result<(Frame, Stream)> {
        let mut stream = self.connect(address).await?;
        let exchange = async {
            frame::write(&mut stream, &request).await?;
            frame::read(&mut stream).await
        };
        Ok((self.handles.within(timeout, exchange).await?, stream))
    }

    async fn connect_and_authenticate(&self, address: &str) -> io::Result<Stream> {
        let Handles { net, clock, .. } = &self.handles;
        let mut stream = net.connect(address, HANDSHAKE_TIMEOUT).await?;
        let Some(secret) = &self.secret else { return Ok(stream) };
        let cause = match self.authenticate_to_server(secret, &mut stream).await {
            Ok(Ok(())) => return Ok(stream),
            Ok(Err(cause)) => cause,
            // An older version closes the connection when it receives an unknown frame.
            Err(error) if error.kind() != io::ErrorKind::TimedOut && !secret.is_enforced() => {
                AuthFailure::Missing
            }
            Err(error) => {
                let cause = format!("failed to complete the clusterSecret handshake: {error}");
                return Err(io::Error::new(error.kind(), cause));
            }
        };
        self.failures.report(clock.monotonic(), address, cause, secret.is_enforced());
        if secret.is_enforced() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, cause));
        }
        drop(stream);
        net.connect(address, HANDSHAKE_TIMEOUT).await
    }

    /// Authenticates an accepted connection and returns its first ordinary frame. Returns `None` if
    /// the peer was rejected, or only checked which protocol this port uses.
    pub(crate) async fn accept(&self, stream: &mut Stream) -> io::Result<Option<Frame>> {
        let len_max = if self.is_enforced() { UNAUTHENTICATED_LEN_MAX } else { frame::LEN_MAX };
        let cause = match (self.read(stream, len_max).await?, &self.secret) {
            (Frame::Identify, _) => {
                frame::write(stream, &Frame::Identify).await?;
                return Ok(None);
            }
            (Frame::Auth(nonce), Some(secret)) => {
                if self.authenticate_client(secret, &nonce, stream).await? {
                    return self.read(stream, frame::LEN_MAX).await.map(Some);
                }
                AuthFailure::Mismatch
            }
            (Frame::Auth(_), None) => AuthFailure::Missing,
            (_, Some(secret)) if secret.is_enforced() => AuthFailure::Missing,
            (first, secret) => {
                if secret.is_some() {
                    self.report(stream, AuthFailure::Missing);
                }
                return Ok(Some(first));
            }
        };
        self.report(stream, cause);
        frame::write(stream, &Frame::Refused(Refused::new(cause.to_string()))).await?;
        Ok(None)
    }

    /// Returns true if the server at `address` uses this crate's protocol.
    ///
    /// This check is safe on a RocketMQ master's replication port. That port interprets every 8
    /// bytes as a replicated offset, and the frame has only 5.
    pub(crate) async fn is_hotfire(&self, address: &str) -> bool {
        let exchange = async {
            let mut stream = self.handles.net.connect(address, HANDSHAKE_TIMEOUT).await?;
            frame::write(&mut stream, &Frame::Identify).await?;
            self.read(&mut stream, 0).await
        };
        matches!(exchange.await, Ok(Frame::Identify))
    }

    async fn authenticate_to_server(
        &self,
        secret: &ClusterSecret,
        stream: &mut Stream,
    ) -> io::Result<Result<(), AuthFailure>> {
        let client_nonce = new_nonce(&self.handles.rng);
        let Some(nonce) = self.exchange(stream, client_nonce.to_vec()).await? else {
            return Ok(Err(AuthFailure::Missing));
        };
        let server_nonce = parse_nonce(&nonce)?;
        let challenge = Challenge { service: Service::Replication, client_nonce, server_nonce };
        Ok(match self.exchange(stream, challenge.proof(secret, Side::Client)).await? {
            Some(proof) if challenge.verify(secret, Side::Server, &proof) => Ok(()),
            _ => Err(AuthFailure::Mismatch),
        })
    }

    /// Completes the server's side of the handshake. Returns true if the client has the secret.
    async fn authenticate_client(
        &self,
        secret: &ClusterSecret,
        client_nonce: &[u8],
        stream: &mut Stream,
    ) -> io::Result<bool> {
        let (client_nonce, server_nonce) =
            (parse_nonce(client_nonce)?, new_nonce(&self.handles.rng));
        let challenge = Challenge { service: Service::Replication, client_nonce, server_nonce };
        let proof = self.exchange(stream, server_nonce.to_vec()).await?;
        if !proof.is_some_and(|proof| challenge.verify(secret, Side::Client, &proof)) {
            return Ok(false);
        }
        frame::write(stream, &Frame::Auth(challenge.proof(secret, Side::Server).into())).await?;
        Ok(true)
    }

    /// Sends one message of the handshake. Returns the peer's next message, or `None` if the peer
    /// sent another kind of frame.
    async fn exchange(&self, stream: &mut Stream, message: Vec<u8>) -> io::Result<Option<Bytes>> {
        let exchange = async {
            frame::write(stream, &Frame::Auth(message.into())).await?;
            frame::read_at_most(stream, UNAUTHENTICATED_LEN_MAX).await
        };
        Ok(match self.handles.within(HANDSHAKE_TIMEOUT, exchange).await? {
            Frame::Auth(response) => Some(response),
            _ => None,
        })
    }

    async fn read(&self, stream: &mut Stream, len_max: u32) -> io::Result<Frame> {
        self.handles.within(HANDSHAKE_TIMEOUT, frame::read_at_most(stream, len_max)).await
    }

    fn report(&self, stream: &Stream, cause: AuthFailure) {
        let now = self.handles.clock.monotonic();
        self.failures.report(now, stream.peer_addr(), cause, self.is_enforced());
    }
}

/// Returns the authentication failure in an error from [`Authenticator::connect`], if any.
pub(crate) fn auth_failure(error: &io::Error) -> Option<String> {
    error.get_ref()?.downcast_ref().map(AuthFailure::to_string)
}

fn parse_nonce(bytes: &[u8]) -> io::Result<Nonce> {
    bytes.try_into().map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "invalid nonce length"))
}
