//! Checks that the files of a package do not import each other in a cycle.
//!
//! An edge is a path that starts with `crate::`, `super::` or `self::`, or with the name of a child
//! module, in production code. A `pub use` is not an edge. Instead, a path through a re-export
//! counts as an edge to the file that defines the item.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::Visit;

use crate::sources::{Source, is_test};

pub(crate) type Module = Vec<String>;

/// Maps each module to the modules that it imports.
pub(crate) type Edges = BTreeMap<Module, BTreeSet<Module>>;

/// Returns one message for each import cycle.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut packages: BTreeMap<&str, Vec<&Source>> = BTreeMap::new();
    for source in sources.iter().filter(|source| source.module.is_some()) {
        packages.entry(&source.package).or_default().push(source);
    }
    packages.into_iter().flat_map(|(package, files)| cycles_of(package, &files)).collect()
}

fn cycles_of(package: &str, files: &[&Source]) -> Vec<String> {
    cycles(&imports(files))
        .into_iter()
        .map(|cycle| {
            let names: Vec<String> = cycle.iter().map(name).collect();
            format!("{package}: {} files import each other: {}", cycle.len(), names.join(", "))
        })
        .collect()
}

/// Returns the imports between `files`, which are the files in one package's `src`.
pub(crate) fn imports(files: &[&Source]) -> Edges {
    let modules: BTreeSet<Module> = files.iter().filter_map(|file| file.module.clone()).collect();
    let re_exports = re_exports(files, &modules);
    let mut edges = Edges::new();
    for file in files {
        let here = file.module.clone().expect("test files were filtered out");
        let mut imports = Imports { here: here.clone(), modules: &modules, found: BTreeSet::new() };
        imports.visit_file(&file.syntax);
        let targets = imports.found.iter().map(|path| resolve(path, &modules, &re_exports, 8));
        edges.entry(here.clone()).or_default().extend(targets.filter(|target| *target != here));
    }
    edges
}

fn name(module: &Module) -> String {
    if module.is_empty() { "the crate's root".to_owned() } else { module.join("::") }
}

/// Maps a module and a name that it re-exports to the item's absolute path.
type ReExports = BTreeMap<(Module, String), Module>;

fn re_exports(files: &[&Source], modules: &BTreeSet<Module>) -> ReExports {
    let mut found = ReExports::new();
    for file in files {
        let here = file.module.clone().expect("test files were filtered out");
        for item in &file.syntax.items {
            let syn::Item::Use(item) = item else { continue };
            if matches!(item.vis, syn::Visibility::Inherited) {
                continue;
            }
            for (path, alias) in leaves(&item.tree) {
                if let Some(path) = absolute(&path, &here, modules) {
                    found.insert((here.clone(), alias), path);
                }
            }
        }
    }
    found
}

/// Returns the module that defines the item at `path`, following at most `depth` re-exports.
fn resolve(
    path: &[String],
    modules: &BTreeSet<Module>,
    re_exports: &ReExports,
    depth: u8,
) -> Module {
    let inside = (0..=path.len()).rev().find(|&len| modules.contains(&path[..len]));
    let module = path[..inside.unwrap_or(0)].to_vec();
    let Some(next) = path.get(module.len()) else { return module };
    match re_exports.get(&(module.clone(), next.clone())) {
        Some(target) if depth > 0 => {
            let path = [target, &path[module.len() + 1..]].concat();
            resolve(&path, modules, re_exports, depth - 1)
        }
        _ => module,
    }
}

/// Makes `path` relative to the crate root. Returns `None` if it refers to another crate.
fn absolute(path: &[String], here: &Module, modules: &BTreeSet<Module>) -> Option<Module> {
    let first = path.first()?.as_str();
    let child = |name: &str| {
        let mut child = here.clone();
        child.push(name.to_owned());
        modules.contains(&child)
    };
    match first {
        "crate" => Some(path[1..].to_vec()),
        "self" => Some([here.as_slice(), &path[1..]].concat()),
        "super" => {
            let ups = path.iter().take_while(|part| *part == "super").count();
            let base = here.len().checked_sub(ups)?;
            Some([&here[..base], &path[ups..]].concat())
        }
        name if child(name) => Some([here.as_slice(), path].concat()),
        _ => None,
    }
}

fn leaves(tree: &syn::UseTree) -> Vec<(Vec<String>, String)> {
    match tree {
        syn::UseTree::Path(path) => leaves(&path.tree)
            .into_iter()
            .map(|(mut rest, alias)| {
                rest.insert(0, path.ident.to_string());
                (rest, alias)
            })
            .collect(),
        syn::UseTree::Name(name) => vec![(vec![name.ident.to_string()], name.ident.to_string())],
        syn::UseTree::Rename(name) => vec![(vec![name.ident.to_string()], name.rename.to_string())],
        syn::UseTree::Glob(_) => vec![(Vec::new(), "*".to_owned())],
        syn::UseTree::Group(group) => group.items.iter().flat_map(leaves).collect(),
    }
}

struct Imports<'a> {
    here: Module,
    modules: &'a BTreeSet<Module>,
    found: BTreeSet<Module>,
}

impl<'ast> Visit<'ast> for Imports<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        if is_test(item) {
            return;
        }
        if let syn::Item::Use(item) = item {
            let re_export = !matches!(item.vis, syn::Visibility::Inherited);
            for (path, _) in leaves(&item.tree) {
                if !re_export {
                    self.found.extend(absolute(&path, &self.here, self.modules));
                }
            }
            return;
        }
        syn::visit::visit_item(self, item);
    }

    // The path in `pub(in crate::a)` is not an import.
    fn visit_visibility(&mut self, _: &'ast syn::Visibility) {}

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let parts: Vec<String> = path.segments.iter().map(|part| part.ident.to_string()).collect();
        if parts.len() > 1 {
            self.found.extend(absolute(&parts, &self.here, self.modules));
        }
        syn::visit::visit_path(self, path);
    }
}

/// Returns the strongly connected components that contain more than one file.
pub(crate) fn cycles(edges: &Edges) -> Vec<Vec<Module>> {
    let reach: BTreeMap<&Module, BTreeSet<&Module>> =
        edges.keys().map(|from| (from, reachable(from, edges))).collect();
    let mut seen: BTreeSet<&Module> = BTreeSet::new();
    let mut cycles = Vec::new();
    for from in edges.keys() {
        if seen.contains(from) || !reach[from].contains(from) {
            continue;
        }
        let cycle: Vec<Module> = reach[from]
            .iter()
            .filter(|to| reach.get(*to).is_some_and(|back| back.contains(from)))
            .map(|to| (*to).clone())
            .collect();
        seen.extend(reach[from].iter().filter(|to| cycle.contains(to)));
        cycles.push(cycle);
    }
    cycles
}

fn reachable<'a>(from: &'a Module, edges: &'a Edges) -> BTreeSet<&'a Module> {
    let mut reached = BTreeSet::new();
    let mut open: Vec<&Module> = edges.get(from).into_iter().flatten().collect();
    while let Some(next) = open.pop() {
        if reached.insert(next) {
            open.extend(edges.get(next).into_iter().flatten());
        }
    }
    reached
}
