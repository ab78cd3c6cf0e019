//! HTTP requests to the servers under test.

use std::process::Command;

/// Returns a `curl` command that ignores the developer's settings, and fails on an error status.
pub(crate) fn curl(url: &str) -> Command {
    let mut command = Command::new("curl");
    command.args(["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*"]);
    command.args(["--max-time", "60", url]);
    command
}
