//! The handshake with which a follower or a gRPC endpoint starts a forwarding connection.
//!
//! After the handshake, the broker accepts envelopes, and returns hold times instead of holding
//! responses. It accepts client addresses only from a peer that has proved the cluster secret. An
//! older broker rejects the first request, and the connection then carries plain requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_auth::{AuthFailure, Challenge, ClusterSecret, FailureLog, Nonce, Side, new_nonce};
use protocol::fast::code_hint;
use protocol::{ExtFields, Frame, RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, Connection, Relay, RemotingError, Reply, Service};
use runtime::{Boxed, Clock, Rng, Runtime};

use crate::base::success;

/// The timeout of each request. A leadership transfer delays the response by up to 2 s.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The field that distinguishes this handshake from the handshake with a name server.
const MARKER_FIELD: &str = "forwarding";
/// The field with the client's address. It is removed before a signature is verified.
const CLIENT_FIELD: &str = "forwardedFor";

/// Adds the address of the client to a request on `connection`, if the peer accepts addresses.
pub(crate) fn add_client(
    connection: &Connection,
    request: &mut RemotingCommand,
    client: SocketAddr,
) {
    // The peer would close the shared connection after a header with too many fields.
    if connection.relay() == Some(Relay::AnyClient)
        && request.ext_fields.len() < ExtFields::COUNT_MAX
    {
        request.ext_fields.insert(CLIENT_FIELD, client.to_string());
    }
}

/// Removes the client's address from a received request. Returns the handle for that request.
pub(crate) fn take_client(connection: Connection, request: &mut RemotingCommand) -> Connection {
    match remove_client(request) {
        Some(client) => connection.on_behalf_of(client),
        None => connection,
    }
}

/// Removes and returns the client's address that `request` claims.
pub(crate) fn remove_client(request: &mut RemotingCommand) -> Option<SocketAddr> {
    request.ext_fields.remove(CLIENT_FIELD)?.parse().ok()
}

/// The progress of the handshake on an accepted connection.
pub(crate) enum Handshake {
    /// No frame has arrived yet.
    Expected,
    Challenged(Box<Challenge>),
    Ended,
}

/// Performs both sides of the handshake.
#[derive(Clone)]
pub(crate) struct ForwardAuth {
    secret: Option<ClusterSecret>,
    /// The root stream, as [`new_nonce`] requires.
    nonces: Rng,
    clock: Clock,
    failures: Arc<FailureLog>,
}

impl ForwardAuth {
    pub(crate) fn new(runtime: &Runtime, secret: Option<ClusterSecret>) -> Self {
        Self {
            secret,
            nonces: runtime.rng.clone(),
            clock: runtime.clock.clone(),
            failures: Arc::default(),
        }
    }

    /// Starts a forwarding connection, and requests the mode `wanted`. Returns the fields of the
    /// peer's first response.
    ///
    /// # Errors
    /// Returns an error if the peer does not respond.
    pub(crate) async fn introduce(
        self,
        connection: Connection,
        wanted: Relay,
    ) -> Result<ExtFields, RemotingError> {
        let secret = self.secret.as_ref();
        let client_nonce = secret.map(|_| new_nonce(&self.nonces));
        let body = client_nonce.map(|nonce| nonce.to_vec()).unwrap_or_default();
        let response =
            connection.request(step(RequestCode::CLUSTER_AUTH_CHALLENGE, body), TIMEOUT).await?;
        if response.response_code() != ResponseCode::SUCCESS {
            return Ok(ExtFields::new());
        }
        let mut relay = Relay::Unauthenticated;
        if let Some((secret, client_nonce)) = secret.zip(client_nonce)
            && let Ok(server_nonce) = Nonce::try_from(&response.body[..])
        {
            let proof = challenge(client_nonce, server_nonce).proof(secret, Side::Client);
            let mut request = step(RequestCode::CLUSTER_AUTH_PROOF, proof);
            if let Relay::Client(client) = wanted {
                request.ext_fields.insert(CLIENT_FIELD, client.to_string());
            }
            if connection.request(request, TIMEOUT).await?.response_code() == ResponseCode::SUCCESS
            {
                relay = wanted;
            }
        }
        connection.set_relay(relay);
        Ok(response.ext_fields)
    }

