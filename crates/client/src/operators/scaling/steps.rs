//! Compares a joining broker with the other brokers. This module performs no I/O.

use std::collections::{BTreeMap, BTreeSet};

/// The treatment of one definition in a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinAction {
    /// The broker lacks the definition, and receives it.
    Create,
    /// The broker's definition is replaced.
    Update,
    /// The brokers differ, and the join leaves the definition unchanged.
    Skip,
}

impl JoinAction {
    /// Returns the name in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Skip => "skip",
        }
    }
}

/// One line of a [`JoinPlan`](super::JoinPlan). It contains no secret key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinStep {
    /// The treatment of the definition.
    pub action: JoinAction,
    /// `setting`, `account`, `white-list`, `quota`, `group`, `mode`, `offset` or `topic`.
    pub kind: &'static str,
    /// The name of the definition.
    pub name: String,
    /// The new value, or the reason for skipping the definition.
    pub detail: String,
}

impl JoinStep {
    pub(super) fn new(action: JoinAction, kind: &'static str, name: &str, detail: &str) -> Self {
        Self { action, kind, name: name.to_owned(), detail: detail.to_owned() }
    }
}

/// The reason for skipping a definition that some of the other brokers lack.
pub(super) const PARTIAL: &str = "exists on only some brokers";

/// Returns the included entries that all `others` have in common and that differ in `own`. Adds a
/// step for every included name on which the brokers differ.
pub(super) fn common_entries<T: Clone + PartialEq>(
    steps: &mut Vec<JoinStep>,
    kind: &'static str,
    own: &BTreeMap<String, T>,
    others: &[&BTreeMap<String, T>],
    includes: impl Fn(&str) -> bool,
    describe: impl Fn(&T) -> String,
) -> BTreeMap<String, T> {
    let names: BTreeSet<_> = others.iter().flat_map(|it| it.keys()).chain(own.keys()).collect();
    let mut copied = BTreeMap::new();
    for name in names.into_iter().filter(|name| includes(name)) {
        let values: Vec<&T> = others.iter().filter_map(|it| it.get(name)).collect();
        let skip = |reason| JoinStep::new(JoinAction::Skip, kind, name, reason);
        steps.push(match values.first().copied() {
            None => skip("exists only on this broker"),
            Some(_) if values.len() < others.len() => skip(PARTIAL),
            Some(value) if values.iter().any(|it| *it != value) => {
                skip("differs between the other brokers")
            }
            Some(value) if own.get(name) == Some(value) => continue,
            Some(value) => {
                copied.insert(name.clone(), value.clone());
                let action =
                    if own.contains_key(name) { JoinAction::Update } else { JoinAction::Create };
                JoinStep::new(action, kind, name, &describe(value))
            }
        });
    }
    copied
}
