//! Checks of the repository.

mod generated_commands;
mod in_an_hour;
mod invariants_table;
mod project_checks;
mod shared_build;
mod translations;
