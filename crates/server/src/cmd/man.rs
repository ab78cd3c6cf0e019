//! `hotfire man`: generates man pages.

use std::path::PathBuf;

use clap::Args;

use crate::failure::Failure;

/// Arguments of `man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Write one man page per command to this directory
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

/// Writes one page per command of `cli`, such as `hotfire-topic-list.1`.
pub(crate) fn run(args: &ManArgs, cli: clap::Command) -> Result<(), Failure> {
    let directory = &args.directory;
    let written =
        std::fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(cli, directory));
    written.map_err(|error| {
        Failure::from_error(format!("failed to write to {}", directory.display()), &error)
    })
}
