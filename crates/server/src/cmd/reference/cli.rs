//! Generates the command-line reference from the clap definitions.

use clap::{Arg, Command};

use super::markdown::{code, code_list, escape, table};
use crate::cmd::{examples, headings};

/// Returns the page for `root` and all its visible subcommands.
pub(super) fn page(mut root: Command) -> String {
    root.build();
    let mut all = Vec::new();
    collect(&root, root.get_name(), &mut all);
    let with_json = all.iter().filter(|(_, it)| examples::has_json_output(it));
    let mut text = String::from("# Command-line reference\n\n");
    for (heading, commands) in headings::groups(&root) {
        let row = |it: &Command| vec![link(&format!("hotfire {}", it.get_name())), about(it)];
        text += &table(&[heading, "Description"], commands.into_iter().map(row));
    }
    text += "## Global options\n\n";
    text += &argument_table(root.get_arguments().filter(|arg| arg.get_id() != "version"));
    text += "## Environment variables\n\n";
    let variables = examples::VARIABLES.map(|(name, meaning)| vec![code(name), escape(meaning)]);
    text += &table(&["Variable", "Description"], variables);
    text += "## JSON output\n\nThese commands accept `--json` and then print one JSON object \
             per line:\n\n";
    text.extend(with_json.map(|(path, _)| format!("- {}\n", link(path))));
    text += "\n";
    for (path, command) in &all {
        let level = "#".repeat(path.split(' ').count());
        let usage = (*command).clone().render_usage().to_string();
        let usage: Vec<&str> =
            usage.lines().map(|it| it.trim_start_matches("Usage:").trim()).collect();
        text += &format!(
            "{level} {path}\n\n{}.\n\n```text\n{}\n```\n\n",
            about(command),
            usage.join("\n")
        );
        text += &subcommand_table(command, path);
        text += &argument_table(command.get_arguments().filter(|arg| !arg.is_global_set()));
        let own = examples::own(path.trim_start_matches(root.get_name()).trim_start());
        if !own.is_empty() {
            text += &format!("```bash\n{}\n```\n\n", own.join("\n"));
        }
    }
    text
}

/// Appends every visible descendant of `command` to `all`, with its full name.
fn collect<'a>(command: &'a Command, path: &str, all: &mut Vec<(String, &'a Command)>) {
    for subcommand in visible_subcommands(command) {
        let path = format!("{path} {}", subcommand.get_name());
        all.push((path.clone(), subcommand));
        collect(subcommand, &path, all);
    }
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help")
}

fn about(command: &Command) -> String {
    escape(&command.get_about().map(ToString::to_string).unwrap_or_default())
}

/// Returns a link to the section of the command with this full name.
fn link(path: &str) -> String {
    format!("[`{path}`](#{})", path.replace(' ', "-"))
}

fn subcommand_table(command: &Command, path: &str) -> String {
    let row = |it: &Command| vec![link(&format!("{path} {}", it.get_name())), about(it)];
    let rows: Vec<_> = visible_subcommands(command).map(row).collect();
    if rows.is_empty() { String::new() } else { table(&["Command", "Description"], rows) }
}

fn argument_table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let visible = arguments.filter(|arg| !arg.is_hide_set() && arg.get_id() != "help");
    let rows: Vec<_> = visible.map(|arg| vec![code(&syntax(arg)), description(arg)]).collect();
    if rows.is_empty() { String::new() } else { table(&["Argument", "Description"], rows) }
}

/// Returns an argument's syntax, such as `-t, --topic <TOPIC>`.
fn syntax(arg: &Arg) -> String {
    match arg.get_short() {
        Some(short) => format!("-{short}, {arg}"),
        None => arg.to_string(),
    }
}

/// Returns an argument's help text with its aliases, possible values and default.
fn description(arg: &Arg) -> String {
    let mut text = escape(&arg.get_help().map(ToString::to_string).unwrap_or_default());
    let mut add = |label: &str, values: String| {
        if !values.is_empty() {
            text += &format!(" [{label}: {values}]");
        }
    };
    let aliases = arg.get_visible_aliases().unwrap_or_default();
    add("alias", code_list(aliases.iter().map(|alias| format!("--{alias}"))));
    if arg.get_action().takes_values() {
        add("values", code_list(arg.get_possible_values().iter().map(|it| it.get_name())));
        add("default", code_list(arg.get_default_values().iter().map(|it| it.to_string_lossy())));
    }
    text
}
