//! Repeats the requests of a copy after transient failures, and limits their concurrency.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use protocol::ResponseCode;
use remoting::RemotingError;
use runtime::Monotonic;

use crate::applications::consumer::reaction::redelivery_pause;
use crate::client::Client;
use crate::error::ClientError;

/// The timeout of a pull or a send. It covers a read from the bucket and the delay of a quota.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a failing request is repeated. It covers a failover or a restart.
const RETRY_TIME: Duration = Duration::from_secs(60);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The number of failures after which a warning explains the stall.
const WARN_AFTER: u32 = 6;
/// The maximum number of queues with concurrent requests.
const CONCURRENCY_MAX: usize = 64;

/// The consecutive failures of one request.
#[derive(Default)]
pub(super) struct Backoff {
    failures: u32,
    deadline: Option<Monotonic>,
}

impl Backoff {
    /// Waits until the request may be repeated.
    ///
    /// # Errors
    /// Returns `error` if it is permanent, or if the request has failed for [`RETRY_TIME`].
    pub(super) async fn wait(
        &mut self,
        client: &Client,
        error: ClientError,
    ) -> Result<(), ClientError> {
        let now = client.0.clock.monotonic();
        if matches!(error, ClientError::Refused { code: ResponseCode::FLOW_CONTROL, .. }) {
            // A quota only slows the copy down.
            self.deadline = None;
        } else if !is_transient(&error) || now >= *self.deadline.get_or_insert(now + RETRY_TIME) {
            return Err(error);
        } else {
            client.request_route_refresh();
        }
        self.failures += 1;
        if self.failures == WARN_AFTER {
            tracing::warn!(%error, "a request of the copy keeps failing; retrying");
        }
        client.0.clock.sleep(redelivery_pause(self.failures, BACKOFF_MIN, BACKOFF_MAX)).await;
        Ok(())
    }
}

pub(super) fn is_transient(error: &ClientError) -> bool {
    let transient_codes = [
        ResponseCode::SYSTEM_ERROR,
        ResponseCode::SYSTEM_BUSY,
        ResponseCode::SERVICE_NOT_AVAILABLE,
        ResponseCode::PULL_NOT_FOUND,
        ResponseCode::PULL_RETRY_IMMEDIATELY,
    ];
    match error {
        ClientError::Refused { code, .. } => {
            !error.is_denied() && (transient_codes.contains(code) || code.is_stored())
        }
        ClientError::Remoting(RemotingError::Protocol { .. }) => false,
        ClientError::Remoting(_)
        | ClientError::BrokerUnknown { .. }
        | ClientError::TopicUnknown { .. } => true,
        _ => false,
    }
}

/// Repeats `request` until it succeeds or [`Backoff::wait`] fails.
pub(super) async fn with_retries<T, F: Future<Output = Result<T, ClientError>>>(
    client: &Client,
    request: impl Fn() -> F,
) -> Result<T, ClientError> {
    let mut backoff = Backoff::default();
    loop {
        match request().await {
            Ok(value) => return Ok(value),
            Err(error) => backoff.wait(client, error).await?,
        }
    }
}

/// Runs one future per queue, and returns the results in the order of the futures.
pub(super) async fn concurrently<F: Future>(futures: Vec<F>) -> Vec<F::Output> {
    stream::iter(futures).buffered(CONCURRENCY_MAX).collect().await
}
