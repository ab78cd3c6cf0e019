//! Checks the imports between the children of each source directory.
//!
//! A child is a file or a folder, and `x.rs` and `x/` are one child. The directory's own module file
//! is not a child, but paths through its re-exports are resolved as in [`crate::cycles`].
//!
//! The children must not form a cycle. A manifest can also order them, lowest first:
//!
//! ```toml
//! [package.metadata.layers]
//! src = ["base", "services", "node"]
//! "src/services" = ["send", "retry"]
//! ```

use std::collections::BTreeMap;

use crate::cycles::{Edges, cycles, imports};
use crate::manifests::Workspace;
use crate::sources::{Source, is_test};

/// The packages that are checked even if their manifests list no layers.
const ACYCLIC: [&str; 5] = ["broker", "election", "ha", "state", "store"];

/// Maps each child of a directory to the siblings that it imports, each with one importing file.
type Children<'a> = BTreeMap<String, BTreeMap<String, &'a str>>;

/// Returns one message for each folder cycle, import of a higher layer, and error in a layer list.
pub fn violations(workspace: &Workspace, sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for package in &workspace.packages {
        if package.layers.is_empty() && !ACYCLIC.contains(&package.name.as_str()) {
            continue;
        }
        let mut directories = directories(&production_files(&package.name, sources));
        for directory in package.layers.keys() {
            directories.entry(directory.clone()).or_default();
        }
        for (directory, children) in &directories {
            // Every cycle contains an import of a higher layer, which is the more precise message.
            let found = match package.layers.get(directory) {
                Some(layers) => layer_violations(children, layers),
                None => cycle_violations(children),
            };
            violations.extend(found.iter().map(|it| format!("{}/{directory}: {it}", package.name)));
        }
    }
    violations
}

/// Returns the files in the package's `src`, except for modules declared with `#[cfg(test)]`.
fn production_files<'a>(package: &str, sources: &'a [Source]) -> Vec<&'a Source> {
    let files = sources.iter().filter(|file| file.package == package);
    let files = files.filter_map(|file| Some((file, file.module.as_deref()?)));
    let mut tests = Vec::new();
    for (file, module) in files.clone() {
        for item in file.syntax.items.iter().filter(|item| is_test(item)) {
            if let syn::Item::Mod(item) = item {
                tests.push([module, &[item.ident.to_string()]].concat());
            }
        }
    }
    let files = files.filter(|(_, module)| !tests.iter().any(|test| module.starts_with(test)));
    files.map(|(file, _)| file).collect()
}

/// Returns the children of each directory, keyed by a path such as `src/services`.
fn directories<'a>(files: &[&'a Source]) -> BTreeMap<String, Children<'a>> {
    let edges = imports(files);
    let mut directories: BTreeMap<String, Children<'a>> = BTreeMap::new();
    for file in files {
        let module = file.module.as_ref().expect("test files were filtered out");
        let mut directory = "src".to_owned();
        for (depth, child) in module.iter().enumerate() {
            let children = directories.entry(directory.clone()).or_default();
            let imported = children.entry(child.clone()).or_default();
            let targets = edges[module].iter();
            let siblings = targets.filter_map(|to| to.strip_prefix(&module[..depth])?.first());
            for sibling in siblings.filter(|sibling| *sibling != child) {
                imported.entry(sibling.clone()).or_insert(&file.path);
            }
            directory = format!("{directory}/{child}");
        }
    }
    directories
}

fn cycle_violations(children: &Children<'_>) -> Vec<String> {
    let node = |name: &String| vec![name.clone()];
    let edges: Edges =
        children.iter().map(|(from, to)| (node(from), to.keys().map(node).collect())).collect();
    let describe = |cycle: Vec<String>| {
        let mut steps = Vec::new();
        for from in &cycle {
            let inside = children[from].iter().filter(|(to, _)| cycle.contains(to));
            steps.extend(inside.map(|(to, file)| format!("{from} -> {to} ({file})")));
        }
        format!("import cycle: {}", steps.join(", "))
    };
    cycles(&edges).iter().map(|cycle| describe(cycle.concat())).collect()
}

fn layer_violations(children: &Children<'_>, layers: &[String]) -> Vec<String> {
    let layer_of = |name: &String| layers.iter().position(|layer| layer == name);
    let missing = layers.iter().filter(|layer| !children.contains_key(*layer));
    let mut violations: Vec<_> = missing.map(|layer| format!("{layer} does not exist")).collect();
    for (from, imported) in children {
        if layer_of(from).is_none() {
            violations.push(format!("{from} has no layer"));
            continue;
        }
        for (to, file) in imported.iter().filter(|(to, _)| layer_of(to) > layer_of(from)) {
            violations.push(format!("{from} imports the higher layer {to} ({file})"));
        }
    }
    violations
}
