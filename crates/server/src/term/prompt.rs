//! Confirmation prompts.

use std::io::IsTerminal;

use super::output;
use crate::failure::Failure;

/// Prompts for confirmation of an irreversible action, unless `yes` is set. `what` completes the
/// sentence "This will ...".
pub(crate) fn confirm(what: &str, yes: bool) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new("nothing was changed")
            .because("a confirmation is required, but standard input is not a terminal")
            .because(format!("this would {what}"))
            .remedy("pass --yes to confirm"));
    }
    output::status(&format!("This will {what}. Continue? [y/N]"));
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.map_err(|error| Failure::from_error("nothing was changed", &error))?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Failure::new("nothing was changed")),
    }
}
