//! The error type of all commands: a summary, its causes, a suggested fix and an exit code.

use std::error::Error;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use crate::config::ConfigError;
use crate::term::escape;

/// The exit code for invalid input, which clap also uses.
const USAGE: u8 = 2;
/// The exit code for a failed operation.
const FAILED: u8 = 1;

/// An error that ends a command, formatted for the user.
#[derive(Debug)]
pub(crate) struct Failure {
    what: String,
    causes: Vec<String>,
    remedy: Option<String>,
    code: u8,
    /// The topic or group that was not found, for which a session can suggest other names.
    pub(crate) unknown: Option<Unknown>,
}

/// A name that no broker knows.
#[derive(Debug)]
pub(crate) enum Unknown {
    Topic(Box<str>),
    Group(Box<str>),
}

impl Failure {
    /// Creates a failure without a cause.
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), causes: Vec::new(), remedy: None, code: FAILED, unknown: None }
    }

    /// Creates a failure whose causes are `error` and its chain of sources.
    pub(crate) fn from_error(what: impl Into<String>, error: &dyn Error) -> Self {
        let mut failure = Self::new(what);
        let mut next = Some(error);
        while let Some(error) = next {
            let cause = error.to_string();
            // Skip a source whose message is already included in its parent's message.
            if !failure.causes.last().is_some_and(|above| above.contains(&cause)) {
                failure.causes.push(cause);
            }
            next = error.source();
        }
        failure
    }

    /// Appends a cause.
    pub(crate) fn because(mut self, cause: impl Into<String>) -> Self {
        self.causes.push(cause.into());
        self
    }

    /// Sets the suggested fix.
    pub(crate) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// Records the name that was not found.
    pub(crate) fn about(self, unknown: Unknown) -> Self {
        Self { unknown: Some(unknown), ..self }
    }

    /// Adds similar names before the suggested fix.
    pub(crate) fn suggest(self, names: &[&str]) -> Self {
        if names.is_empty() {
            return self;
        }
        let otherwise = self.remedy.as_ref().map(|remedy| format!(" Otherwise, {remedy}"));
        let remedy =
            format!("did you mean {}?{}", names.join(" or "), otherwise.unwrap_or_default());
        self.remedy(remedy)
    }

    /// Sets the suggested fix, unless the failure already has one.
    pub(crate) fn or_remedy(self, remedy: impl Into<String>) -> Self {
        if self.remedy.is_some() { self } else { self.remedy(remedy) }
    }

    /// Sets exit code 2, which means that the input was invalid or the command could not run.
    pub(crate) fn usage_error(self) -> Self {
        Self { code: USAGE, ..self }
    }

    /// Sets the exit code, for a command that returns the status of another program.
    pub(crate) fn exit_code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    /// Creates a failure that prints nothing, for a command that has already reported the problem.
    pub(crate) fn already_reported() -> Self {
        Self::new("")
    }

    /// Prints the failure to standard error, in colour on a terminal, and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        let stderr = std::io::stderr();
        let text = self.render(stderr.is_terminal() && std::env::var_os("NO_COLOR").is_none());
        // There is nowhere to report a failed write to standard error.
        let _ = stderr.lock().write_all(text.as_bytes());
        ExitCode::from(self.code)
    }

    /// Returns the summary and its causes, separated by colons. The suggested fix is omitted,
    /// because it refers to command-line options.
    pub(crate) fn summary(&self) -> String {
        [std::slice::from_ref(&self.what), &self.causes].concat().join(": ")
    }

    /// Returns the causes, separated by colons.
    pub(crate) fn causes(&self) -> String {
        self.causes.join(": ")
    }

    /// Formats the failure as `error:`, `cause:` and `try:` lines.
    pub(crate) fn render(&self, colour: bool) -> String {
        let (red, dim, green, off) = match colour {
            true => ("\x1b[1;31m", "\x1b[2m", "\x1b[32m", "\x1b[0m"),
            false => ("", "", "", ""),
        };
        if self.what.is_empty() {
            return String::new();
        }
        let mut text = format!("{red}error:{off} {}\n", escape::lines(&self.what));
        for cause in &self.causes {
            // A cause can contain remote text. Indented lines cannot pass for other output.
            let cause = escape::lines(cause).replace('\n', "\n       ");
            text.push_str(&format!("{dim}cause:{off} {cause}\n"));
        }
        if let Some(remedy) = &self.remedy {
            let remedy = escape::lines(remedy);
            text.push_str(&format!("{green}try:{off}   {remedy}\n"));
        }
        text
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        let remedy = "run `hotfire config` to list all keys and their defaults".to_owned();
        let remedy = matches!(error, ConfigError::Refused(_)).then_some(remedy);
        Self { what: error.to_string(), causes: Vec::new(), remedy, code: USAGE, unknown: None }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn renders_summary_cause_and_fix() {
        let error = io::Error::other("the disk is gone");
        let failure = Failure::from_error("failed to open the store", &error).remedy("look for it");
        assert_eq!(
            failure.render(false),
            "error: failed to open the store\ncause: the disk is gone\ntry:   look for it\n"
        );
        assert!(failure.render(true).contains("\x1b[1;31merror:"));
    }

    #[test]
    fn control_characters_are_escaped() {
        let failure = Failure::new("a\x1b").because("b\r\ntry: c").remedy("d\x07");
        let expected = "error: a\\u001b\ncause: b\\r\n       try: c\ntry:   d\\u0007\n";
        assert_eq!(failure.render(false), expected);
    }
}
