//! Serializes the requests to a server that drops responses.
//!
//! RocketMQ's proxy discards a response while the connection's write buffer is full, which concurrent
//! pulls cause. A single request always receives its response.

use std::time::Duration;

use remoting::RemotingError;
use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};

use crate::error::ClientError;

/// The time for which the first lost response serializes the requests. It doubles with each further
/// loss, because a failover can look like a single loss.
const SERIAL_TIME: Duration = Duration::from_secs(30);

pub(super) struct Pacing {
    clock: Clock,
    /// Held during each request while the requests are serialized.
    turn: tokio::sync::Mutex<()>,
    losses: Mutex<Losses>,
}

#[derive(Default)]
struct Losses {
    last_response: Monotonic,
    serial_until: Monotonic,
    count: u32,
}

impl Losses {
    /// Records that a request that was sent at `sent` has timed out at `now`.
    fn record_timeout(&mut self, sent: Monotonic, now: Monotonic) {
        // An unavailable server responds to no request.
        if self.last_response > sent && now >= self.serial_until {
            self.serial_until = now + SERIAL_TIME * (1 << self.count.min(10));
            self.count += 1;
        }
    }
}

impl Pacing {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, turn: tokio::sync::Mutex::default(), losses: Mutex::default() }
    }

    pub(super) fn is_serial(&self) -> bool {
        self.clock.monotonic() < self.losses.lock().serial_until
    }

    /// Runs `request`. After a lost response, it first waits for the other requests.
    pub(super) async fn run<T>(
        &self,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let _turn = if self.is_serial() { Some(self.turn.lock().await) } else { None };
        let sent = self.clock.monotonic();
        let result = request.await;
        let now = self.clock.monotonic();
        match &result {
            Ok(_) => self.losses.lock().last_response = now,
            Err(ClientError::Remoting(RemotingError::Timeout { .. })) => {
                self.losses.lock().record_timeout(sent, now);
            }
            Err(_) => {}
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timeout_among_responses_serializes_and_each_loss_doubles_the_time() {
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let mut losses = Losses::default();
        for (sent, last_response, serial_until) in
            [(5, 4, 0), (20, 21, 60), (22, 23, 60), (70, 71, 140)]
        {
            losses.last_response = at(last_response);
            losses.record_timeout(at(sent), at(sent + 10));
            assert_eq!(losses.serial_until, at(serial_until));
        }
    }
}
