//! An HTTP/1.1 server on top of `runtime` streams, so that it also runs in the simulator.
//!
//! *Invariant:* both the number of connections and the lifetime of each connection are limited.

mod io;

use std::convert::Infallible;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use runtime::sync::{Either, Stop, race};
use runtime::{Listener, Runtime, Stream};
use tokio::sync::Semaphore;

use crate::io::Io;

/// The backoff after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The connection limits of an HTTP server.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of open connections. Further connections are closed immediately.
    pub connections_max: usize,
    /// The maximum lifetime of a connection, across all of its requests.
    pub connection_time_max: Duration,
}

/// Serves requests with `handler` until `stop` is signaled. `name` is the name of the connection
/// tasks.
pub async fn serve<A, F, B>(
    runtime: Runtime,
    listener: Listener,
    name: &'static str,
    limits: Limits,
    stop: Stop,
    handler: A,
) where
    A: Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Response<B>> + Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let permits = Arc::new(Semaphore::new(limits.connections_max));
    loop {
        let accepted = match race(stop.stopped(), listener.accept()).await {
            Either::Left(()) => return,
            Either::Right(accepted) => accepted,
        };
        match accepted {
            Ok(stream) => {
                let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
                let (handler, clock, stop) = (handler.clone(), runtime.clock.clone(), stop.clone());
                runtime.tasks.detach(name, async move {
                    let _permit = permit;
                    let served = clock
                        .timeout(limits.connection_time_max, serve_connection(stream, handler));
                    race(stop.stopped(), served).await;
                });
            }
            Err(error) => {
                tracing::debug!(%error, "failed to accept an HTTP connection");
                runtime.clock.sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

async fn serve_connection<A, F, B>(stream: Stream, handler: A)
where
    A: Fn(Request<Incoming>) -> F,
    F: Future<Output = Response<B>>,
    B: Body + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let service = service_fn(|request| {
        let response = handler(request);
        async move { Ok::<_, Infallible>(response.await) }
    });
    if let Err(error) = http1::Builder::new().serve_connection(Io(stream), service).await {
        tracing::debug!(%error, "an HTTP connection ended");
    }
}
