//! Probes, which are the simulator's only hooks in product code.
//!
//! Probes are no-ops in release builds (`debug_assertions` off) and when no observer is installed.
//! The observer is thread-local, because each simulated run uses one thread.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

/// Whether probes are compiled in. Only this crate's `debug_assertions` decides, so the simulator can
/// build the other crates without the standard library's debug checks.
pub const ENABLED: bool = cfg!(debug_assertions);

/// Returns the used amount of a budget, or `None` after the budget has been dropped.
pub type BudgetGauge = Box<dyn Fn() -> Option<usize> + Send + Sync>;

/// Receives the probe calls of the current thread.
pub trait Observer {
    /// Records that the probe `name` was reached, and whether its condition was true.
    fn sometimes(&self, name: &'static str, held: bool);
    /// Returns true if the `buggify!` site `name` should take its rare path this time.
    fn buggify(&self, name: &'static str) -> bool;
    /// Records a failed `always!` assertion and returns true, or returns false to make it panic.
    fn assertion_failed(&self, _message: &str) -> bool {
        false
    }
    /// Returns true if the product should run its simulator-only checks and report its state.
    fn enables_checks(&self) -> bool {
        false
    }
    /// Receives one part of a replica's state, for comparison with other reports.
    fn replica_state(&self, _report: &StateReport<'_>) {}
    /// Receives a new budget, which must be empty while its server has no clients.
    fn budget_created(&self, _name: &'static str, _gauge: BudgetGauge) {}
}

/// The occasion of a [`StateReport`], which determines the reports that it must agree with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Occasion {
    /// The replica has applied the record with this hash. A position alone is ambiguous, because a
    /// truncated log reuses positions.
    Applied(u64),
    /// The replica has sent or installed the snapshot with this hash.
    Transferred(u64),
    /// The replica is about to write a snapshot.
    Saved,
    /// The replica has loaded a snapshot, which must equal a snapshot saved at that position.
    Loaded,
}

/// One part of a replica's state at one log position.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StateReport<'a> {
    /// The broker name, which all replicas of a log share.
    pub broker: &'a str,
    /// The log offset that the state includes.
    pub position: u64,
    /// The event that caused the report.
    pub occasion: Occasion,
    /// The name of the part.
    pub part: &'static str,
    /// The contents of the part. Equal states have equal strings.
    pub value: &'a str,
}

thread_local! {
    static OBSERVER: RefCell<Option<Rc<dyn Observer>>> = const { RefCell::new(None) };
}

/// Installs the current thread's observer, or removes it if `observer` is `None`.
pub fn install(observer: Option<Rc<dyn Observer>>) {
    OBSERVER.with(|slot| *slot.borrow_mut() = observer);
}

/// Reports a probe to the current thread's observer. Called by [`sometimes!`](crate::sometimes).
pub fn report(name: &'static str, held: bool) {
    if let Some(observer) = OBSERVER.with(|slot| slot.borrow().clone()) {
        observer.sometimes(name, held);
    }
}

/// Returns true if the current thread's observer enables the site `name`. Called by
/// [`buggify!`](crate::buggify).
pub fn misbehave(name: &'static str) -> bool {
    OBSERVER.with(|slot| slot.borrow().clone()).is_some_and(|observer| observer.buggify(name))
}

/// Returns true if the current thread's observer enables simulator-only checks. Called by
/// [`sim_check!`](crate::sim_check).
pub fn checks_enabled() -> bool {
    OBSERVER.with(|slot| slot.borrow().as_ref().is_some_and(|observer| observer.enables_checks()))
}

/// Sends a [`StateReport`] to the current thread's observer.
pub fn report_state(
    broker: &str,
    position: u64,
    occasion: Occasion,
    part: &'static str,
    value: &str,
) {
    if let Some(observer) = OBSERVER.with(|slot| slot.borrow().clone()) {
        observer.replica_state(&StateReport { broker, position, occasion, part, value });
    }
}

/// Lets the current thread's observer measure `budget` with `used`, without keeping it alive.
pub fn register_budget<T: Send + Sync + 'static>(
    name: &'static str,
    budget: &Arc<T>,
    used: impl Fn(&T) -> usize + Send + Sync + 'static,
) {
    if ENABLED && let Some(observer) = OBSERVER.with(|slot| slot.borrow().clone()) {
        let budget = Arc::downgrade(budget);
        let gauge = move || budget.upgrade().map(|budget| used(&budget));
        observer.budget_created(name, Box::new(gauge));
    }
}

/// Reports a failed assertion. Called by [`always!`](crate::always).
///
/// # Panics
/// Panics unless the current thread's observer records the failure.
#[track_caller]
pub fn fail(message: std::fmt::Arguments<'_>) {
    let message = format!("{message} ({})", std::panic::Location::caller());
    let observer = OBSERVER.with(|slot| slot.borrow().clone());
    assert!(observer.is_some_and(|observer| observer.assertion_failed(&message)), "{message}");
}

/// Marks a situation that at least one simulated run must reach. The coverage report counts these
/// probes.
#[macro_export]
macro_rules! sometimes {
    ($name:literal) => {
        $crate::sometimes!($name, true)
    };
    ($name:literal, $condition:expr) => {
        if $crate::probe::ENABLED {
            $crate::probe::report($name, $condition);
        }
    };
}

/// Evaluates to true if the code should take its rare path here. The observer decides, and the
/// result is always false in release builds.
#[macro_export]
macro_rules! buggify {
    ($name:literal) => {
        $crate::probe::ENABLED && $crate::probe::misbehave($name)
    };
}

/// Asserts an invariant. The assertion is disabled in release builds. A simulated run records a
/// failure and continues, so that its report also shows the consequences for clients.
#[macro_export]
macro_rules! always {
    ($condition:expr, $($message:tt)+) => {
        if $crate::probe::ENABLED {
            let holds: bool = $condition;
            if !holds {
                $crate::probe::fail(format_args!($($message)+));
            }
        }
    };
}

/// Evaluates a check only in the simulator. The check must not affect the run, so it must not
/// change state, draw random numbers or perform I/O that can fail.
#[macro_export]
macro_rules! sim_check {
    ($check:expr) => {
        if $crate::probe::ENABLED && $crate::probe::checks_enabled() {
            $check;
        }
    };
}

/// Like [`always!`](crate::always), but evaluated only in the simulator. The condition may be slow,
/// and may assume that no other thread is running.
#[macro_export]
macro_rules! sim_assert {
    ($condition:expr, $($message:tt)+) => {
        $crate::sim_check!($crate::always!($condition, $($message)+))
    };
}
