//! The client language and version that every request carries.

use protocol::{Language, RemotingCommand};

/// The language and version of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Software {
    pub(crate) language: Language,
    /// See [`protocol::version`].
    pub(crate) version: i32,
}

impl Software {
    /// Returns the language and version of the client that sent `request`.
    pub(crate) fn of(request: &RemotingCommand) -> Self {
        Self { language: request.language, version: request.version }
    }
}

impl Default for Software {
    fn default() -> Self {
        Self { language: Language::OTHER, version: 0 }
    }
}
