//! The broker's side of the authentication handshake with a name server.

use std::time::Duration;

use bytes::Bytes;
use cluster_auth::{AuthFailure, Challenge, ClusterSecret, Nonce, Service, Side, new_nonce};
use protocol::settings::is_rocketmq_namesrv;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, RemotingError};
use runtime::{Clock, Rng};

/// How long a handshake runs before the broker checks whether the name server is RocketMQ's.
const IDENTIFY_AFTER: Duration = Duration::from_millis(500);

/// Authenticates the client's connection to the name server at `address`, and returns the result
/// of the handshake. `rng` must be the root stream, and `timeout` applies to each of two requests.
///
/// # Errors
/// Returns an error if the name server does not respond.
pub async fn authenticate(
    client: &Client,
    address: &str,
    secret: &ClusterSecret,
    rng: &Rng,
    timeout: Duration,
) -> Result<Result<(), AuthFailure>, RemotingError> {
    let client_nonce = new_nonce(rng);
    let start = (RequestCode::CLUSTER_AUTH_CHALLENGE, client_nonce.to_vec());
    let nonce = exchange(client, address, start, timeout).await?;
    let Some(server_nonce) = nonce.and_then(|nonce| Nonce::try_from(&nonce[..]).ok()) else {
        return Ok(Err(AuthFailure::Missing));
    };
    let challenge = Challenge { service: Service::NameServer, client_nonce, server_nonce };
    let proof = (RequestCode::CLUSTER_AUTH_PROOF, challenge.proof(secret, Side::Client));
    Ok(match exchange(client, address, proof, timeout).await? {
        Some(proof) if challenge.verify(secret, Side::Server, &proof) => Ok(()),
        _ => Err(AuthFailure::Mismatch),
    })
}

/// Completes only if the server at `address` identifies itself as RocketMQ's name server, because
/// version 4 never responds to an unknown request. Run it concurrently with [`authenticate`].
///
/// Silence alone is no evidence, so a slow name server that has a secret still gets the handshake.
pub(super) async fn detect_rocketmq(
    client: &Client,
    address: &str,
    clock: &Clock,
    timeout: Duration,
) {
    clock.sleep(IDENTIFY_AFTER).await;
    let query = (RequestCode::GET_NAMESRV_CONFIG, Vec::new());
    match exchange(client, address, query, timeout).await {
        Ok(Some(settings)) if is_rocketmq_namesrv(&settings) => {}
        _ => std::future::pending().await,
    }
}

/// Sends one request, and returns the body of the response if the request succeeded.
async fn exchange(
    client: &Client,
    address: &str,
    (code, body): (RequestCode, Vec<u8>),
    timeout: Duration,
) -> Result<Option<Bytes>, RemotingError> {
    let request = RemotingCommand::request_without_header(code).with_body(body);
    let response = client.request(address, request, timeout).await?;
    Ok((response.response_code() == ResponseCode::SUCCESS).then_some(response.body))
}
