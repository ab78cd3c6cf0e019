//! Draws the features, faults and phases of a scenario from the tables.

use runtime::Rng;

use super::presets::{Forced, Preset};
use super::selection::Selection;
use super::tables::{self, CHOICES, CONSUMERS, FEATURES, PRODUCERS, pick, pick_weighted, span};
use super::{clients, faults, pairs, servers};
use crate::feature::Feature;
use crate::scenario::{Phases, Scenario};

/// Draws the scenario of one seed of `preset`.
pub(super) fn scenario(preset: &Preset, seed: u64, rng: &Rng) -> Scenario {
    let mut selection = select_features(preset, seed, rng);
    let features = selection.0.clone();
    let nemeses = faults::select(&mut selection, preset.has_any_faults, &rng.stream("faults"));
    Scenario {
        name: preset.name.to_owned(),
        title: Vec::from_iter(features.iter().map(Feature::to_string)).join(" "),
        weight: 0,
        features,
        cluster: servers::cluster(&selection, &rng.stream("cluster")),
        phases: phases(&selection, &rng.stream("phases")),
        runs: clients::runs(&selection),
        nemeses,
    }
}

/// Selects the forced features, the choices, and then the optional features. In a conflict, the
/// earlier feature stays.
fn select_features(preset: &Preset, seed: u64, rng: &Rng) -> Selection {
    let mut selection = Selection::default();
    let choices = rng.stream("choices");
    match preset.forced {
        Forced::All(features) => features.iter().for_each(|feature| selection.add(*feature)),
        Forced::OneOf(features) => selection.add(pick(features, &choices)),
        Forced::CoveringSet => selection = pairs::covering_set(seed),
    }
    for choice in CHOICES {
        let mut options = choice.to_vec();
        options.retain(|(option, _)| selection.conflict_with(*option).is_none());
        selection.add(pick_weighted(&options, |(_, weight)| *weight, &choices).0);
    }
    // A covering set already has more features than most other seeds.
    let scale = if matches!(preset.forced, Forced::CoveringSet) { 300 } else { 100 };
    for row in FEATURES.iter().chain(tables::UNPAIRED) {
        let percent = row.percent[usize::from(selection.has(Feature::MixedFaults))];
        let applies = row.given.is_none_or(|given| selection.has(given));
        if applies && rng.stream(&row.feature.to_string()).below(scale) < percent {
            selection.try_add(row.feature);
        }
    }
    for needed in [PRODUCERS, CONSUMERS] {
        if !selection.has_any(needed) {
            selection.add(needed[0]);
        }
    }
    if !selection.has(Feature::MixedFaults) {
        selection.add(Feature::Produce);
    }
    selection.0.sort();
    selection
}

/// Keeps the fault phase short, unless a selected feature needs more time to take effect.
fn phases(selection: &Selection, rng: &Rng) -> Phases {
    let needed = tables::FAULT_PHASE_MIN_S.iter().filter(|row| selection.has(row.0));
    let fault = needed.map(|row| row.1).fold(span(15, 35).draw(rng), u64::max);
    // A load on the disks must not coincide with the transfer to the preferred leader.
    let calm = if selection.has(Feature::Devices) { 15 } else { 3 };
    Phases { calm, fault, ..Phases::default() }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::presets::PRESETS;
    use super::super::selection::conflict;
    use super::*;

    /// Returns the features and faults of many seeds of a preset.
    fn selections(name: &str) -> Vec<Selection> {
        let preset = PRESETS.iter().find(|preset| preset.name == name).expect("the preset exists");
        let select = |seed: u64| {
            let rng = Rng::from_seed([7; 32]).stream(&seed.to_string());
            let mut selection = select_features(preset, seed, &rng);
            faults::select(&mut selection, preset.has_any_faults, &rng);
            selection
        };
        (0..1_000).map(select).collect()
    }

    #[test]
    fn only_one_preset_draws_excluded_combinations() {
        for preset in PRESETS.iter().filter(|preset| preset.percent > 0 || preset.has_any_faults) {
            let found = selections(preset.name).iter().find_map(|drawn| conflict(&drawn.0));
            assert_eq!(found.is_some(), preset.has_any_faults, "{}: {found:?}", preset.name);
        }
    }

    #[test]
    fn every_fault_is_drawn_despite_the_exclusions() {
        let mut kinds = BTreeSet::new();
        for (name, seed) in ["dense", "generated"].into_iter().cycle().zip(0..4_000) {
            let rng = Rng::from_seed([7; 32]).stream(&seed.to_string());
            let drawn = super::super::generate(name, seed, &rng).expect("the preset exists");
            kinds.extend(drawn.nemeses.iter().map(|nemesis| nemesis.kind));
        }
        assert_eq!(kinds, BTreeSet::from_iter(faults::FAULTS.iter().map(|row| row.kind)));
    }
}
