//! ANSI colours for terminal output.

use std::io::IsTerminal;

use store::inspect::Severity;

/// ANSI escape sequences. All of them are empty if colour is disabled.
#[derive(Clone, Copy)]
pub(crate) struct Colours {
    pub(crate) red: &'static str,
    pub(crate) yellow: &'static str,
    pub(crate) green: &'static str,
    pub(crate) dim: &'static str,
    pub(crate) off: &'static str,
}

impl Colours {
    /// Returns the colours for standard output, enabled if it is a terminal and `NO_COLOR` is
    /// unset.
    pub(crate) fn of_stdout() -> Self {
        Self::new(std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none())
    }

    /// Returns real escape sequences if `wanted` is set, and empty strings otherwise.
    pub(crate) fn new(wanted: bool) -> Self {
        match wanted {
            true => Self {
                red: "\x1b[1;31m",
                yellow: "\x1b[33m",
                green: "\x1b[32m",
                dim: "\x1b[2m",
                off: "\x1b[0m",
            },
            false => Self { red: "", yellow: "", green: "", dim: "", off: "" },
        }
    }

    /// Returns the colour for a finding's severity.
    pub(crate) fn of(&self, severity: Severity) -> &'static str {
        match severity {
            Severity::Error => self.red,
            Severity::Warning => self.yellow,
            Severity::Note => self.dim,
        }
    }
}
