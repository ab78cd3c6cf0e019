//! Measures the CPU time and memory of a run, and the current speed of the machine.
//!
//! The values come from `/proc`. Without `/proc`, the functions return `None`.

use std::hint::black_box;

/// The number of iterations of the calibration loop: about 50 ms on a CPU from 2024.
const CALIBRATION_STEPS: u64 = 40_000_000;

/// Returns the CPU time in ns used by the main thread of a child process. This works after the
/// child exits, until it is reaped.
pub(crate) fn cpu_ns_of(pid: u32) -> Option<u64> {
    cpu_ns(&format!("/proc/{pid}/schedstat"))
}

/// Returns the CPU time in ns used by the current thread.
pub(crate) fn cpu_ns_of_this_thread() -> Option<u64> {
    cpu_ns("/proc/thread-self/schedstat")
}

/// Returns the peak resident memory of this process, in KiB.
pub(crate) fn peak_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.split_whitespace().next()?.parse().ok()
}

/// Returns the CPU time in ns that a fixed loop takes right now. Dividing the CPU time per seed by
/// this value makes it comparable across machines.
pub(crate) fn calibrate_ns() -> Option<u64> {
    let before = cpu_ns_of_this_thread()?;
    let mut word = 0x9e37_79b9_7f4a_7c15_u64;
    let mut table = vec![0_u64; 1 << 15];
    for step in 0..CALIBRATION_STEPS {
        // Each iteration does a dependent multiplication, and every eighth also accesses memory.
        word = (word ^ step).wrapping_mul(0x9fb2_1c65_1e98_df25).rotate_left(29);
        if step % 8 == 0 {
            let at = (word >> 49) as usize;
            table[at] = table[at].wrapping_add(word);
        }
    }
    black_box((word, &table));
    Some(cpu_ns_of_this_thread()?.saturating_sub(before))
}

/// Reads the first field of a `schedstat` file, which is the CPU time in ns.
fn cpu_ns(path: &str) -> Option<u64> {
    std::fs::read_to_string(path).ok()?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measurements_are_never_zero() {
        // Without `/proc` the results are `None`, which is not a failure.
        assert_ne!(calibrate_ns(), Some(0));
        assert_ne!(peak_kib(), Some(0));
        assert_ne!(cpu_ns_of(std::process::id()), Some(0));
    }
}
