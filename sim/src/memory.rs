//! Keeps the memory budgets and request limits that the product registers.

use runtime::probe::BudgetGauge;

use crate::node::Node;

/// A budget of one process.
pub(crate) struct RegisteredBudget {
    pub(crate) node: Node,
    pub(crate) incarnation: u64,
    pub(crate) name: &'static str,
    pub(crate) gauge: BudgetGauge,
}

/// The current usage of a budget.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BudgetUsage {
    /// The budget's number, which is unique in the run.
    pub id: usize,
    /// The node whose process has the budget.
    pub node: Node,
    /// The description of the budget's unit.
    pub name: &'static str,
    /// The used amount.
    pub used: usize,
}
