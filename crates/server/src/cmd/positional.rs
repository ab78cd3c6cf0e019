//! Lets every command about one topic or group take that name as its first argument, as `topic show` does.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Each command whose first argument can replace an option, with the long name of that option.
const OPTIONS: [(&str, &str); 11] = [
    ("produce", "topic"),
    ("consume", "topic"),
    ("delayed list", "topic"),
    ("delayed count", "topic"),
    ("lag", "group"),
    ("clients", "group"),
    ("tx list", "group"),
    ("dlq list", "group"),
    ("dlq retry", "group"),
    ("dlq resend", "group"),
    ("dlq delete", "group"),
];

/// Returns the option that the first argument of `command` can replace. `path` is the command's name.
pub(crate) fn option_of<'a>(command: &'a Command, path: &str) -> Option<&'a Arg> {
    let (_, long) = OPTIONS.iter().find(|(owner, _)| *owner == path)?;
    command.get_arguments().find(|argument| argument.get_long() == Some(long))
}

/// Mentions the first argument in the help of each such option.
pub(crate) fn attach(mut root: Command) -> Command {
    for (path, long) in OPTIONS {
        let mut command = &mut root;
        for name in path.split(' ') {
            command = command.find_subcommand_mut(name).expect("the table lists a command");
        }
        *command = std::mem::take(command).mut_args(|argument| {
            if argument.get_long() != Some(long) {
                return argument;
            }
            let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
            let (text, default) = help.split_at(help.find(" [default").unwrap_or(help.len()));
            argument.help(format!("{text}. The name can also be the first argument{default}"))
        });
    }
    root
}

/// Converts the first argument into its option, unless that option is present. `arguments` starts with
/// the program name.
pub(crate) fn rewrite(root: &Command, arguments: &[OsString]) -> Vec<OsString> {
    let mut rewritten = arguments.to_vec();
    if let Some((index, long)) = find_name(root, arguments) {
        rewritten[index] = format!("--{long}=").into();
        rewritten[index].push(&arguments[index]);
    }
    rewritten
}

/// Returns the index of the name, and the option that it replaces.
fn find_name<'a>(root: &'a Command, arguments: &[OsString]) -> Option<(usize, &'a str)> {
    let mut command = root;
    let mut path = Vec::new();
    let mut given = Vec::new();
    let mut first = None;
    let mut words = arguments.iter().map(|word| word.to_string_lossy()).enumerate().skip(1);
    while let Some((index, word)) = words.next() {
        if word == "--" {
            break;
        }
        if word.starts_with('-') {
            let known = Vec::from_iter(command.get_arguments().chain(root.get_arguments()));
            if let Some((option, has_value)) = option_with_value(&known, &word) {
                given.push(option.get_id());
                if !has_value {
                    words.next();
                }
            }
        } else if let Some(subcommand) = command.find_subcommand(&*word) {
            command = subcommand;
            path.push(command.get_name());
        } else {
            first = first.or(Some(index));
        }
    }
    let option =
        option_of(command, &path.join(" ")).filter(|option| !given.contains(&option.get_id()))?;
    first.zip(option.get_long())
}

/// Returns the option in `word` that takes a value, and whether `word` already contains that value.
fn option_with_value<'a>(known: &[&'a Arg], word: &str) -> Option<(&'a Arg, bool)> {
    let with_values = || known.iter().copied().filter(|option| option.get_action().takes_values());
    if let Some(long) = word.strip_prefix("--") {
        let name = long.split('=').next()?;
        let option = with_values().find(|option| {
            option.get_long() == Some(name)
                || option.get_all_aliases().unwrap_or_default().contains(&name)
        })?;
        return Some((option, long.contains('=')));
    }
    // Flags can precede the option, as in `-etOrders`.
    word.char_indices().skip(1).find_map(|(start, letter)| {
        let option = with_values().find(|option| option.get_short() == Some(letter))?;
        Some((option, start + letter.len_utf8() < word.len()))
    })
}
