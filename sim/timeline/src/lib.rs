//! Renders a run as a single HTML page, with a lane per process, arrows for network messages, bands
//! for faults, and each process's state over time.
//!
//! [`page()`] converts a [`Record`] into the page. The page embeds its data, style and script, so
//! it works from a local file without network access. Its sources are in `web/`.
//!
//! *Invariant:* this package is pure and depends on neither the simulator nor the product. Nodes
//! and request codes are only labels in the record, so it can render any history of processes and
//! messages.

mod page;
mod record;

pub use page::page;
pub use record::{Arrow, Band, Class, Event, Kind, Lane, Record, Row, State, Strip, Violation};
