//! The codes that hotfire adds to errors whose response code is ambiguous.

use crate::command::RemotingCommand;

/// The response field that carries the code. RocketMQ never sets it, and its clients ignore it.
const FIELD: &str = "hotfireCause";

/// The cause of an error response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// Access control denied the request.
    AccessDenied = 1,
    /// The type of the filter expression is unknown or disabled.
    UnsupportedFilter = 2,
    /// The broker is being decommissioned, so no other replica accepts the request either.
    Decommissioned = 3,
    /// The disk of the broker that has rejected the send is full.
    DiskFull = 4,
}

impl Cause {
    /// Adds this cause to a response.
    pub fn add_to(self, response: &mut RemotingCommand) {
        response.ext_fields.insert(FIELD, (self as u8).to_string());
    }

    /// Returns true if the response has this cause.
    pub fn is_in(self, response: &RemotingCommand) -> bool {
        response.ext_fields.get(FIELD).is_some_and(|code| code.parse() == Ok(self as u8))
    }
}
