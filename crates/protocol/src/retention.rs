//! The header fields with which hotfire's tools preview and confirm a shorter retention. RocketMQ
//! and older versions ignore them.

/// A field of the requests that update topics or settings. With `false`, a retention that would
/// immediately delete unconsumed or tiered messages is postponed. With `true`, it applies
/// immediately, even if it was postponed before. Without the field, a changed retention applies
/// immediately, and an unchanged retention stays postponed.
pub const CONFIRMED: &str = "retentionConfirmed";

/// A field of `GET_TOPIC_CONFIG` and `GET_BROKER_CONFIG` with a proposed value of `reserve.time` or
/// `fileReservedTime`. The response then has the following fields.
pub const PREVIEW: &str = "previewRetention";

/// The number of unconsumed or tiered messages that the proposed value would delete, or `unknown`.
pub const MESSAGES: &str = "retentionDeletes";

/// The number of consumed messages on the disk that the proposed value would delete, or `unknown`.
pub const CONSUMED_MESSAGES: &str = "retentionDeletesConsumed";

/// When the postponed retention applies, in ms since the Unix epoch. Absent if none is postponed.
pub const APPLIES_AT: &str = "retentionAppliesAt";

/// The value that undoes the postponed retention, as an operator would enter it.
pub const PREVIOUS: &str = "previousRetention";

/// The name of the setting with a broker's default retention, in hours.
pub const SETTING: &str = "fileReservedTime";
