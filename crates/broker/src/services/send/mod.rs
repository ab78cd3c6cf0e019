//! Validates, prepares and stores the messages of producers.

pub(crate) mod ordinary;
pub(crate) mod prepare;
