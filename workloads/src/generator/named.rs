//! The named scenarios of `named.txt`. Each row fixes the features and the faults of one situation.

use runtime::Rng;
use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

use super::selection::Selection;
use super::tables::{pick, span};
use super::{clients, faults, files, servers};
use crate::feature::Feature::{self, *};
use crate::scenario::{Nemesis, Phases, Scenario};

const TABLE: &str = include_str!("named.txt");
/// The share of the single brokers that have a second broker name beside them.
const SECOND_BROKER_SHARE: f64 = 0.3;
/// The time limit for 16 retries, in seconds.
const RETRIES_S: u64 = 20_000;

/// A name for `--scenario` that fixes the features and the faults.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Named {
    /// The name.
    pub name: &'static str,
    /// A one-line description.
    pub title: &'static str,
    /// The relative share of the seeds that the presets leave.
    pub weight: u32,
    phases: &'static str,
    features: &'static str,
    faults: &'static str,
}

/// Returns all named scenarios.
///
/// # Panics
/// Panics if the table is malformed, which a test rules out.
pub fn named() -> impl Iterator<Item = Named> {
    let rows = TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    rows.map(|line| {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let [name, weight, phases, features, faults, title] = cells[..] else {
            panic!("this row does not have six cells: {line}");
        };
        Named { name, title, weight: number(weight) as u32, phases, features, faults }
    })
}

impl Named {
    /// Draws the scenario of one seed.
    pub(super) fn scenario(&self, rng: &Rng) -> Scenario {
        let mut selection = self.select_features(rng);
        let features = selection.0.clone();
        let nemeses = match self.faults {
            "*" => faults::select(&mut selection, false, &rng.stream("faults")),
            listed => listed.split_whitespace().map(nemesis).collect(),
        };
        let (calm, fault) = self.phases.split_once('+').expect("a row has two phases");
        let mut phases = Phases { calm: number(calm), fault: number(fault), ..Phases::default() };
        if selection.has(Retry) {
            phases.settle = RETRIES_S;
        }
        Scenario {
            name: self.name.to_owned(),
            title: self.title.to_owned(),
            weight: self.weight,
            features,
            cluster: servers::cluster(&selection, &rng.stream("cluster")),
            phases,
            runs: clients::runs(&selection),
            nemeses,
        }
    }

    fn select_features(&self, rng: &Rng) -> Selection {
        let mut selection = Selection(vec![HeavyTraffic]);
        self.features.split_whitespace().for_each(|name| selection.add(variant::<Feature>(name)));
        if !selection.has(LeaderFaults) {
            selection.add(MixedFaults);
        }
        let choices = rng.stream("choices");
        if !selection.has_any(&[SyncFlush, AsyncFlush]) {
            selection.add(pick(&[SyncFlush, AsyncFlush], &choices));
        }
        if selection.has(Single) && choices.chance(SECOND_BROKER_SHARE) {
            selection.try_add(SecondBroker);
        }
        files::add_optional_features(&mut selection, rng);
        selection.0.sort();
        selection
    }
}

/// Parses `KIND[@TARGET][!]:TIMES`.
fn nemesis(text: &str) -> Nemesis {
    let (fault, times) = text.split_once(':').expect("a fault has a number of injections");
    let together = fault.ends_with('!');
    let fault = fault.trim_end_matches('!');
    let (kind, target) = fault.split_once('@').unwrap_or((fault, "broker"));
    let (low, high) = times.split_once('-').unwrap_or((times, times));
    let times = span(number(low), number(high));
    Nemesis { kind: variant(kind), target: variant(target), times, together, in_turn: false }
}

fn variant<T: DeserializeOwned>(name: &str) -> T {
    T::deserialize(StrDeserializer::<Error>::new(name)).unwrap_or_else(|error| panic!("{error}"))
}

fn number(text: &str) -> u64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is not a number"))
}

#[cfg(test)]
mod tests {
    use super::super::tables::PRODUCERS;
    use super::*;
    use crate::scenario::{NemesisKind, Target};

    #[test]
    fn every_row_parses_and_sends_something() {
        for row in named() {
            let scenario = row.scenario(&Rng::from_seed([1; 32]));
            let sends = scenario.features.iter().any(|feature| PRODUCERS.contains(feature));
            assert!(sends, "{}", row.name);
        }
    }

    #[test]
    fn a_fault_has_a_kind_a_target_and_a_number_of_injections() {
        let Nemesis { kind, target, times, together, .. } = nemesis("kill@leader!:2-4");
        assert_eq!((kind, target), (NemesisKind::Kill, Target::Leader));
        assert_eq!((times, together), (span(2, 4), true));
        let Nemesis { target, times, together, .. } = nemesis("pause:3");
        assert_eq!((target, times, together), (Target::Broker, span(3, 3), false));
    }
}
