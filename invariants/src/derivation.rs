//! Descriptions for failure reports. See also [`Watch::explain`](crate::Watch::explain).

pub use crate::ledger::told;
#[expect(deprecated, reason = "the function stays at its released path")]
pub use crate::legacy::derive::derive;
