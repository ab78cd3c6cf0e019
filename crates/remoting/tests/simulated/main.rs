//! Servers, clients and connections in the simulator.

mod both_directions;
mod failures;
mod fast_path;
mod fixture;
mod lifecycle;
mod limits;
