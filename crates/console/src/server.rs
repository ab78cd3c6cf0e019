//! Startup and shutdown of the console's HTTP server and its background sampling task.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hotfire_client::ClientConfig;
use runtime::sync::{Mutex, Stop, race};
use runtime::{Listener, Runtime, Task};
use web::Limits;

use crate::app::App;
use crate::guard::AllowedHosts;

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
    app: Arc<App>,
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
        Ok(Self::spawn(runtime, config, listener))
    }

    /// Starts the console's tasks. Inside an `async fn`, they would be compiled again in each
    /// calling crate, with every page.
    fn spawn(runtime: &Runtime, config: ConsoleConfig, listener: Listener) -> Self {
        let address = listener.local_addr();
        let hosts = AllowedHosts { local: address, configured: Mutex::new(config.names) };
        let app = Arc::new(App::new(runtime, hosts, config.client));
        let stop = Stop::new();
        let (sampler, until) = (app.clone(), stop.clone());
        runtime.tasks.detach("console.watch", async move {
            race(until.stopped(), sampler.sample()).await;
        });
        let handler_app = app.clone();
        let handler = move |request| handler_app.clone().handle(request);
        let (runtime_of, until) = (runtime.clone(), stop.clone());
        let serving =
            web::serve(runtime_of, listener, "console.connection", LIMITS, until, handler);
        let serving = runtime.tasks.spawn("console.serve", serving);
        Self { address, stop, app, serving }
    }

    /// Returns the address on which the console listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Replaces the name servers. Requests in flight, logins and charts are unaffected.
    pub fn set_namesrv(&self, namesrv: &[String]) {
        self.app.set_namesrv(namesrv);
    }

    /// Replaces the host names of [`ConsoleConfig::names`].
    pub fn set_names(&self, names: Vec<String>) {
        self.app.set_names(names);
    }

    /// Stops the console. Requests in flight are aborted.
    pub async fn shutdown(self) {
        self.stop.stop();
        self.serving.join().await;
        self.app.shutdown().await;
    }
}
