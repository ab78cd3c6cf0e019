//! `hotfire completion`: generates shell completion scripts.

use clap::Args;
use clap_complete::Shell;

use crate::failure::Failure;
use crate::term::output;

/// Arguments of `completion`.
#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// Generate the script for this shell. In bash, load it with: source <(hotfire completion bash)
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}

/// Prints the completion script for `cli`.
pub(crate) fn run(args: &CompletionArgs, mut cli: clap::Command) -> Result<(), Failure> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut cli, "hotfire", &mut text);
    output::write(&text).map(drop)
}
