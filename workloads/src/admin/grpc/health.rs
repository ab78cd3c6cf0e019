//! The comparison of `grpc.health.v1` with `/readyz`.

use grpc::{Client, ClientError};
use runtime::sometimes;

use crate::admin::http::{fetch, malformed};
use crate::admin::session::{Failure, Session, Step, TIMEOUT};

/// The values of `ServingStatus`.
const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;
const SERVICE_UNKNOWN: i32 = 3;
/// The number of consecutive comparisons that must fail, because a replica's readiness can change
/// between two requests.
const COMPARISONS: usize = 4;

/// Checks that any replica reports its readiness to a client without an account.
pub(crate) async fn check_health(session: &Session) -> Step {
    let host = session.address.split(':').next().unwrap_or_default();
    let address = format!("{host}:{}", crate::grpc::PORT);
    let client = Client::connect(&session.stage.runtime, &address, &session.name, None).await?;
    let unknown = first_status(session, &client, "Watch", "other").await?;
    if unknown != Some(SERVICE_UNKNOWN) {
        return Err(malformed(format!("the health of an unknown service is {unknown:?}")));
    }
    for _ in 0..COMPARISONS {
        let expected = match first_status(session, &client, "Check", "").await? {
            Some(SERVING) => "200",
            Some(NOT_SERVING) => "503",
            other => return Err(malformed(format!("the health of the server is {other:?}"))),
        };
        sometimes!("admin: a gRPC health check found an unready replica", expected == "503");
        match fetch(session, equivalent_probe(session).await?, &[expected]).await {
            Err(Failure::Mismatch(_)) => {}
            result => return result.map(drop),
        }
    }
    Err(malformed("the gRPC health status differs from /readyz".to_owned()))
}

/// Returns the HTTP probe whose status must equal the gRPC health, which does not depend on the name
/// servers. `/readyz` checks them after all other conditions that the replica's probe omits.
async fn equivalent_probe(session: &Session) -> Step<&'static str> {
    let reason = fetch(session, "GET /readyz", &["200", "503"]).await?;
    let is_unregistered = reason.contains("not registered with any name server");
    Ok(if is_unregistered { "GET /readyz?scope=replica" } else { "GET /readyz" })
}

/// Calls a method of the health service, and returns the first status in the response.
async fn first_status(
    session: &Session,
    client: &Client,
    method: &str,
    service: &str,
) -> Result<Option<i32>, ClientError> {
    // A `String` and an `i32` are encoded as field 1 of a message.
    let (path, service) = (format!("/grpc.health.v1.Health/{method}"), service.to_owned());
    let calling = async { client.start(&path, &service, TIMEOUT).await?.next::<i32>().await };
    let clock = &session.stage.runtime.clock;
    clock.timeout(TIMEOUT, calling).await.unwrap_or(Err(ClientError::Timeout(TIMEOUT)))
}
