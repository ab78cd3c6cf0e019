//! The rules that advance a leader's commit point and make a follower complete, as pure functions.

use crate::epochs::Epochs;

/// Returns the highest offset that `others` followers have stored, given the offset that each one
/// has `stored`. If no follower is required, returns `own`, the leader's stored offset.
pub fn replicated_offset(mut stored: Vec<u64>, others: usize, own: u64) -> u64 {
    stored.sort_unstable_by(|one, other| other.cmp(one));
    others.checked_sub(1).map_or(own, |last| stored.get(last).copied().unwrap_or(0))
}

/// Returns true if an elected leader whose log ended at `start` when its term began may commit up
/// to `replicated`.
///
/// Records of earlier epochs are committed only once a quorum has reached this leader's epoch.
/// Until then, a member with a newer epoch could win the next election without them.
pub fn may_commit(replicated: u64, start: u64) -> bool {
    replicated >= start
}

/// Returns the offset that the commit point and a follower's log must reach before the follower is
/// complete. `epochs` and `end` describe the leader's log when the follower connected.
///
/// Every message that the follower acknowledged before it lost data ends at or below the leader's
/// log end. The start of the epoch is not enough, because the follower may have acknowledged
/// messages of that epoch. An older leader does not send its log end, so any non-zero commit point
/// is accepted.
pub fn catch_up_target(epochs: &Epochs, end: Option<u64>) -> u64 {
    let start = epochs.last().map_or(0, |epoch| epoch.start);
    end.unwrap_or(1).max(start)
}

/// Returns true if a follower that has stored its log up to `held` is complete.
pub fn has_caught_up(held: u64, commit_point: u64, target: u64) -> bool {
    commit_point >= target && held >= commit_point
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_follower_has_not_caught_up_in_the_first_epoch() {
        for end in [Some(500), None] {
            let target = catch_up_target(&Epochs::default(), end);
            assert!(!has_caught_up(0, 0, target));
            assert!(has_caught_up(500, 500, target));
        }
    }
}
