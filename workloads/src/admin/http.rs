//! Requests to a broker's HTTP endpoints.

use invariants::history::{Basis, Mismatch};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::session::{Failure, Session, Step, TIMEOUT};

/// The port on which the operator expects each broker's HTTP endpoints.
pub const METRICS_PORT: u16 = 5557;

/// Returns a mismatch that no fault excuses.
pub(super) fn malformed(details: String) -> Failure {
    Failure::Mismatch(Mismatch { basis: Basis::Request, details })
}

/// Sends an HTTP request whose status must be one of `statuses`, and returns the response body.
pub(super) async fn fetch(session: &Session, line: &str, statuses: &[&str]) -> Step<String> {
    let host = session.address.split(':').next().unwrap_or_default();
    let exchange = async {
        let address = format!("{host}:{METRICS_PORT}");
        let mut stream = session.stage.runtime.net.connect(&address, TIMEOUT).await.ok()?;
        let request = format!("{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await.ok()?;
        let (head, body) = text.split_once("\r\n\r\n")?;
        let length = head.lines().find_map(|it| it.strip_prefix("content-length: "))?;
        let status = head.split(' ').nth(1)?;
        (length.parse() == Ok(body.len())).then(|| (status.to_owned(), body.to_owned()))
    };
    match session.stage.runtime.clock.timeout(TIMEOUT, exchange).await {
        Ok(Some((status, body))) if statuses.contains(&status.as_str()) => Ok(body),
        Ok(Some((status, _))) => Err(malformed(format!("{line} returned status {status}"))),
        _ => Err(Failure::Interrupted(format!("{line} got no complete response"))),
    }
}
