//! Keeps the cluster's TLS settings away from the connections to the bucket.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use broker::BrokerConfig;
use runtime::{Boxed, Listener, Net, NetBackend, Runtime, Stream};

/// Returns `runtime` with a network that reaches the bucket through `plain`. With `tls.enable`, the
/// runtime's own network would add TLS with the cluster's certificates.
pub(crate) fn exempt_bucket(runtime: Runtime, plain: Net, config: &BrokerConfig) -> Runtime {
    let Some(Ok(bucket)) = config.tier().ok().flatten().map(|tier| tier.address()) else {
        return runtime;
    };
    Runtime { net: Net::new(Router { cluster: runtime.net.clone(), plain, bucket }), ..runtime }
}

struct Router {
    cluster: Net,
    plain: Net,
    /// The `HOST:PORT` of the bucket.
    bucket: String,
}

impl NetBackend for Router {
    fn listen<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Listener>> {
        Box::pin(self.cluster.listen(address))
    }

    fn connect<'a>(&'a self, address: &'a str, timeout: Duration) -> Boxed<'a, io::Result<Stream>> {
        let net = if address == self.bucket { &self.plain } else { &self.cluster };
        Box::pin(net.connect(address, timeout))
    }

    fn resolve<'a>(&'a self, address: &'a str) -> Boxed<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(self.cluster.resolve(address))
    }
}
