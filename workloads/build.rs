//! Generates the list of scenario files, so that a new scenario does not need to be registered.

#![expect(clippy::disallowed_methods, reason = "a build script runs outside the simulator")]

use std::path::Path;

fn main() -> std::io::Result<()> {
    let variable = |name: &str| std::env::var(name).expect("cargo sets it for build scripts");
    let scenarios = Path::new(&variable("CARGO_MANIFEST_DIR")).join("scenarios");
    println!("cargo:rerun-if-changed={}", scenarios.display());
    let mut rows = Vec::new();
    for entry in std::fs::read_dir(&scenarios)? {
        let path = entry?.path();
        if path.extension().is_some_and(|ending| ending == "toml") {
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            rows.push(format!("({name:?}, include_str!({path:?})),\n"));
        }
    }
    // Sort the rows, because the order of directory entries depends on the file system.
    rows.sort();
    let text = format!("&[\n{}]\n", rows.concat());
    std::fs::write(Path::new(&variable("OUT_DIR")).join("scenarios.rs"), text)
}
