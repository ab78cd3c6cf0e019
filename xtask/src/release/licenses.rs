//! Collects the licences of the third-party code in a binary.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::architecture::Architecture;
use super::build::{cargo, metadata};
use crate::harness::workspace::stdout_of;

/// The upper-case prefixes of the file names under which crates ship their licences.
const FILE_PREFIXES: [&str; 4] = ["COPYING", "LICENCE", "LICENSE", "NOTICE"];

/// Returns the licences of the crates that the binary links, and of glibc if it `is_static`.
pub(super) fn third_party(architecture: &Architecture, is_static: bool) -> Result<String> {
    let mut text = String::from("hotfire contains the following third-party software.\n");
    if is_static {
        let package = architecture.glibc_package();
        let version = architecture.glibc_version().context("failed to find glibc's version")?;
        let license = fs::read_to_string("/usr/share/common-licenses/LGPL-2.1")?;
        write!(
            text,
            "\n=== GNU C Library (LGPL-2.1-or-later)\n\n\
             The unmodified library from version {version} of the Debian or Ubuntu package\n\
             {package} is linked statically. The distribution's source package glibc contains\n\
             its source code. To link another version, build hotfire from source.\n\n{license}"
        )?;
    }

    // `cargo metadata` alone would also list the dependencies of the other workspace packages.
    let target = architecture.rust_target();
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--package=hotfire", "--edges=normal,no-proc-macro"]);
    let tree = stdout_of(tree.args(["--prefix=none", "--target", &target]))?;
    let linked: BTreeSet<&str> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let metadata = metadata(&["--locked", "--filter-platform", &target])?;
    for package in metadata["packages"].as_array().context("Cargo reported no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        // The line of a workspace package ends with its path, so the line does not match.
        let name = format!("{} v{}", field("name"), field("version"));
        if linked.contains(name.as_str()) {
            write!(text, "\n=== {name} ({})\n{}\n", field("license"), field("repository"))?;
            text += &crate_licenses(&Path::new(field("manifest_path")).with_file_name(""))?;
        }
    }
    Ok(text)
}

/// Returns the licence files of a crate. If its root has none, they can be in the directory of a
/// bundled C library.
fn crate_licenses(root: &Path) -> Result<String> {
    let mut text = license_files(root)?;
    if text.is_empty() {
        let paths = fs::read_dir(root)?.map(|entry| Ok(entry?.path()));
        let paths: BTreeSet<_> = paths.collect::<Result<_>>()?;
        for directory in paths.iter().filter(|path| path.is_dir()) {
            text += &license_files(directory)?;
        }
    }
    Ok(text)
}

/// Returns the concatenated licence files in a directory.
fn license_files(directory: &Path) -> Result<String> {
    let mut paths = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if FILE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && entry.path().is_file() {
            paths.insert(entry.path());
        }
    }
    let mut text = String::new();
    for path in paths {
        write!(text, "\n{}", String::from_utf8_lossy(&fs::read(path)?))?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn licence_of_a_bundled_library_is_found() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("library")).unwrap();
        fs::write(root.path().join("library/LICENSE"), "bundled").unwrap();
        assert_eq!(crate_licenses(root.path()).unwrap(), "\nbundled");
    }
}
