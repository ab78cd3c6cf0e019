//! Tests the client against scripted brokers and name servers in the simulator.

mod admin_requests;
mod cluster;
mod consuming;
mod fake_broker;
mod fake_namesrv;
mod moved_api;
mod pipelining;
mod sending;
mod topic_copy;
