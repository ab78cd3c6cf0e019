//! `cargo xtask release`: builds static binaries, and packs them into tarballs and Debian packages.
//!
//! The task runs on Debian or Ubuntu. It links glibc statically instead of using musl, so that a
//! release has the same string functions and resolver as the builds that are tested.

mod architecture;
mod build;
mod contents;
mod deb;
mod licenses;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use self::architecture::Architecture;
use self::contents::Contents;
use crate::harness::workspace::{self, stdout_of};

/// Builds the artifacts of the named architectures, or of all architectures, in `target/dist`.
pub(crate) fn run(names: &[&str]) -> Result<()> {
    let architectures = match names {
        [] => Architecture::ALL.to_vec(),
        names => names.iter().map(|name| Architecture::named(name)).collect::<Result<_>>()?,
    };
    let missing: Vec<String> = architectures.iter().flat_map(build::missing_tools).collect();
    if !missing.is_empty() {
        bail!("failed to find the release tools; run:\n  {}", missing.join("\n  "));
    }
    let output = build::target_directory()?.join("dist");
    for architecture in &architectures {
        eprintln!("--- building the static binary for {}", architecture.name);
        let binary = build::static_binary(architecture)?;
        eprintln!("--- packing the binary for {}", architecture.name);
        let contents = Contents::stage(&binary)?;
        ensure!(contents.glibc_required.is_none(), "{} is not static", binary.display());
        fs::create_dir_all(&output)?;
        write_tarball(&contents, &output)?;
        deb::write(&contents, &output, commit_time())?;
    }
    println!("{}{}", write_checksums(&output)?, output.display());
    Ok(())
}

/// Packs an existing binary into a Debian package in `output`, and prints the package's path.
pub(crate) fn package_deb(binary: &Path, output: &Path) -> Result<()> {
    let contents = Contents::stage(binary)?;
    fs::create_dir_all(output)?;
    println!("{}", deb::write(&contents, &output.canonicalize()?, commit_time())?.display());
    Ok(())
}

/// Writes a tarball whose bytes depend only on the contents and the commit.
fn write_tarball(contents: &Contents, output: &Path) -> Result<()> {
    let name = format!("hotfire-{}-linux-{}", contents.version, contents.architecture.name);
    let path = output.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u=rwX,go=rX"]);
    tar.arg(format!("--mtime=@{}", commit_time())).arg(format!("--transform=s,^\\.,{name},"));
    tar.args(["--use-compress-program=gzip -9n", "--create", "--file"]).arg(&path);
    stdout_of(tar.arg(".").current_dir(contents.root()))?;
    Ok(())
}

/// Writes `SHA256SUMS` for all tarballs and packages in `output`, and returns the file's content.
fn write_checksums(output: &Path) -> Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(output)? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| name.ends_with(".tar.gz") || name.ends_with(".deb"));
    names.sort();
    let sums = stdout_of(Command::new("sha256sum").args(names).current_dir(output))?;
    fs::write(output.join("SHA256SUMS"), &sums).context("failed to write SHA256SUMS")?;
    Ok(sums)
}

/// Returns the modification time of all packed files, in seconds: `SOURCE_DATE_EPOCH`, else the
/// time of the current commit, else 0 outside a Git checkout.
fn commit_time() -> u64 {
    let mut git = Command::new("git");
    git.args(["log", "-1", "--format=%ct"]).current_dir(workspace::root());
    let time = std::env::var("SOURCE_DATE_EPOCH").ok().or_else(|| stdout_of(&mut git).ok());
    time.and_then(|time| time.trim().parse().ok()).unwrap_or(0)
}
