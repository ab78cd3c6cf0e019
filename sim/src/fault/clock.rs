//! Clock faults: wall clock skew and jumps, and oscillator drift.

use crate::control::Control;
use crate::node::Node;

/// Moves the node's wall clock forward or backward by `by_ms` milliseconds. The monotonic clock is
/// unaffected.
pub fn jump(control: &Control, node: &Node, by_ms: i64) {
    control.clock(node).jump(by_ms);
    let by = by_ms.unsigned_abs();
    control.env().record(node, "clock-jump", [by, u64::from(by_ms < 0)], format_args!("ms"));
}

/// Makes the node's clocks and timers run `ppm` parts per million faster than true time, or slower
/// if negative. The value is clamped to the range -900,000 to 9,000,000.
pub fn drift(control: &Control, node: &Node, ppm: i64) {
    control.clock(node).set_drift(ppm);
    let by = ppm.unsigned_abs();
    control.env().record(node, "clock-drift", [by, u64::from(ppm < 0)], format_args!("ppm"));
}

/// Stops the node's drift and corrects its wall clock, as NTP would. The correction is an ordinary
/// jump.
pub fn repair(control: &Control, node: &Node) {
    drift(control, node, 0);
    jump(control, node, -error_ms(control, node));
}

/// Returns the node's wall clock minus the true wall clock, in milliseconds.
pub fn error_ms(control: &Control, node: &Node) -> i64 {
    control.clock(node).error_ms()
}
