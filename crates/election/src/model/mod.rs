//! A model check of a replica group with `stateright`, which explores every order of elections,
//! replication and faults within small bounds.
//!
//! The model contains no decision rule. It drives `Election::step`, and replaces only the I/O around
//! it. `docs/internals/replication-protocol.md` lists the bounds and the abstractions.
//!
//! | File | Contents |
//! |---|---|
//! | `scenario.rs` | The bounds of one search, and the rules that a test can replace |
//! | `state.rs` | The state of the replicas |
//! | `node.rs` | A member's election between two actions |
//! | `exchange.rs` | The network that runs connected elections during an action |
//! | `actions.rs` | The actions and their effects |
//! | `properties.rs` | The invariants, and the situations that a search must reach |
//! | `tests.rs` | The scenarios, and the known bugs that the model must find |

mod actions;
mod exchange;
mod node;
mod properties;
mod scenario;
mod shared;
mod state;
mod tests;
