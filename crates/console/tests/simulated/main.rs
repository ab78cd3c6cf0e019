//! Integration tests that send HTTP requests to the console, which runs with a real broker inside
//! the simulator.

mod accounts;
mod away;
mod doing;
mod guards;
mod scene;
mod written;