    /// Returns the response to `frame` if it continues the handshake. Any other frame ends the
    /// handshake.
    pub(crate) fn respond(
        &self,
        handshake: &mut Handshake,
        connection: &Connection,
        frame: &Frame,
    ) -> Option<RemotingCommand> {
        match std::mem::replace(handshake, Handshake::Ended) {
            Handshake::Ended => None,
            Handshake::Expected => {
                let request = decode_step(frame, RequestCode::CLUSTER_AUTH_CHALLENGE)?;
                let nonce = Nonce::try_from(&request.body[..]).ok();
                let Some(client_nonce) = nonce.filter(|_| self.secret.is_some()) else {
                    connection.set_relay(Relay::Unauthenticated);
                    return Some(success(&request));
                };
                let server_nonce = new_nonce(&self.nonces);
                *handshake = Handshake::Challenged(Box::new(challenge(client_nonce, server_nonce)));
                Some(success(&request).with_body(server_nonce.to_vec()))
            }
            Handshake::Challenged(challenge) => {
                let request = decode_step(frame, RequestCode::CLUSTER_AUTH_PROOF)?;
                if !challenge.verify(self.secret.as_ref()?, Side::Client, &request.body) {
                    let now = self.clock.monotonic();
                    self.failures.report(now, connection.peer_addr(), AuthFailure::Mismatch, false);
                    connection.set_relay(Relay::Unauthenticated);
                    return Some(RemotingCommand::response_to(
                        &request,
                        ResponseCode::NO_PERMISSION,
                    ));
                }
                let client =
                    request.ext_fields.get(CLIENT_FIELD).and_then(|client| client.parse().ok());
                connection.set_relay(client.map_or(Relay::AnyClient, Relay::Client));
                let proof = challenge.proof(self.secret.as_ref()?, Side::Server);
                Some(success(&request).with_body(proof))
            }
        }
    }
}

/// The service of a follower's connections to its leader.
impl Service for ForwardAuth {
    fn handshake(
        &self,
        _: String,
        connection: Connection,
    ) -> Boxed<'static, Result<(), RemotingError>> {
        let introducing = self.clone().introduce(connection, Relay::AnyClient);
        Box::pin(async move { introducing.await.map(drop) })
    }

    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let response =
            RemotingCommand::response_to(&request, ResponseCode::REQUEST_CODE_NOT_SUPPORTED);
        Box::pin(std::future::ready(Some(response.into())))
    }
}

/// Tests whether a server with `secret` and the broker at `address` accept each other's proofs.
/// `client` must have no connection to that broker yet. The result is [`AuthFailure::Missing`] if
/// the broker has no secret, or is too old to send a proof.
///
/// # Errors
/// Returns an error if the broker does not respond.
pub async fn authenticate(
    client: &Client,
    address: &str,
    secret: &ClusterSecret,
    rng: &Rng,
) -> Result<Result<(), AuthFailure>, RemotingError> {
    let client_nonce = new_nonce(rng);
    let start = step(RequestCode::CLUSTER_AUTH_CHALLENGE, client_nonce.to_vec());
    let nonce = client.request(address, start, TIMEOUT).await?.body;
    let Ok(server_nonce) = Nonce::try_from(&nonce[..]) else {
        return Ok(Err(AuthFailure::Missing));
    };
    let challenge = challenge(client_nonce, server_nonce);
    let proof = step(RequestCode::CLUSTER_AUTH_PROOF, challenge.proof(secret, Side::Client));
    let response = client.request(address, proof, TIMEOUT).await?;
    Ok(if challenge.verify(secret, Side::Server, &response.body) {
        Ok(())
    } else if response.response_code() == ResponseCode::SUCCESS && response.body.is_empty() {
        Err(AuthFailure::Missing)
    } else {
        Err(AuthFailure::Mismatch)
    })
}

fn challenge(client_nonce: Nonce, server_nonce: Nonce) -> Challenge {
    Challenge { service: cluster_auth::Service::Forwarding, client_nonce, server_nonce }
}

fn step(code: RequestCode, body: Vec<u8>) -> RemotingCommand {
    let mut request = RemotingCommand::request_without_header(code).with_body(body);
    request.ext_fields.insert(MARKER_FIELD, "1");
    request
}

fn decode_step(frame: &Frame, code: RequestCode) -> Option<RemotingCommand> {
    if code_hint(frame) != Some(code) {
        return None;
    }
    frame.decode().ok().filter(|request| request.ext_fields.get(MARKER_FIELD).is_some())
}
