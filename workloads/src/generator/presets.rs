//! The generated scenarios. Each forces some features, and draws all others as usual.

use crate::feature::Feature::{self, *};

/// A name for `--scenario` that selects the generator.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Preset {
    /// The name.
    pub name: &'static str,
    /// A one-line description.
    pub title: &'static str,
    /// The share of the default mix. The named scenarios and the scenario files have the rest.
    pub percent: u32,
    pub(super) forced: Forced,
    /// Whether the preset also draws combinations of faults that have no guarantee.
    pub(super) has_any_faults: bool,
}

/// The features that every seed of a preset has.
#[derive(Clone, Copy, Debug)]
pub(super) enum Forced {
    All(&'static [Feature]),
    OneOf(&'static [Feature]),
    /// One of the sets that together contain every permitted pair.
    CoveringSet,
}

/// The features of the cluster that the manual recommends.
const REFERENCE: &[Feature] = &[
    Raft3,
    SyncFlush,
    NodeNamesrv,
    Tls,
    Acl,
    ClusterSecret,
    Gateway,
    Bucket,
    DuplicateWindow,
    Quota,
    KeepUnconsumed,
];

/// All presets.
pub const PRESETS: &[Preset] = &[
    preset(
        "dense",
        "episodes of leader faults within the budget",
        37,
        Forced::All(&[LeaderFaults]),
    ),
    preset("generated", "a random subset of all faults", 15, Forced::All(&[MixedFaults])),
    preset("reference", "the cluster that the manual recommends", 10, Forced::All(REFERENCE)),
    preset("pairs", "every permitted pair of features", 5, Forced::CoveringSet),
    preset(
        "operations",
        "rolling restarts, cluster-wide changes, join and decommission",
        2,
        Forced::OneOf(&[Scale, Change, RollingRestart]),
    ),
    preset("expiry", "retention by topic", 0, Forced::All(&[LeaderFaults, TopicRetention])),
    preset("tier", "a faulty bucket and restores", 0, Forced::All(&[Restores, TopicRetention])),
    preset("mistakes", "mistakes with settings, stores and commands", 0, Forced::All(&[Mistakes])),
    preset("health", "the cluster check with hung and slow devices", 0, Forced::All(&[Devices])),
    preset(
        "sites",
        "a standby site, switches and takeovers",
        0,
        Forced::All(&[LeaderFaults, Sites]),
    ),
    Preset {
        has_any_faults: true,
        ..preset("generated_all", "also faults without a guarantee", 0, Forced::All(&[MixedFaults]))
    },
];

const fn preset(name: &'static str, title: &'static str, percent: u32, forced: Forced) -> Preset {
    Preset { name, title, percent, forced, has_any_faults: false }
}
