//! The headings under which the help and the reference list the top-level commands.

use clap::Command;

/// Each heading with its commands. Every visible command appears exactly once.
const HEADINGS: [(&str, &[&str]); 7] = [
    ("Run servers", &["standalone", "node", "namesrv", "broker", "gateway", "console"]),
    ("Work with messages", &["produce", "consume", "message", "delayed", "tx", "dlq"]),
    ("Manage resources", &["topic", "group", "account", "quota", "apply", "export"]),
    ("Monitor", &["lag", "top", "clients"]),
    ("Operate a cluster", &["cluster", "replica", "tier", "store", "config", "doctor"]),
    ("Test", &["chaos", "drill", "bench"]),
    ("Set up this tool", &["context", "completion", "version"]),
];

/// Returns each heading with its subcommands of `root`.
pub(crate) fn groups(root: &Command) -> Vec<(&'static str, Vec<&Command>)> {
    let find = |name: &&str| root.find_subcommand(name).expect("the heading lists a command");
    HEADINGS.iter().map(|(heading, names)| (*heading, names.iter().map(find).collect())).collect()
}

/// Replaces the list of commands in the help of `root`, because clap supports only one heading.
pub(crate) fn attach(root: Command) -> Command {
    let header = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let names = HEADINGS.iter().flat_map(|(_, names)| *names);
    let width = names.map(|name| name.len()).max().unwrap_or(0);
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, commands) in groups(&root) {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for command in commands {
            let name = command.get_name();
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            template += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}
