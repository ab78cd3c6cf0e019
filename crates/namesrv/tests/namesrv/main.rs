//! Tests of the name server.

mod route_table;
mod simulated;
