//! The location of the source tree, and the scripts in it that build test programs.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// Returns the root directory of the source tree.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask/ has a parent directory")
}

/// Runs a build script, given relative to the root, and returns the path that the script prints.
pub(crate) fn build(script: &str, arguments: &[&str]) -> Result<PathBuf> {
    let stdout = stdout_of(Command::new(root().join(script)).args(arguments))?;
    Ok(PathBuf::from(stdout.trim_end()))
}

/// Runs `command` to completion and returns its stdout. Fails unless its exit code is 0.
pub(crate) fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("failed to start {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed ({})", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
