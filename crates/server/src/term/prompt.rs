//! Confirmation prompts.

use std::io::IsTerminal;
use std::sync::OnceLock;

use super::output;
use crate::failure::Failure;

/// The name of the context that this process uses.
static CONTEXT: OnceLock<String> = OnceLock::new();

/// Makes every prompt name the context, because the clusters of two contexts can have the same name.
pub(crate) fn name_context(name: String) {
    CONTEXT.get_or_init(|| name);
}

/// Prompts for confirmation of an irreversible action, unless `yes` is set. `what` completes the
/// sentence "This will ...".
pub(crate) fn confirm(what: &str, yes: bool) -> Result<(), Failure> {
    if yes { Ok(()) } else { confirm_or(what, "pass --yes to confirm") }
}

/// Prompts like [`confirm`]. `remedy` explains how a script confirms the action.
pub(crate) fn confirm_or(what: &str, remedy: &str) -> Result<(), Failure> {
    let context = CONTEXT.get().map(|name| format!(" (context {name})")).unwrap_or_default();
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new("nothing was changed")
            .because("a confirmation is required, but standard input is not a terminal")
            .because(format!("this would {what}{context}"))
            .remedy(remedy));
    }
    output::status(&format!("This will {what}{context}. Continue? [y/N]"));
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.map_err(|error| Failure::from_error("nothing was changed", &error))?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Failure::new("nothing was changed")),
    }
}
