//! The checks that compare responses directly with the complete logs of the reference model.

mod consumption;
mod deferred;
mod durable;
mod lost_tails;
mod messages;
mod operations;
mod queues;
mod releases;
mod rollouts;
mod scaling;
mod sites;
mod tables;
#[cfg(test)]
mod tests;
mod topic_copy;
mod versions;

use crate::invariant::{Invariant, Rule};

fn rules() -> Vec<Rule> {
    [
        messages::RULES,
        durable::RULES,
        queues::RULES,
        consumption::RULES,
        tables::RULES,
        deferred::RULES,
        releases::RULES,
        lost_tails::RULES,
        operations::RULES,
        scaling::RULES,
        rollouts::RULES,
        topic_copy::RULES,
        versions::RULES,
        sites::RULES,
    ]
    .concat()
}

/// Returns a new instance of each invariant in this family.
pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    rules().into_iter().map(|rule| Box::new(rule) as _).collect()
}
