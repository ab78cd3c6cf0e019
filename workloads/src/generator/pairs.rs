//! Covers every permitted pair of features with a few dozen sets (pairwise testing). Independent draws
//! alone would miss some pairs of rare features in most ranges of seeds.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::selection::{Selection, conflict};
use super::tables::features;
use crate::feature::Feature;

/// Any range of this many seeds of the default mix contains every permitted pair.
pub const PAIR_SEEDS: u64 = 2_000;
/// Such a range reaches every [`position`] below this number. Its largest gap is 1/1,364.
const SLOTS: u64 = 1_360;
/// The size at which a set stops growing. Larger sets make slower runs, but fewer are needed.
const SET_LEN: usize = 11;

static COVERING_SETS: LazyLock<Vec<Selection>> = LazyLock::new(covering_sets);

/// Maps a seed to a number below `total`. A golden-ratio sequence spreads consecutive seeds evenly.
pub fn position(seed: u64, total: u64) -> u64 {
    ((u128::from(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15)) * u128::from(total)) >> 64) as u64
}

/// Returns the pairs that a run can have, each in ascending order.
pub fn permitted_pairs() -> BTreeSet<[Feature; 2]> {
    let all = features();
    let pairs = all.iter().flat_map(|first| all.iter().map(move |second| [*first, *second]));
    pairs.filter(|pair| pair[0] < pair[1] && conflict(pair).is_none()).collect()
}

/// Returns the set of `seed`. The default mix also assigns scenarios by position, so a preset gets
/// consecutive slots, and therefore every set.
pub(super) fn covering_set(seed: u64) -> Selection {
    COVERING_SETS[position(seed, SLOTS) as usize % COVERING_SETS.len()].clone()
}

/// Starts each set with a missing pair, and greedily adds the features that complete most others.
fn covering_sets() -> Vec<Selection> {
    let all = features();
    let mut missing = permitted_pairs();
    let mut sets = Vec::new();
    while let Some([first, second]) = missing.first().copied() {
        let mut set = Selection::default();
        set.add(first);
        set.add(second);
        let mut candidates = all.clone();
        while set.0.len() < SET_LEN {
            candidates.retain(|feature| !set.has(*feature));
            candidates.sort_by_cached_key(|feature| {
                let pairs = set.0.iter().map(|other| [*other.min(feature), *other.max(feature)]);
                Reverse(pairs.filter(|pair| missing.contains(pair)).count())
            });
            if !candidates.iter().any(|feature| set.try_add(*feature)) {
                break;
            }
        }
        missing.retain(|[first, second]| !(set.has(*first) && set.has(*second)));
        sets.push(set);
    }
    sets
}
