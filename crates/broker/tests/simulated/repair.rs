//! Corruption is repaired from another replica before it is skipped.
