//! Lets `cargo run`, `cargo test --workspace` and `cargo sim-dev` share one build.
//!
//! Cargo selects the features of a dependency separately for each command, and compiles every
//! dependent package again if they differ. This package has no code. Its manifest enables the
//! features that otherwise only some of those commands would enable. `ci/tests` reports any
//! feature that is missing.
