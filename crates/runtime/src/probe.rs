//! Probes, which are the simulator's only hooks in product code.
//!
//! Probes are no-ops in release builds (`debug_assertions` off) and when no observer is installed.
//! The observer is thread-local, because each simulated run uses one thread.

use std::cell::RefCell;
use std::rc::Rc;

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
        if cfg!(debug_assertions) {
            $crate::probe::report($name, $condition);
        }
    };
}

/// Evaluates to true if the code should take its rare path here. The observer decides, and the
/// result is always false in release builds.
#[macro_export]
macro_rules! buggify {
    ($name:literal) => {
        cfg!(debug_assertions) && $crate::probe::misbehave($name)
    };
}

/// Asserts an invariant. The assertion is disabled in release builds. A simulated run records a
/// failure and continues, so that its report also shows the consequences for clients.
#[macro_export]
macro_rules! always {
    ($condition:expr, $($message:tt)+) => {
        if cfg!(debug_assertions) {
            let holds: bool = $condition;
            if !holds {
                $crate::probe::fail(format_args!($($message)+));
            }
        }
    };
}
