//! Access control and account administration.

pub(crate) mod access;
pub(crate) mod accounts;
