//! The RS family: the reference model of topics, offsets, POP acknowledgements and locks.

mod lock_is_exclusive;
mod register;

use crate::invariant::Invariant;

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    let registers = register::RULES.map(|rule| Box::new(rule) as _);
    registers.into_iter().chain([Box::new(lock_is_exclusive::LockIsExclusive) as _]).collect()
}
