//! An operator's mistakes, which are generated from inventories of the product.
//!
//! Each mistake is an action of the common run, and is corrected when the action ends. The model and
//! the ordinary checks judge its effects.

pub(super) mod commands;
mod config_file;
pub(super) mod job;
pub(super) mod replaced_master;
pub(super) mod segments;
pub(super) mod settings;
pub(super) mod steps;
pub(super) mod stores;

pub(super) use self::commands::Misuse;
