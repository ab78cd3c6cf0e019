//! The two header serializations: JSON and binary.

pub(crate) mod binary;
pub(crate) mod json;
pub(crate) mod json_scan;
