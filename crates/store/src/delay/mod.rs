//! The index of pending delayed messages and their due times.
//!
//! Delayed messages are stored as in RocketMQ: in `SCHEDULE_TOPIC_XXXX` if they have a delay level,
//! and in `rmq_sys_wheel_timer` if they have an explicit due time. Their properties contain the
//! destination topic and queue. Dispatch feeds both kinds into one index. When a message is due,
//! its record is copied to the destination topic, and the copy refers to the original record. The
//! message is done only when dispatch reaches the copy, so the delivered message is itself the
//! proof of delivery.

mod entry;
mod index;
mod manifest;
mod rocketmq_timers;
mod router;
mod run;
mod save;
#[cfg(test)]
mod tests;

pub(crate) use entry::{Entry, Event, cause_field, note};
pub(crate) use index::{DelayIndex, Hold, Next};
pub(crate) use rocketmq_timers::RocketmqTimers;
pub use router::DelayRouter;
pub(crate) use router::Route;
pub(crate) use save::{EverDelayed, Found, SaveError, Saved, Saver, open, prepare_follower};
