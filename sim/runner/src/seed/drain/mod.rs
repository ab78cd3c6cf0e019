//! Joins a hotfire broker to a simulated RocketMQ cluster, and decommissions the RocketMQ broker.

pub(super) mod action;
mod cluster;
mod model;
mod server;
#[cfg(test)]
mod tests;
