//! Confirms that another node's gRPC endpoint can still receive the response to a pop that has waited.
//!
//! A node that loses power or the network closes no connection, so its pops keep waiting. Each of
//! them would hide a batch for its invisible time, and use up an attempt that no consumer has made.

use std::time::Duration;

use protocol::{RemotingCommand, RequestCode};
use remoting::{Connection, RemotingError};
use runtime::Monotonic;
use runtime::sync::{Either, race};

use crate::base::Refusal;
use crate::services::pop::service::Pops;

/// The time for which the pop itself shows that its node is alive, so a busy consumer needs no probe.
const TRUSTED_FOR: Duration = Duration::from_millis(50);
/// The time that a node has to respond to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Probes the sender of a pop that arrived at `received`. Any response is sufficient.
///
/// # Errors
/// Returns an error if no response arrives by `until`. The pop must then return its leases.
pub(super) async fn confirm(
    pops: &Pops,
    connection: &Connection,
    received: Monotonic,
    until: Monotonic,
) -> Result<(), Refusal> {
    if pops.clock.monotonic().since(received) < TRUSTED_FOR {
        return Ok(());
    }
    let probe = RemotingCommand::request_without_header(RequestCode::HEART_BEAT);
    // The broker reads no responses during a leadership transfer, which waits for this pop.
    let interrupted = pops.clock.timeout_at(until, pops.pause.begun());
    match Box::pin(race(connection.request(probe, PROBE_TIMEOUT), interrupted)).await {
        Either::Left(Ok(_)) => return Ok(()),
        Either::Left(Err(RemotingError::Timeout { .. })) => {
            // Otherwise each of the node's pops would delay the same messages in turn.
            pops.cancellations.cancel_node(connection.peer_addr().ip());
        }
        Either::Left(Err(_)) | Either::Right(_) => {}
    }
    Err(Refusal::system("the leader could not confirm that the consumer's node is reachable"))
}
