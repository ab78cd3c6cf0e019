//! The list of the actions that take several steps. All other kinds of action are single faults,
//! which `inject.rs` applies.

use futures_util::future::LocalBoxFuture;
use workloads::scenario::NemesisKind;

use crate::seed::budget::Cost;
use crate::seed::operator::{Operator, Step};

/// An action that runs concurrently with the other actions and faults.
pub(super) struct Action {
    pub(super) kind: NemesisKind,
    /// The share of the fault budget that is reserved while the action runs.
    pub(super) cost: Cost,
    /// The action waits until this function returns true.
    pub(super) precondition: fn(&Operator<'_>) -> bool,
    /// The id and the sentence of the invariant that an error of `run` violates.
    pub(super) claim: (&'static str, &'static str),
    pub(super) run: for<'a, 'run> fn(&'a Operator<'run>) -> LocalBoxFuture<'a, Step>,
}

pub(super) const ACTIONS: &[Action] = &[];
