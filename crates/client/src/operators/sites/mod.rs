//! Moves a cluster between its two sites.
//!
//! The members of the standby site are learners. A *planned switch* promotes them, transfers the
//! leadership and demotes the other members, so it loses nothing. A *takeover* continues with the
//! standby's log after the loss of the active site. Each step follows from the members' current status,
//! so an interrupted switch can be repeated or reversed.

mod error;
mod plan;
mod steps;
mod switch;
mod view;

pub use error::SiteError;
pub use plan::{GroupPlan, Survivor};
pub use switch::{SiteSwitch, SwitchedGroup};
