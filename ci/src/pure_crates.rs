//! Checks that the crates without I/O depend on no runtime, directly or transitively.
//!
//! The dependencies of workspace packages come from their manifests, so tests may use a runtime.
//! Those of other packages come from `Cargo.lock`, with all versions of a package combined.

use std::collections::{BTreeMap, VecDeque};

use toml::{Table, Value};

use crate::manifests::Workspace;

const PURE: [&str; 2] = ["election", "state"];
const RUNTIMES: [&str; 2] = ["runtime", "tokio"];

/// Returns the shortest dependency chain from each crate without I/O to each runtime that it uses.
///
/// # Panics
/// Panics if `lock_file` is not the text of a `Cargo.lock`.
pub fn violations(workspace: &Workspace, lock_file: &str) -> Vec<String> {
    let lock: Table = lock_file.parse().expect("the lock file is TOML");
    let mut graph: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for package in lock["package"].as_array().expect("the lock file lists packages") {
        let entries = package.get("dependencies").and_then(Value::as_array).into_iter().flatten();
        let names = entries.filter_map(|entry| entry.as_str()?.split(' ').next());
        let name = package["name"].as_str().expect("a package has a name");
        graph.entry(name).or_default().extend(names);
    }
    // The lock file covers every target, and Cargo builds this package only for WebAssembly.
    graph.remove("js-sys");
    for package in &workspace.packages {
        graph.insert(&package.name, package.dependencies.keys().map(String::as_str).collect());
    }
    let mut violations = Vec::new();
    for root in PURE {
        let mut chains = BTreeMap::from([(root, root.to_owned())]);
        let mut pending = VecDeque::from([root]);
        while let Some(from) = pending.pop_front() {
            for &to in graph.get(from).into_iter().flatten() {
                if !chains.contains_key(to) {
                    chains.insert(to, format!("{} -> {to}", chains[from]));
                    pending.push_back(to);
                }
            }
        }
        let found = RUNTIMES.iter().filter_map(|runtime| chains.get(runtime));
        violations.extend(found.map(|chain| format!("{chain}: depends on a runtime")));
    }
    violations
}
