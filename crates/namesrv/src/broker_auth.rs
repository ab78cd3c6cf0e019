//! Authenticates the connections of brokers with the cluster secret: CLUSTER_AUTH_CHALLENGE
//! (330020) and CLUSTER_AUTH_PROOF (330021). The bodies contain the nonces and the proofs.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use cluster_auth::{AuthFailure, Challenge, ClusterSecret, FailureLog, Service, Side, new_nonce};
use protocol::{RemotingCommand, ResponseCode};
use remoting::Connection;
use runtime::sync::Mutex;
use runtime::{Clock, Rng, Runtime};

use crate::request_error::RequestError;

/// The authentication state of all connections.
pub(crate) struct BrokerAuth {
    secret: ClusterSecret,
    clock: Clock,
    rng: Rng,
    /// The handshakes by connection id.
    handshakes: Mutex<BTreeMap<u64, Handshake>>,
    failures: FailureLog,
}

#[derive(Clone, Copy)]
enum Handshake {
    Challenged(Challenge),
    Authenticated,
    Failed,
}

impl BrokerAuth {
    pub(crate) fn new(runtime: &Runtime, secret: ClusterSecret) -> Self {
        let (clock, rng) = (runtime.clock.clone(), runtime.rng.clone());
        Self { secret, clock, rng, handshakes: Mutex::default(), failures: FailureLog::default() }
    }

    /// Starts a handshake. The response contains the server's nonce, and the mode for `doctor`.
    pub(crate) fn challenge(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> Result<RemotingCommand, RequestError> {
        let invalid = |_| RequestError::new(ResponseCode::SYSTEM_ERROR, "invalid nonce length");
        let client_nonce = request.body[..].try_into().map_err(invalid)?;
        let server_nonce = new_nonce(&self.rng);
        let challenge = Challenge { service: Service::NameServer, client_nonce, server_nonce };
        self.record(connection, Handshake::Challenged(challenge));
        let mut response = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
        response.ext_fields.insert("enforced", self.secret.is_enforced().to_string());
        Ok(response.with_body(server_nonce.to_vec()))
    }

    /// Verifies the broker's proof, and responds with the server's proof. Each challenge allows one
    /// attempt.
    pub(crate) fn verify(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> Result<RemotingCommand, RequestError> {
        let handshake = self.handshakes().remove(&connection.id());
        match handshake {
            Some(Handshake::Challenged(challenge))
                if challenge.verify(&self.secret, Side::Client, &request.body) =>
            {
                self.record(connection, Handshake::Authenticated);
                let response = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
                Ok(response.with_body(challenge.proof(&self.secret, Side::Server)))
            }
            _ => {
                self.record(connection, Handshake::Failed);
                Err(self.report(connection, AuthFailure::Mismatch))
            }
        }
    }

    /// Returns an error if the secret is enforced and the connection is not authenticated.
    pub(crate) fn check(&self, connection: &Connection) -> Result<(), RequestError> {
        let cause = match self.handshakes().get(&connection.id()) {
            Some(Handshake::Authenticated) => return Ok(()),
            Some(Handshake::Failed) => AuthFailure::Mismatch,
            Some(Handshake::Challenged(_)) | None => AuthFailure::Missing,
        };
        let error = self.report(connection, cause);
        if self.secret.is_enforced() { Err(error) } else { Ok(()) }
    }

    /// Removes the state of a closed connection.
    pub(crate) fn forget(&self, connection: &Connection) {
        self.handshakes().remove(&connection.id());
    }

    fn record(&self, connection: &Connection, handshake: Handshake) {
        let mut handshakes = self.handshakes();
        // A request can outlive its connection, whose close handler has then already run.
        if !connection.is_closed() {
            handshakes.insert(connection.id(), handshake);
        }
    }

    fn report(&self, connection: &Connection, cause: AuthFailure) -> RequestError {
        let (now, peer) = (self.clock.monotonic(), connection.peer_addr());
        self.failures.report(now, peer, cause, self.secret.is_enforced());
        RequestError::new(ResponseCode::NO_PERMISSION, cause.to_string())
    }

    fn handshakes(&self) -> MutexGuard<'_, BTreeMap<u64, Handshake>> {
        self.handshakes.lock()
    }
}
