//! Finds the topics, consumer groups or contexts that can follow an incomplete command line.

use std::time::Duration;

use clap::{Arg, Command};

use crate::cmd::common::contexts::{ConnectionOptions, Contexts};
use crate::cmd::common::system_names::user_names;
use crate::cmd::common::tool::Tool;
use crate::cmd::examples::has_namesrv_option;
use crate::cmd::positional;
use crate::failure::Failure;
use crate::term::{escape, output};

/// The maximum time that the shell waits for a cluster.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Prints the candidates for the word after `words`. Fails if that word is not a name.
pub(super) async fn print(mut root: Command, words: &[String]) -> Result<(), Failure> {
    root.build();
    let mut options = ConnectionOptions::default();
    let (command, argument) =
        next_argument(&root, words, &mut options).ok_or_else(Failure::already_reported)?;
    let value_name = argument.get_value_names().and_then(<[_]>::first);
    let names = match value_name.map(|name| name.as_str()) {
        Some("CONTEXT") => Contexts::load()?.contexts.into_keys().collect(),
        Some(kind @ ("TOPIC" | "SOURCE" | "TARGET" | "GROUP")) if has_namesrv_option(command) => {
            options.apply()?;
            let tool = Tool::start(options.namesrv)?;
            let fetching = user_names(tool.client.admin(), kind != "GROUP");
            let names = tool.runtime.clock.timeout(TIMEOUT, fetching).await;
            names.ok().and_then(Result::ok).unwrap_or_default()
        }
        _ => return Err(Failure::already_reported()),
    };
    let lines: String = names.iter().map(|name| escape::line(name) + "\n").collect();
    output::write(lines.as_bytes()).map(drop)
}

/// Returns the subcommand of `words` and the argument that the next word belongs to. Stores the
/// connection options among the words in `options`.
fn next_argument<'a>(
    mut command: &'a Command,
    words: &[String],
    options: &mut ConnectionOptions,
) -> Option<(&'a Command, &'a Arg)> {
    let (mut words, mut position) = (words.iter().map(String::as_str), 0);
    let mut path = Vec::new();
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            match command.find_subcommand(word) {
                Some(subcommand) => {
                    command = subcommand;
                    path.push(subcommand.get_name());
                }
                None => position += 1,
            }
            continue;
        }
        let (flag, value) =
            word.split_once('=').map_or((word, None), |(flag, it)| (flag, Some(it)));
        let argument = command.get_arguments().find(|it| {
            it.get_long().is_some_and(|long| flag == format!("--{long}"))
                || it.get_short().is_some_and(|short| flag == format!("-{short}"))
        })?;
        options.tls |= argument.get_id() == "tls";
        if !argument.get_action().takes_values() || argument.is_require_equals_set() {
            continue;
        }
        let Some(value) = value.or_else(|| words.next()) else { return Some((command, argument)) };
        let value = value.trim_matches(['\'', '"']);
        match argument.get_id().as_str() {
            "namesrv" => options.namesrv = Some(value.into()),
            "context" => options.context = Some(value.into()),
            "tls_config" => options.tls_config = Some(value.into()),
            _ => {}
        }
    }
    let name = || positional::option_of(command, &path.join(" ")).filter(|_| position == 0);
    Some((command, command.get_positionals().nth(position).or_else(name)?))
}
