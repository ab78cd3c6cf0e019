//! Reads the workspace's packages and dependencies from the Cargo manifests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

/// One package of the workspace.
#[derive(Debug, Clone)]
pub struct Package {
    /// The package name.
    pub name: String,
    /// The directory that contains the package's manifest.
    pub dir: PathBuf,
    /// The enabled features of each entry in `[dependencies]`, keyed by its real package name.
    pub dependencies: BTreeMap<String, Vec<String>>,
    /// The children of each directory in `[package.metadata.layers]`, lowest first.
    pub layers: BTreeMap<String, Vec<String>>,
}

/// The root manifest and all members.
#[derive(Debug)]
pub struct Workspace {
    /// The directory of the root manifest.
    pub root: PathBuf,
    /// The `[workspace.metadata]` table.
    pub metadata: Table,
    /// The workspace members.
    pub packages: Vec<Package>,
}

impl Workspace {
    /// Reads the workspace at `root`.
    ///
    /// # Panics
    /// Panics if a manifest is missing or invalid.
    pub fn read(root: &Path) -> Self {
        let manifest = read(&root.join("Cargo.toml"));
        let workspace = manifest["workspace"].as_table().expect("the root is a workspace");
        let members = workspace["members"].as_array().expect("members is a list");
        let packages = members
            .iter()
            .flat_map(|member| expand(root, member.as_str().expect("a member is a path")))
            .map(|dir| package(&dir))
            .collect();
        let metadata = workspace["metadata"].as_table().expect("metadata is a table").clone();
        Self { root: root.to_owned(), metadata, packages }
    }
}

fn expand(root: &Path, member: &str) -> Vec<PathBuf> {
    let Some(parent) = member.strip_suffix("/*") else { return vec![root.join(member)] };
    let mut dirs: Vec<PathBuf> = std::fs::read_dir(root.join(parent))
        .expect("a member directory can be listed")
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.join("Cargo.toml").exists())
        .collect();
    dirs.sort();
    dirs
}

fn package(dir: &Path) -> Package {
    let manifest = read(&dir.join("Cargo.toml"));
    let name = manifest["package"]["name"].as_str().expect("a package has a name").to_owned();
    let mut dependencies = BTreeMap::new();
    if let Some(Value::Table(table)) = manifest.get("dependencies") {
        for (key, value) in table {
            let features = value.get("features").and_then(Value::as_array);
            let features = features.into_iter().flatten().filter_map(Value::as_str);
            let real = value.get("package").and_then(Value::as_str).unwrap_or(key);
            dependencies.insert(real.to_owned(), features.map(str::to_owned).collect());
        }
    }
    let layers = manifest["package"].get("metadata").and_then(|metadata| metadata.get("layers"));
    let layers = layers.map(|table| table.clone().try_into().expect("layers are lists of names"));
    Package { name, dir: dir.to_owned(), dependencies, layers: layers.unwrap_or_default() }
}

fn read(path: &Path) -> Table {
    let text =
        std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
