//! Gives the broker, which is unaware of TLS, the expiry time of its certificates and the TLS mode.

use std::fmt;
use std::sync::Arc;

type Source<T> = Arc<dyn Fn() -> Option<T> + Send + Sync>;

/// The source of the expiry time, which changes when certificates are reloaded.
#[derive(Clone)]
#[non_exhaustive]
pub struct CertificateExpiry {
    at_ms: Source<u64>,
    tls_mode: Source<&'static str>,
}

impl CertificateExpiry {
    /// Wraps a function that returns Unix time in milliseconds, or `None` without a certificate.
    pub fn new(at_ms: impl Fn() -> Option<u64> + Send + Sync + 'static) -> Self {
        Self { at_ms: Arc::new(at_ms), tls_mode: Arc::new(|| None) }
    }

    /// Adds the source of the current `tls.server.mode`, which is reloaded with the certificates.
    pub fn with_tls_mode(
        self,
        mode: impl Fn() -> Option<&'static str> + Send + Sync + 'static,
    ) -> Self {
        Self { tls_mode: Arc::new(mode), ..self }
    }

    pub(crate) fn tls_mode(&self) -> Option<&'static str> {
        (self.tls_mode)()
    }

    pub(crate) fn at_ms(&self) -> Option<u64> {
        (self.at_ms)()
    }
}

impl fmt::Debug for CertificateExpiry {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_tuple("CertificateExpiry").field(&self.at_ms()).finish()
    }
}
