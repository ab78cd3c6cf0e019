//! Draws the features, faults and phases of a scenario from the tables.

use runtime::Rng;

use super::presets::{Forced, Preset};
use super::selection::Selection;
use super::tables::{self, CHOICES, CONSUMERS, FAULTS, FEATURES, FaultRow, PRODUCERS, pick, span};
use super::{clients, pairs, servers};
use crate::feature::Feature;
use crate::scenario::{Nemesis, Phases, Scenario, Target};

/// Draws the scenario of one seed of `preset`.
pub(super) fn scenario(preset: &Preset, seed: u64, rng: &Rng) -> Scenario {
    let mut selection = select_features(preset, seed, rng);
    let features = selection.0.clone();
    let nemeses = select_faults(&mut selection, preset, &rng.stream("faults"));
    Scenario {
        name: preset.name.to_owned(),
        title: Vec::from_iter(features.iter().map(Feature::to_string)).join(" "),
        weight: 0,
        features,
        cluster: servers::cluster(&selection, &rng.stream("cluster")),
        phases: phases(&selection, &rng.stream("phases")),
        runs: clients::runs(&selection),
        nemeses: nemeses.into_iter().map(nemesis).collect(),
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

/// Selects up to ten faults. The plan drops a random half of a list that is longer than three. It also
/// adds the leader faults, which depend on the drawn nodes.
fn select_faults(selection: &mut Selection, preset: &Preset, rng: &Rng) -> Vec<FaultRow> {
    if selection.has_any(&[Feature::Scale, Feature::Change]) {
        return tables::OPERATION_FAULTS.to_vec();
    }
    if !selection.has(Feature::MixedFaults) {
        return Vec::new();
    }
    let count = if rng.chance(0.4) { span(2, 3) } else { span(6, 10) }.draw(rng);
    let mut rows = Vec::new();
    for _ in 0..count {
        let row = *pick_weighted(FAULTS, |row| row.weight, rng);
        let feature = match row.target {
            Target::Client | Target::Namesrv => Feature::PeerFault(row.kind),
            _ => Feature::Fault(row.kind),
        };
        let applies = row.requires.is_empty() || selection.has_any(row.requires);
        let is_permitted = preset.has_any_faults || selection.conflict_with(feature).is_none();
        if applies && is_permitted && !selection.has(feature) {
            selection.add(feature);
            rows.push(row);
        }
    }
    rows
}

fn nemesis(FaultRow { kind, target, times, together, .. }: FaultRow) -> Nemesis {
    Nemesis { kind, target, times, together, in_turn: false }
}

/// Keeps the fault phase short, unless a selected feature needs more time to take effect.
fn phases(selection: &Selection, rng: &Rng) -> Phases {
    let needed = tables::FAULT_PHASE_MIN_S.iter().filter(|row| selection.has(row.0));
    let fault = needed.map(|row| row.1).fold(span(15, 35).draw(rng), u64::max);
    // The longer time lets retention age the log before the first fault.
    let calm = if selection.has(Feature::MixedFaults) { 5 } else { 25 };
    Phases { calm, fault, ..Phases::default() }
}

fn pick_weighted<'a, T>(rows: &'a [T], weight: impl Fn(&T) -> u64, rng: &Rng) -> &'a T {
    let mut position = rng.below(rows.iter().map(&weight).sum());
    for row in rows {
        match position.checked_sub(weight(row)) {
            Some(rest) => position = rest,
            None => return row,
        }
    }
    unreachable!("the position is below the sum of the weights")
}

#[cfg(test)]
mod tests {
    use super::super::presets::PRESETS;
    use super::super::selection::conflict;
    use super::*;

    /// Returns the features and faults of many seeds of a preset.
    fn selections(name: &str) -> Vec<Selection> {
        let preset = PRESETS.iter().find(|preset| preset.name == name).expect("the preset exists");
        let select = |seed: u64| {
            let rng = Rng::from_seed([7; 32]).stream(&seed.to_string());
            let mut selection = select_features(preset, seed, &rng);
            select_faults(&mut selection, preset, &rng);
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
        let drawn = selections("generated");
        for row in FAULTS {
            let features = [Feature::Fault(row.kind), Feature::PeerFault(row.kind)];
            assert!(drawn.iter().any(|selection| selection.has_any(&features)), "{:?}", row.kind);
        }
    }
}
