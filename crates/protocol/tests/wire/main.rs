//! Tests the wire protocol against recordings of real clients, golden bytes and generated input.

mod any_bytes;
mod bodies;
mod captures;
mod conversations;
mod fast_path;
mod golden;
mod recorded;
mod round_trips;
mod strategies;
