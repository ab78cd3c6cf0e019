//! Extracts the commands that findings and errors recommend, so that a procedure can run them.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::reference::cli::{Cli, capture};
use crate::reference::teams::Account;

/// Returns the operator's shell commands for all advice in `text`, with values for its placeholders.
pub(super) fn commands(cli: &Cli, text: &str, values: &[(&str, &str)]) -> Result<Vec<Command>> {
    let lines = extract(text);
    ensure!(!lines.is_empty(), "no command is recommended in: {text}");
    let prepare = |line: &str| {
        let line =
            values.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value));
        let mut shell = Command::new("sh");
        shell.args(["-c", &line]).current_dir(&cli.directory);
        cli.set_environment(&mut shell, Account::Operator);
        shell
    };
    Ok(lines.into_iter().map(prepare).collect())
}

/// Runs every command that `text` recommends.
pub(super) fn follow(cli: &Cli, text: &str, values: &[(&str, &str)]) -> Result<()> {
    commands(cli, text, values)?.iter_mut().try_for_each(|command| capture(command).map(drop))
}

/// Returns the `hotfire` commands that are enclosed in backticks or double quotes.
fn extract(text: &str) -> Vec<&str> {
    let quoted = |(start, _): (usize, &str)| {
        let quote = text[..start].chars().next_back().filter(|quote| matches!(quote, '`' | '"'))?;
        text[start..].split(quote).next()
    };
    text.match_indices("hotfire ").filter_map(quoted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quoted_commands_are_extracted() {
        let text = r#"hotfire denied "app"; run `hotfire lag`, or "hotfire account show 'a b'""#;
        assert_eq!(extract(text), ["hotfire lag", "hotfire account show 'a b'"]);
    }
}
