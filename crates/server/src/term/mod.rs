//! Terminal input and output: tables, colour, prompts, progress bars and logging.

pub(crate) mod block;
pub(crate) mod colour;
pub(crate) mod escape;
pub(crate) mod input;
pub(crate) mod logging;
pub(crate) mod output;
pub(crate) mod prompt;
pub(crate) mod recovery_bar;
pub(crate) mod table;
