//! Resolves a port's advertised address for use as a store host. A record cannot contain a host
//! name, and the clients that use the store host read only IPv4 addresses.

use std::io;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use runtime::{Boxed, Monotonic};

use crate::routes::{self, RouteError};
use crate::shared::Shared;

/// The time limit of a lookup. The first lookup delays responses, and clients time out after 3 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum interval between two lookups of one connection.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    #[error(transparent)]
    Advertised(#[from] RouteError),
    #[error(transparent)]
    Resolver(#[from] io::Error),
    #[error("{0} has no IPv4 address")]
    NoIpv4(String),
    #[error("the lookup timed out")]
    Timeout,
}

type Lookup = Boxed<'static, Result<SocketAddrV4, LookupError>>;

/// The address at which one client reaches the gateway.
#[derive(Default)]
pub(crate) struct OwnAddress {
    /// The result of the last successful lookup.
    address: Option<SocketAddrV4>,
    lookup: Option<Lookup>,
    /// The time of the next lookup, or `None` until the first lookup has ended.
    refresh_at: Option<Monotonic>,
}

impl OwnAddress {
    /// Returns the last known address, and calls `start` if a lookup is due. Waits only for the
    /// first lookup.
    pub(crate) fn poll(
        &mut self,
        context: &mut Context<'_>,
        now: Monotonic,
        start: impl FnOnce() -> Lookup,
    ) -> Poll<Option<SocketAddrV4>> {
        if self.refresh_at.is_some_and(|due| now < due) {
            return Poll::Ready(self.address);
        }
        let is_first = self.refresh_at.is_none();
        match self.lookup.get_or_insert_with(start).as_mut().poll(context) {
            Poll::Pending if is_first => return Poll::Pending,
            Poll::Pending => return Poll::Ready(self.address),
            Poll::Ready(Ok(address)) => self.address = Some(address),
            Poll::Ready(Err(error)) if is_first => tracing::warn!(
                "failed to resolve the advertised address: {error}; a C++ or Python consumer loses \
                 its retries unless it can reach the broker, so pass an IPv4 address to --advertise"
            ),
            Poll::Ready(Err(error)) => {
                tracing::debug!(%error, "failed to refresh the advertised address");
            }
        }
        self.lookup = None;
        self.refresh_at = Some(now + LOOKUP_INTERVAL);
        Poll::Ready(self.address)
    }
}

/// Resolves the address of the port at `index` for a client that has connected to `local`.
pub(crate) fn look_up(shared: Arc<Shared>, index: usize, local: IpAddr) -> Lookup {
    Box::pin(async move {
        let result = shared.clock.timeout(LOOKUP_TIMEOUT, resolve(&shared, index, local)).await;
        result.unwrap_or(Err(LookupError::Timeout))
    })
}

async fn resolve(
    shared: &Shared,
    index: usize,
    local: IpAddr,
) -> Result<SocketAddrV4, LookupError> {
    let address = routes::advertised(shared, local).await?.address(index);
    let found = shared.dialer.runtime.net.resolve(&address).await?;
    select_ipv4(&found).ok_or(LookupError::NoIpv4(address))
}

/// Returns the lowest IPv4 address, so that a resolver's order does not change offset message IDs.
fn select_ipv4(addresses: &[SocketAddr]) -> Option<SocketAddrV4> {
    let to_ipv4 = |address: &SocketAddr| match address.ip().to_canonical() {
        IpAddr::V4(ip) => Some(SocketAddrV4::new(ip, address.port())),
        IpAddr::V6(_) => None,
    };
    addresses.iter().filter_map(to_ipv4).min()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::task::Waker;

    use super::*;

    #[test]
    fn the_lowest_ipv4_address_is_selected_even_if_it_is_mapped() {
        let addresses = ["[::1]:80", "10.0.0.2:80", "[::ffff:10.0.0.1]:80"]
            .map(|text| text.parse::<SocketAddr>().unwrap());
        assert_eq!(select_ipv4(&addresses).unwrap().to_string(), "10.0.0.1:80");
        assert_eq!(select_ipv4(&addresses[..1]), None);
    }

    #[test]
    fn only_the_first_lookup_blocks_and_a_failure_keeps_the_address() {
        let mut context = Context::from_waker(Waker::noop());
        let mut now = Monotonic::default();
        let stalled = || -> Lookup { Box::pin(std::future::pending()) };
        assert!(OwnAddress::default().poll(&mut context, now, stalled).is_pending());

        let old = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 1);
        let new = SocketAddrV4::new(Ipv4Addr::LOCALHOST, 2);
        let mut own = OwnAddress::default();
        for (result, expected) in [
            (Err(LookupError::Timeout), None),
            (Ok(old), Some(old)),
            (Err(LookupError::Timeout), Some(old)),
            (Ok(new), Some(new)),
        ] {
            let start = || -> Lookup { Box::pin(std::future::ready(result)) };
            assert_eq!(own.poll(&mut context, now, start), Poll::Ready(expected));
            assert!(own.poll(&mut context, now, || panic!("no lookup is due")).is_ready());
            now = now + LOOKUP_INTERVAL;
        }
        assert_eq!(own.poll(&mut context, now, stalled), Poll::Ready(Some(new)));
    }
}
