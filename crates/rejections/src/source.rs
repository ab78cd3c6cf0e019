//! The key under which rejections are counted.

use std::net::IpAddr;

use crate::cause::Cause;

/// The origin of rejected requests, which determines the accounts that may see them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Source {
    /// The claimed access key, or an empty string.
    pub account: String,
    /// The topic, or an empty string.
    pub topic: String,
    /// The client's address, which is all that identifies a failed handshake.
    pub(crate) address: Option<IpAddr>,
}

impl Source {
    /// Returns the name under which the rejections with `cause` are reported together.
    pub(crate) fn name(&self, cause: Cause) -> String {
        match cause {
            Cause::Authentication | Cause::Permission | Cause::Startup => self.account.clone(),
            Cause::Handshake => self.address.map(|ip| ip.to_string()).unwrap_or_default(),
            _ => self.topic.clone(),
        }
    }
}
