//! Checks that only the packages on the allow-list depend on crates that perform I/O.
//!
//! `[workspace.metadata.io_crates]` maps each such crate to the packages that may depend on it.
//! `tokio-full` means tokio with any feature that needs its runtime.

use crate::manifests::Workspace;

/// The features of tokio that need no runtime and perform no I/O.
const TOKIO_HARMLESS: [&str; 3] = ["sync", "macros", "io-util"];

/// Returns one message for each dependency on an I/O crate that is not on the allow-list.
pub fn violations(workspace: &Workspace) -> Vec<String> {
    let allowed = workspace.metadata["io_crates"].as_table().expect("io_crates is a table");
    let mut violations = Vec::new();
    for package in &workspace.packages {
        for (dependency, features) in &package.dependencies {
            let beyond = features.iter().any(|feature| !TOKIO_HARMLESS.contains(&feature.as_str()));
            let name = match dependency.as_str() {
                "tokio" if beyond => "tokio-full",
                other => other,
            };
            let Some(packages) = allowed.get(name).and_then(toml::Value::as_array) else {
                continue;
            };
            if !packages.iter().any(|allowed| allowed.as_str() == Some(&package.name)) {
                violations.push(format!("{} -> {name}: is not on the allow-list", package.name));
            }
        }
    }
    violations
}
