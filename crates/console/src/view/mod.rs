//! The page layout and the HTML components that pages share.

pub(crate) mod alerts;
pub(crate) mod body;
pub(crate) mod chart;
pub(crate) mod components;
pub(crate) mod forms;
pub(crate) mod layout;
