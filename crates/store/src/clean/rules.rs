//! The retention time and the clock that a store's owner supplies.

/// Overrides the local configuration and the wall clock when segments expire.
pub trait RetentionRules: Send + Sync {
    /// Returns the age in ms at which a segment expires, given the configured age.
    fn reserved_ms(&self, configured_ms: u64) -> u64;

    /// Returns the current time in ms, or `None` if the clock cannot be trusted yet to expire data
    /// with a retention of `reserved_ms`.
    fn trusted_now_ms(&self, reserved_ms: u64) -> Option<u64>;

    /// Returns the retention of segments on which the replicas agree, in ms, if the log has one.
    fn recorded_ms(&self) -> Option<u64> {
        None
    }
}
