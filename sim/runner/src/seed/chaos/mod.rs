//! The faults of `hotfire chaos`: their injection into a run, and the check of their report.

pub(super) mod layer;
pub(super) mod report;
