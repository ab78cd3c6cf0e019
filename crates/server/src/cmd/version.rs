//! `hotfire version`: prints the version and the commit of this binary.

use clap::Args;
use protocol::build;
use serde_json::json;

use crate::failure::Failure;
use crate::term::output;

/// Arguments of `version`.
#[derive(Debug, Args)]
pub(crate) struct VersionArgs {
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// Prints the version.
pub(crate) fn run(args: &VersionArgs) -> Result<(), Failure> {
    let object = json!({ "version": build::VERSION, "commit": build::commit() });
    let text = format!("hotfire {}", build::describe());
    output::write(output::result_line(args.json, &object, &text).as_bytes()).map(drop)
}
