//! The [`Invariant`] trait, the claim that describes an invariant, and the results of its checks.

use crate::disk::{DiskImage, NodeDisk, Record};
use crate::history::Event;
use crate::model::Model;
use crate::violation::Violation;
use crate::world::{Recovery, World};

/// The maximum number of violations stored per invariant. Further violations are only counted.
const VIOLATIONS_KEPT_MAX: usize = 16;

/// The human-readable description of an invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The invariant's id in the catalogue, such as `D1`.
    pub id: &'static str,
    /// The condition that must be true, in one sentence.
    pub sentence: &'static str,
    /// The specification or known bug that motivates the invariant.
    pub source: &'static str,
    /// The cases that the invariant does not check.
    pub limits: &'static str,
}

/// A condition that every run must satisfy. An implementation must not draw random numbers or
/// modify anything but its own state.
pub trait Invariant {
    /// Returns the description of this invariant.
    fn claim(&self) -> &'static Claim;

    /// Checks an event that was just appended to the history.
    fn on_event(&mut self, _world: &World<'_>, _event: &Event, _found: &mut Found) {}

    /// Checks a node that has just started on an existing disk.
    fn on_recovery(&mut self, _world: &World<'_>, _recovery: &Recovery, _found: &mut Found) {}

    /// Checks the files of a node shortly after retention has deleted log segments there.
    fn on_deletion(
        &mut self,
        _world: &World<'_>,
        _node: &str,
        _image: &DiskImage,
        _found: &mut Found,
    ) {
    }

    /// Checks the final state, after clients have drained and faults have ended. `disks` contains
    /// the files that a process could read on each node, whether or not the node is running.
    fn when_quiet(&mut self, _world: &World<'_>, _disks: &[NodeDisk], _found: &mut Found) {}

    /// Checks one event against the reference model. At the end of a run within the fault budget,
    /// this is called for each event in order.
    fn on_response(&mut self, _model: &Model<'_>, _event: &Event, _found: &mut Found) {}

    /// Checks the reference model, after [`Invariant::on_response`].
    fn on_model(&mut self, _model: &Model<'_>, _found: &mut Found) {}
}

/// An invariant that is one function of the reference model.
#[derive(Clone, Copy)]
pub(crate) struct Rule(pub(crate) &'static Claim, pub(crate) fn(&Model<'_>, &mut Found));

impl Invariant for Rule {
    fn claim(&self) -> &'static Claim {
        self.0
    }

    fn on_model(&mut self, model: &Model<'_>, found: &mut Found) {
        self.1(model, found);
    }
}

/// An invariant without state, which is one function for each hook of [`Invariant`].
pub(crate) struct Stateless {
    pub(crate) claim: &'static Claim,
    pub(crate) on_event: fn(&World<'_>, &Event, &mut Found),
    pub(crate) on_recovery: fn(&World<'_>, &Recovery, &mut Found),
    pub(crate) on_deletion: fn(&World<'_>, &str, &DiskImage, &mut Found),
    pub(crate) when_quiet: fn(&World<'_>, &[NodeDisk], &mut Found),
    pub(crate) on_response: fn(&Model<'_>, &Event, &mut Found),
    pub(crate) on_model: fn(&Model<'_>, &mut Found),
}

impl Stateless {
    /// Returns an invariant whose hooks check nothing.
    pub(crate) const fn new(claim: &'static Claim) -> Self {
        Self {
            claim,
            on_event: |_, _, _| {},
            on_recovery: |_, _, _| {},
            on_deletion: |_, _, _, _| {},
            when_quiet: |_, _, _| {},
            on_response: |_, _, _| {},
            on_model: |_, _| {},
        }
    }
}

impl Invariant for Stateless {
    fn claim(&self) -> &'static Claim {
        self.claim
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        (self.on_event)(world, event, found);
    }

    fn on_recovery(&mut self, world: &World<'_>, recovery: &Recovery, found: &mut Found) {
        (self.on_recovery)(world, recovery, found);
    }

    fn on_deletion(&mut self, world: &World<'_>, node: &str, image: &DiskImage, found: &mut Found) {
        (self.on_deletion)(world, node, image, found);
    }

    fn when_quiet(&mut self, world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
        (self.when_quiet)(world, disks, found);
    }

    fn on_response(&mut self, model: &Model<'_>, event: &Event, found: &mut Found) {
        (self.on_response)(model, event, found);
    }

    fn on_model(&mut self, model: &Model<'_>, found: &mut Found) {
        (self.on_model)(model, found);
    }
}

/// The check count and the violations of one invariant.
#[derive(Clone, Debug)]
pub struct Found {
    claim: &'static Claim,
    node: Option<String>,
    checks: u64,
    broken: u64,
    violations: Vec<Violation>,
}

impl Found {
    /// Creates an empty result for `claim`.
    pub fn new(claim: &'static Claim) -> Self {
        Self { claim, node: None, checks: 0, broken: 0, violations: Vec::new() }
    }

    /// Counts one check. If `holds` is false, records a violation with the description from
    /// `details`. `events` should be the fewest history indexes that demonstrate the violation.
    pub fn check(
        &mut self,
        holds: bool,
        events: impl IntoIterator<Item = usize>,
        details: impl FnOnce() -> String,
    ) {
        self.checks += 1;
        if holds {
            return;
        }
        self.broken += 1;
        if self.violations.len() < VIOLATIONS_KEPT_MAX {
            let mut events: Vec<usize> = events.into_iter().collect();
            events.sort_unstable();
            events.dedup();
            self.violations.push(Violation {
                id: self.claim.id,
                sentence: self.claim.sentence,
                events,
                node: self.node.clone(),
                details: details(),
            });
        }
    }

    /// Like [`Found::check`], for a property of one record. The details begin with the identity of
    /// its message, so that the report and the timeline follow that message.
    pub(crate) fn check_record(
        &mut self,
        holds: bool,
        record: &Record,
        details: impl FnOnce() -> String,
    ) {
        self.check(holds, [], || match record.id {
            Some(id) => format!("message {id} {}", details()),
            None => details(),
        });
    }

    /// Sets or clears the node to which subsequent violations are attributed.
    pub fn about(&mut self, node: Option<&str>) {
        self.node = node.map(str::to_owned);
    }

    /// Returns the description of the invariant.
    pub fn claim(&self) -> &'static Claim {
        self.claim
    }

    /// Returns the number of checks performed. Zero over many runs means that the invariant is
    /// never exercised.
    pub fn checks(&self) -> u64 {
        self.checks
    }

    /// Returns the number of checks that failed.
    pub fn broken(&self) -> u64 {
        self.broken
    }

    /// Returns the stored violations, which are the first few that occurred.
    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }
}
