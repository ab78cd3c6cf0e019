//! The actions of a run with a standby site. They call the code of `hotfire cluster switch`.

mod group;
pub(super) mod outage;
pub(super) mod setup;
pub(super) mod switch;
pub(super) mod takeover;

pub(super) use group::{can_move, has_standby};
