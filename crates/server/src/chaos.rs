//! The plans and reports of [fault injection](crate::StandaloneBuilder::chaos).

pub use broker::chaos::{
    FaultKind, Faults, Finding, FindingKind, InjectedFault, Plan, PlanError, Report, ShortenedDelay,
};
