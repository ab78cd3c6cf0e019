//! Checks that each package depends only on packages in lower layers.
//!
//! The layers are defined in `[workspace.metadata.layers]`. Only `[dependencies]` are checked.

use std::collections::BTreeMap;

use crate::manifests::Workspace;

/// Returns one message for each dependency that is not in a lower layer and each unlisted package.
pub fn violations(workspace: &Workspace) -> Vec<String> {
    let layer_of = layers(workspace);
    let mut violations = Vec::new();
    for package in &workspace.packages {
        let Some(layer) = layer_of.get(&package.name) else {
            violations.push(format!("{}: has no layer", package.name));
            continue;
        };
        for dependency in package.dependencies.keys() {
            if layer_of.get(dependency).is_some_and(|other| other >= layer) {
                violations
                    .push(format!("{} -> {dependency}: is not in a lower layer", package.name));
            }
        }
    }
    violations
}

fn layers(workspace: &Workspace) -> BTreeMap<String, i64> {
    let table = workspace.metadata["layers"].as_table().expect("layers is a table");
    let mut layer_of = BTreeMap::new();
    for (layer, packages) in table {
        let layer = layer.parse().expect("a layer is a number");
        for package in packages.as_array().expect("a layer is a list") {
            layer_of
                .insert(package.as_str().expect("a package name is a string").to_owned(), layer);
        }
    }
    layer_of
}
