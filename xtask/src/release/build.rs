//! Compiles the static binary of an architecture.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::architecture::Architecture;
use crate::harness::workspace::{self, stdout_of};

/// The first glibc version whose static library contains the resolver. Earlier versions load the
/// resolver from the host at run time.
const GLIBC_VERSION_MIN: &str = "2.34";

/// Returns a Cargo command that runs in the root of the source tree.
pub(super) fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(workspace::root());
    command
}

/// Returns the output of `cargo metadata` with the given additional arguments.
pub(super) fn metadata(arguments: &[&str]) -> Result<serde_json::Value> {
    let text = stdout_of(cargo().args(["metadata", "--format-version=1"]).args(arguments))?;
    Ok(serde_json::from_str(&text)?)
}

/// Returns Cargo's target directory.
pub(super) fn target_directory() -> Result<PathBuf> {
    let metadata = metadata(&["--no-deps"])?;
    Ok(metadata["target_directory"].as_str().context("Cargo reported no target directory")?.into())
}

/// Returns the commands that install the missing tools for `architecture`.
pub(super) fn missing_tools(architecture: &Architecture) -> Vec<String> {
    let succeeds = |program: &str, arguments: &[&str]| {
        Command::new(program).args(arguments).output().is_ok_and(|output| output.status.success())
    };
    let mut missing = Vec::new();
    let target = architecture.rust_target();
    let mut rustc = Command::new("rustc");
    let library = stdout_of(rustc.args(["--print=target-libdir", "--target", &target]));
    if !library.is_ok_and(|directory| Path::new(directory.trim_end()).is_dir()) {
        missing.push(format!("rustup target add {target}"));
    }
    if !succeeds(&architecture.tool("gcc"), &["--version"]) {
        missing.push(format!("apt install gcc-{}-linux-gnu", architecture.cpu.replace('_', "-")));
    }
    let version = architecture.glibc_version().unwrap_or_default();
    if !succeeds("dpkg", &["--compare-versions", &version, "ge", GLIBC_VERSION_MIN]) {
        let package = architecture.glibc_package();
        missing.push(format!("apt install {package}    # version {GLIBC_VERSION_MIN} or newer"));
    }
    if !architecture.is_native() && !succeeds(&architecture.emulator(), &["--version"]) {
        missing.push("apt install qemu-user-static".to_owned());
    }
    missing
}

/// Builds the static binary and returns its path.
pub(super) fn static_binary(architecture: &Architecture) -> Result<PathBuf> {
    // In the usual directory, the profile's intermediate files would mix with the artifacts in `dist`.
    let directory = target_directory()?.join("static");
    let target = architecture.rust_target();
    let mut flags = vec!["-Ctarget-feature=+crt-static".to_owned()];
    if !architecture.is_native() {
        flags.push(format!("-Clinker={}", architecture.tool("gcc")));
    }
    // Panic messages contain the paths of dependencies and generated code on the build machine.
    flags.push(format!("--remap-path-prefix={}=target", directory.display()));
    let home = std::env::home_dir().map(|home| home.join(".cargo"));
    if let Some(home) = std::env::var_os("CARGO_HOME").map(PathBuf::from).or(home) {
        flags.push(format!("--remap-path-prefix={}=cargo", home.display()));
    }
    let mut cargo = cargo();
    cargo.args(["build", "--profile=dist", "--locked", "--package=hotfire", "--target", &target]);
    cargo.arg("--target-dir").arg(&directory);
    stdout_of(cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))?;
    Ok(directory.join(target).join("dist/hotfire"))
}
