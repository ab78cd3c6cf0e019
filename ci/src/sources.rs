//! The Rust sources of the workspace, read and parsed once.

use std::path::{Path, PathBuf};

use crate::manifests::Workspace;

/// One Rust file.
pub struct Source {
    /// The name of the package that contains the file.
    pub package: String,
    /// The path relative to the workspace root, for use in messages.
    pub path: String,
    /// The module path within the crate, such as `["put", "fast"]`. It is `None` for tests, examples
    /// and benchmarks.
    pub module: Option<Vec<String>>,
    /// The source text.
    pub text: String,
    /// The syntax tree.
    pub syntax: syn::File,
}

impl Source {
    /// Parses `text` as a file of `package`.
    ///
    /// # Panics
    /// Panics if `text` is not valid Rust.
    pub fn parse(package: &str, path: &str, module: Option<Vec<String>>, text: String) -> Self {
        let syntax = syn::parse_file(&text)
            .unwrap_or_else(|error| panic!("failed to parse {path}: {error}"));
        Self { package: package.to_owned(), path: path.to_owned(), module, text, syntax }
    }
}

/// Reads the Rust files in `src`, `tests`, `examples` and `benches` of every package.
///
/// # Panics
/// Panics if a file cannot be read or parsed.
pub fn all(workspace: &Workspace) -> Vec<Source> {
    let mut sources = Vec::new();
    for package in &workspace.packages {
        for top in ["src", "tests", "examples", "benches"] {
            let base = package.dir.join(top);
            for file in files(&base) {
                let below = file.strip_prefix(&base).expect("the file is inside this directory");
                let module = (top == "src").then(|| module_of(below));
                let shown = file.strip_prefix(&workspace.root).unwrap_or(&file);
                let text = std::fs::read_to_string(&file)
                    .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
                let shown = shown.display().to_string();
                sources.push(Source::parse(&package.name, &shown, module, text));
            }
        }
    }
    sources
}

/// Reads the Rust files of one package of the workspace at `root`.
///
/// # Panics
/// Panics if a file cannot be read or parsed.
pub fn of_package(root: &Path, name: &str) -> Vec<Source> {
    let mut workspace = Workspace::read(root);
    workspace.packages.retain(|package| package.name == name);
    all(&workspace)
}

/// Returns true if `item` is marked `#[cfg(test)]`.
pub fn is_test(item: &syn::Item) -> bool {
    let attributes = match item {
        syn::Item::Mod(item) => &item.attrs,
        syn::Item::Fn(item) => &item.attrs,
        syn::Item::Use(item) => &item.attrs,
        syn::Item::Impl(item) => &item.attrs,
        syn::Item::Struct(item) => &item.attrs,
        _ => return false,
    };
    attributes.iter().any(|attribute| {
        attribute.path().is_ident("cfg")
            && attribute.parse_args::<syn::Path>().is_ok_and(|path| path.is_ident("test"))
    })
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut found = Vec::new();
    for path in entries.flatten().map(|entry| entry.path()) {
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn module_of(below: &Path) -> Vec<String> {
    let mut parts: Vec<String> =
        below.with_extension("").iter().map(|part| part.to_string_lossy().into_owned()).collect();
    if matches!(parts.last().map(String::as_str), Some("lib" | "main" | "mod")) {
        parts.pop();
    }
    parts
}
