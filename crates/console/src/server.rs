//! Startup and shutdown of the console's HTTP server and its background sampling task.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hotfire_client::ClientConfig;
use runtime::sync::{Stop, race};
use runtime::{Runtime, Task};
use web::Limits;

use crate::guard::Names;
use crate::site::Site;

/// The connection limits. Each browser opens up to six connections.
const LIMITS: Limits =
    Limits { connections_max: 256, connection_time_max: Duration::from_secs(300) };

/// The configuration of a [`Console`].
#[derive(Clone, Debug)]
pub struct ConsoleConfig {
    /// The listen address, as `HOST:PORT`. On a non-loopback address, the console is read-only
    /// unless the brokers have ACL enabled.
    pub listen: String,
    /// Additional host names accepted in the `Host` header. IP addresses and `localhost` are always
    /// accepted.
    pub names: Vec<String>,
    /// The client configuration for the cluster. If it includes credentials, the console uses them
    /// to collect chart data even when no user is logged in.
    pub client: ClientConfig,
}

/// A running web console.
pub struct Console {
    address: SocketAddr,
    stop: Stop,
    site: Arc<Site>,
    serving: Task,
}

impl Console {
    /// Starts the console, which serves requests until it is shut down. The cluster does not need
    /// to be running yet.
    ///
    /// # Errors
    /// Returns an error if the listen address cannot be bound.
    pub async fn start(runtime: &Runtime, config: ConsoleConfig) -> io::Result<Self> {
        let listener = runtime.net.listen(&config.listen).await?;
        let address = listener.local_addr();
        let names = Names { local: address, given: config.names };
        let site = Arc::new(Site::new(runtime, names, config.client));
        let stop = Stop::new();
        let (watching, until) = (site.clone(), stop.clone());
        runtime.tasks.detach("console.watch", async move {
            race(until.stopped(), watching.watch()).await;
        });
        let answering = site.clone();
        let answer = move |request| answering.clone().answer(request);
        let (runtime_of, until) = (runtime.clone(), stop.clone());
        let serving = web::serve(runtime_of, listener, "console.connection", LIMITS, until, answer);
        let serving = runtime.tasks.spawn("console.serve", serving);
        Ok(Self { address, stop, site, serving })
    }

    /// Returns the address on which the console listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Stops the console. Requests in flight are aborted.
    pub async fn shutdown(self) {
        self.stop.stop();
        self.serving.join().await;
        self.site.shutdown().await;
    }
}
