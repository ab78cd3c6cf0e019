//! Integration tests that send HTTP requests to the console, which runs with a real broker inside
//! the simulator.

mod access_table;
mod accounts;
mod administration;
mod charts;
mod escaping;
mod findings;
mod fixture;
mod forms;
mod gateways;
mod guards;
mod lifecycle;
mod limits;
mod on_call;
mod openapi;
mod outage;
mod proxy;
mod quotas;
mod search;
