//! Builds mutants in copies of the workspace: one copy that contains all combinable mutants, one
//! for mutants that must be built separately, and one for the directed tests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde::Deserialize;

use crate::combine::{self, Combined};
use crate::entry::read;
use crate::error::RunnerError;
use crate::test_index::TestProgram;

/// The paths to copy. Building the runner and the tests needs nothing else.
const PARTS: [&str; 11] = [
    "Cargo.toml",
    "Cargo.lock",
    ".cargo",
    "crates",
    "sim",
    "workloads",
    "invariants",
    "ci",
    "docs",
    "seeds",
    "xtask",
];

/// The directory of the copies, relative to the target directory.
const COPIES: &str = "mutants/tree";

/// The packages that every test build selects. They give the dependencies the same features as
/// `cargo test --workspace` does, so that cargo compiles no dependency again.
const FEATURE_PACKAGES: [&str; 3] = ["shared-features", "sim-runner", "election"];

/// The runner's manifest. Each copy gives the binary a different name.
const MANIFEST: &str = "sim/runner/Cargo.toml";

/// The workspace's cargo configuration.
const CARGO_CONFIG: &str = ".cargo/config.toml";

/// The file name prefix of a mutant's runner binary. The mutant's name follows it.
const PREFIX: &str = "sim-runner-";

/// The environment variable that selects a cargo profile other than `sim`.
const PROFILE_VARIABLE: &str = "HOTFIRE_MUTANT_PROFILE";

/// A search-and-replace edit of a source file.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct Edit {
    /// The string to replace, which must occur exactly once in the file.
    find: String,
    /// The replacement.
    replace: String,
}

impl Edit {
    /// Applies `edits` to `text` and returns the result.
    ///
    /// # Errors
    /// Returns a message if a string to replace does not occur exactly once.
    pub(crate) fn all<'a>(
        edits: impl IntoIterator<Item = &'a Edit>,
        text: &str,
    ) -> Result<String, String> {
        let mut changed = text.to_owned();
        for Edit { find, replace } in edits {
            let times = text.matches(find).count();
            if times != 1 {
                return Err(format!("`{find}` must occur exactly once but occurs {times} times"));
            }
            changed = changed.replacen(find, replace, 1);
        }
        Ok(changed)
    }
}

/// The source changes of one mutant.
#[derive(PartialEq)]
pub(crate) struct Bug<'a> {
    /// The mutant's unique name.
    pub(crate) name: &'a str,
    /// The file to change, relative to the workspace root.
    pub(crate) file: &'a Path,
    /// The edits to apply.
    pub(crate) edits: Vec<&'a Edit>,
}

impl Bug<'_> {
    /// Returns the mutated contents of the file.
    ///
    /// # Errors
    /// Returns a message if the mutant does not apply to the source.
    pub(crate) fn text(&self, root: &Path) -> Result<String, String> {
        let text = read(&root.join(self.file)).map_err(|error| error.to_string())?;
        Edit::all(self.edits.iter().copied(), &text)
            .map_err(|problem| format!("{}: {problem}", self.file.display()))
    }
}

/// The result of adding a mutant to the combined build.
#[derive(Clone)]
pub(crate) enum Placed {
    /// The mutant was built and is active in `program`. `functions` identifies the mutated bodies.
    Ready { program: PathBuf, functions: Vec<String> },
    /// The mutant must be built separately, for this reason.
    Alone(String),
    /// The mutant does not apply, because its file or its search string does not match.
    Unfit(String),
}

/// Test programs that contain mutants.
pub(crate) struct TestBuild {
    /// The copy of the workspace.
    pub(crate) tree: PathBuf,
    /// The executable of each program.
    pub(crate) executables: BTreeMap<TestProgram, PathBuf>,
    /// The mutants that the programs do not contain, each with the reason.
    pub(crate) omitted: BTreeMap<String, Placed>,
}

/// Replacement file contents, keyed by path relative to the workspace root.
type Overlay = BTreeMap<PathBuf, String>;

/// Builds mutants in copies of the workspace.
pub(crate) struct MutantBuilder {
    root: PathBuf,
    target: PathBuf,
}

impl MutantBuilder {
    /// Creates a builder whose copies are below the target directory of the workspace at `root`.
    pub(crate) fn new(root: &Path) -> Self {
        let target = std::env::var_os("CARGO_TARGET_DIR")
            .map_or_else(|| root.join("target"), |target| root.join(target));
        Self { root: root.to_owned(), target }
    }

    /// Returns the directory of all builds with mutants.
    pub(crate) fn output_dir(&self) -> PathBuf {
        self.target.join("mutants")
    }

    /// Returns the path of the combined runner with no active mutant. It exists after
    /// [`Self::build_all`].
    pub(crate) fn baseline(&self) -> PathBuf {
        self.target.join("mutants/sim-runner")
    }

    /// Builds one runner that contains all of `bugs`, and creates a link to it for each mutant.
    ///
    /// # Errors
    /// Returns an error if a file cannot be read or written, or if the build fails and the failure
    /// cannot be attributed to a mutant.
    pub(crate) fn build_all(
        &self,
        bugs: &[Bug<'_>],
    ) -> Result<BTreeMap<String, Placed>, RunnerError> {
        let mut placed = BTreeMap::new();
        let (built, files) =
            self.build_combined(bugs, &mut placed, |overlay| self.build("all", overlay))?;
        self.link(&built, None)?;
        for (file, combined) in files {
            for (name, bodies) in combined.functions {
                let program = self.link(&built, Some(&name))?;
                let functions = function_ids(&file, &bodies);
                placed.insert(name, Placed::Ready { program, functions });
            }
        }
        Ok(placed)
    }

    /// Describes `bug` as a part of `program`, a combined runner that is already built.
    ///
    /// # Errors
    /// Returns an error if the mutated file cannot be parsed.
    pub(crate) fn locate(&self, bug: &Bug<'_>, program: &Path) -> Result<Placed, RunnerError> {
        let mut placed = BTreeMap::new();
        let ((), files) =
            self.build_combined(std::slice::from_ref(bug), &mut placed, |_| Ok(Ok(())))?;
        Ok(placed.remove(bug.name).unwrap_or_else(|| Placed::Ready {
            program: program.to_owned(),
            functions: function_ids(bug.file, &files[bug.file].functions[bug.name]),
        }))
    }

    /// Builds `programs` with all of `bugs`.
    ///
    /// # Errors
    /// Returns the errors of [`Self::build_all`].
    pub(crate) fn build_tests(
        &self,
        bugs: &[Bug<'_>],
        programs: &BTreeSet<&TestProgram>,
    ) -> Result<TestBuild, RunnerError> {
        // Cargo applies a selector to all selected packages, so each selector has its own command.
        let mut packages: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for program in programs {
            let selected = packages.entry(program.selector.as_str());
            selected.or_insert_with(|| FEATURE_PACKAGES.into()).insert(program.package.as_str());
        }
        let mut omitted = BTreeMap::new();
        let ((tree, executables), _) = self.build_combined(bugs, &mut omitted, |mut overlay| {
            if self.is_target_in_workspace() {
                // Cargo would concatenate the flags of both files, and compile every dependency again.
                overlay.insert(CARGO_CONFIG.into(), String::new());
            }
            let tree = self.copy_workspace("tests", &overlay)?;
            let mut executables = BTreeMap::new();
            for (selector, packages) in &packages {
                let mut command = cargo("test", &tree, &self.output_dir().join("build-tests"));
                command.arg("--no-run").arg(selector);
                command.args(packages.iter().map(|package| format!("--package={package}")));
                // The workspace's build directory has the compiled dependencies. A wrapper changes
                // the file names of the copy's own crates, so they replace no ordinary artifact.
                command.env("CARGO_BUILD_BUILD_DIR", &self.target);
                command.env("RUSTC_WORKSPACE_WRAPPER", "env");
                let output = output_of(&mut command)?;
                if !output.status.success() {
                    return Ok(Err(BuildError::of(&output)));
                }
                executables.extend(test_executables(&output, programs));
            }
            Ok(Ok((tree, executables)))
        })?;
        Ok(TestBuild { tree, executables, omitted })
    }

    /// Returns true if the copies are below the workspace, and so inherit its cargo configuration.
    fn is_target_in_workspace(&self) -> bool {
        let paths = self.target.canonicalize().ok().zip(self.root.canonicalize().ok());
        paths.is_some_and(|(target, root)| target.starts_with(root))
    }

    /// Calls `build` with the combined sources, and again without the mutants that caused compiler
    /// errors. Adds every omitted mutant to `placed`.
    fn build_combined<T>(
        &self,
        bugs: &[Bug<'_>],
        placed: &mut BTreeMap<String, Placed>,
        build: impl Fn(Overlay) -> Result<Result<T, BuildError>, RunnerError>,
    ) -> Result<(T, BTreeMap<PathBuf, Combined>), RunnerError> {
        let mut by_file: BTreeMap<&Path, Vec<(String, String)>> = BTreeMap::new();
        for bug in bugs {
            match bug.text(&self.root) {
                Ok(text) => by_file.entry(bug.file).or_default().push((bug.name.to_owned(), text)),
                Err(why) => {
                    placed.insert(bug.name.to_owned(), Placed::Unfit(why));
                }
            }
        }
        loop {
            let (overlay, files) = self.combined(&by_file, placed)?;
            let error = match build(overlay)? {
                Ok(built) => return Ok((built, files)),
                Err(error) => error,
            };
            let blamed = error.blamed(&files);
            if blamed.is_empty() {
                let mutant = "the combined mutants".to_owned();
                return Err(RunnerError::Build { mutant, output: error.text() });
            }
            eprint!("{}", error.text());
            for name in blamed {
                by_file.values_mut().for_each(|bugs| bugs.retain(|(other, _)| *other != name));
                placed.insert(
                    name,
                    Placed::Alone("the mutant does not compile in the combined build".to_owned()),
                );
            }
        }
    }

    /// Builds a runner with a single mutant and returns its path.
    ///
    /// # Errors
    /// Returns an error if the mutant does not apply or does not build.
    pub(crate) fn build_alone(&self, bug: &Bug<'_>) -> Result<PathBuf, RunnerError> {
        let text = bug.text(&self.root).map_err(|problem| RunnerError::Malformed {
            path: self.root.join(bug.file),
            problem: format!("{}: {problem}", bug.name),
        })?;
        match self.build("alone", Overlay::from([(bug.file.to_owned(), text)]))? {
            Ok(built) => self.link(&built, Some(bug.name)),
            Err(error) => {
                Err(RunnerError::Build { mutant: bug.name.to_owned(), output: error.text() })
            }
        }
    }

    /// Returns the combined sources, with the switch function added to each mutated crate.
    fn combined(
        &self,
        by_file: &BTreeMap<&Path, Vec<(String, String)>>,
        placed: &mut BTreeMap<String, Placed>,
    ) -> Result<(Overlay, BTreeMap<PathBuf, Combined>), RunnerError> {
        let (mut overlay, mut files) = (Overlay::new(), BTreeMap::new());
        for (file, bugs) in by_file {
            let path = self.root.join(file);
            let mut combined = combine::combine(&read(&path)?, bugs)
                .map_err(|error| RunnerError::Malformed { path, problem: error.to_string() })?;
            for (name, why) in combined.apart.drain(..) {
                placed.insert(name, Placed::Alone(why));
            }
            if !combined.places.is_empty() {
                overlay.insert(file.to_path_buf(), combined.text.clone());
                files.insert(file.to_path_buf(), combined);
            }
        }
        for file in files.keys() {
            let root = self.crate_root(file);
            let text = match overlay.remove(&root) {
                Some(text) => text,
                None => read(&self.root.join(&root))?,
            };
            let switch = combine::switch(PREFIX);
            let text = if text.ends_with(&switch) { text } else { text + &switch };
            overlay.insert(root, text);
        }
        Ok((overlay, files))
    }

    /// Returns the root source file of the crate that contains `file`.
    fn crate_root(&self, file: &Path) -> PathBuf {
        let source = file.ancestors().find(|dir| dir.ends_with("src")).unwrap_or(file);
        let library = source.join("lib.rs");
        if self.root.join(&library).exists() { library } else { source.join("main.rs") }
    }

    /// Updates the copy with the name `copy`, and returns its path.
    fn copy_workspace(&self, copy: &str, overlay: &Overlay) -> Result<PathBuf, RunnerError> {
        if self.root.parent().is_some_and(|parent| parent.ends_with(COPIES)) {
            let problem = "these sources already contain mutants; run the command in a checkout";
            return Err(RunnerError::Malformed {
                path: self.root.clone(),
                problem: problem.into(),
            });
        }
        let tree = self.target.join(COPIES).join(copy);
        for part in PARTS {
            copy_changed(&self.root, &tree, Path::new(part), overlay)?;
        }
        Ok(tree)
    }

    /// Builds a copy of the workspace with `overlay` applied.
    fn build(
        &self,
        copy: &str,
        mut overlay: Overlay,
    ) -> Result<Result<PathBuf, BuildError>, RunnerError> {
        let binary = format!("sim-mutants-{copy}");
        let manifest = read(&self.root.join(MANIFEST))?;
        let manifest =
            format!("{manifest}\n[[bin]]\nname = \"{binary}\"\npath = \"src/main.rs\"\n");
        overlay.insert(MANIFEST.into(), manifest);
        let tree = self.copy_workspace(copy, &overlay)?;
        // Each copy needs its own target directory, because cargo would confuse the artifacts of
        // two copies.
        let target = self.target.join(match copy {
            "all" => "mutants/build".to_owned(),
            copy => format!("mutants/build-{copy}"),
        });
        let profile = std::env::var(PROFILE_VARIABLE).unwrap_or_else(|_| "sim".to_owned());
        let profile_dir = if profile == "dev" { "debug" } else { &profile };
        let mut command = cargo("build", &tree, &target);
        let output = output_of(command.args(["--profile", &profile, "--package", "sim-runner"]))?;
        Ok(match output.status.success() {
            true => Ok(target.join(profile_dir).join(binary)),
            false => Err(BuildError::of(&output)),
        })
    }

    /// Creates a hard link to `built` whose file name activates the mutant `name`, or no mutant for
    /// `None`.
    ///
    /// # Errors
    /// Returns an error if neither a link nor a copy can be created.
    pub(crate) fn link(&self, built: &Path, name: Option<&str>) -> Result<PathBuf, RunnerError> {
        let file = name.map_or_else(|| "sim-runner".to_owned(), |name| format!("{PREFIX}{name}"));
        let program = self.target.join("mutants").join(file);
        let failed = |source| RunnerError::File { path: program.clone(), source };
        std::fs::create_dir_all(self.output_dir()).map_err(failed)?;
        if program.exists() {
            std::fs::remove_file(&program).map_err(failed)?;
        }
        // Some file systems do not support hard links.
        std::fs::hard_link(built, &program)
            .or_else(|_| std::fs::copy(built, &program).map(drop))
            .map_err(failed)?;
        Ok(program)
    }
}

/// Returns an identifier for each of the function `bodies` of `file`.
fn function_ids(file: &Path, bodies: &[usize]) -> Vec<String> {
    bodies.iter().map(|at| format!("{}#{at}", file.display())).collect()
}

/// Returns a cargo command that runs in `tree` and prints JSON.
fn cargo(subcommand: &str, tree: &Path, target: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args([subcommand, "--quiet", "--message-format", "json", "--target-dir"]);
    command.arg(target).current_dir(tree);
    command
}

fn output_of(cargo: &mut Command) -> Result<Output, RunnerError> {
    cargo.output().map_err(|source| RunnerError::File { path: "cargo".into(), source })
}

/// Returns the executables of `programs` that cargo's output lists.
fn test_executables(
    output: &Output,
    programs: &BTreeSet<&TestProgram>,
) -> Vec<(TestProgram, PathBuf)> {
    let parse = |line: &str| {
        let artifact: serde_json::Value = serde_json::from_str(line).ok()?;
        let executable = PathBuf::from(artifact["executable"].as_str()?);
        let source = Path::new(artifact["target"]["src_path"].as_str()?);
        let program = programs.iter().copied().find(|program| source.ends_with(&program.source))?;
        artifact["profile"]["test"].as_bool()?.then(|| (program.clone(), executable))
    };
    String::from_utf8_lossy(&output.stdout).lines().filter_map(parse).collect()
}

/// The output of a failed build.
struct BuildError {
    messages: Vec<Message>,
    stderr: String,
}

/// A compiler diagnostic.
#[derive(Deserialize)]
struct Message {
    level: String,
    rendered: Option<String>,
    spans: Vec<Span>,
}

/// The source location of a diagnostic.
#[derive(Deserialize)]
struct Span {
    file_name: PathBuf,
    byte_start: usize,
    byte_end: usize,
}

impl BuildError {
    fn of(output: &Output) -> Self {
        #[derive(Deserialize)]
        struct Line {
            message: Option<Message>,
        }
        let lines = String::from_utf8_lossy(&output.stdout).into_owned();
        let messages = lines.lines().filter_map(|line| serde_json::from_str::<Line>(line).ok());
        let messages = messages.filter_map(|line| line.message);
        Self {
            messages: messages.filter(|message| message.level == "error").collect(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Returns the mutants whose code contains a compiler error.
    fn blamed(&self, files: &BTreeMap<PathBuf, Combined>) -> Vec<String> {
        let mut names = Vec::new();
        for place in self.messages.iter().flat_map(|message| &message.spans) {
            let Some(combined) = files.get(&place.file_name) else { continue };
            for (range, name) in &combined.places {
                let inside = range.start <= place.byte_start && place.byte_end <= range.end;
                if inside && !names.contains(name) {
                    names.push(name.clone());
                }
            }
        }
        names
    }

    fn text(&self) -> String {
        let rendered: String =
            self.messages.iter().filter_map(|message| message.rendered.as_deref()).collect();
        rendered + &self.stderr
    }
}

/// Synchronizes `part` of the copy with the workspace and the overlay. Unchanged files are not
/// rewritten, so that cargo rebuilds as little as possible.
fn copy_changed(
    root: &Path,
    tree: &Path,
    part: &Path,
    overlay: &Overlay,
) -> Result<(), RunnerError> {
    let (from, to) = (root.join(part), tree.join(part));
    let failed = |source| RunnerError::File { path: from.clone(), source };
    if from.is_dir() {
        std::fs::create_dir_all(&to).map_err(failed)?;
        // Remove files that were deleted from the workspace, because cargo discovers packages by
        // path.
        for old in std::fs::read_dir(&to).map_err(failed)?.flatten() {
            match from.join(old.file_name()).exists() {
                true => {}
                false if old.path().is_dir() => {
                    std::fs::remove_dir_all(old.path()).map_err(failed)?;
                }
                false => std::fs::remove_file(old.path()).map_err(failed)?,
            }
        }
        for entry in std::fs::read_dir(&from).map_err(failed)?.flatten() {
            let name = entry.file_name();
            if name != "target" && name != "node_modules" {
                copy_changed(root, tree, &part.join(name), overlay)?;
            }
        }
        return Ok(());
    }
    let bytes = match overlay.get(part) {
        Some(text) => text.clone().into_bytes(),
        None => std::fs::read(&from).map_err(failed)?,
    };
    if std::fs::read(&to).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    if let Some(dir) = to.parent() {
        std::fs::create_dir_all(dir).map_err(failed)?;
    }
    std::fs::write(&to, bytes).map_err(|source| RunnerError::File { path: to, source })
}

/// Returns the root of the checkout that contains the working directory. Outside a checkout, it
/// returns the directory in which the runner was built, which is a copy for a runner with mutants.
pub(crate) fn workspace_root() -> PathBuf {
    let current = std::env::current_dir().unwrap_or_default();
    let checkout = current.ancestors().find(|dir| dir.join(MANIFEST).exists());
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    checkout.or_else(|| package.ancestors().nth(2)).unwrap_or(package).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_never_the_source_of_a_build() {
        let target = PathBuf::from("/nonexistent/target");
        let builder = MutantBuilder { root: target.join(COPIES).join("all"), target };
        let error = builder.copy_workspace("all", &Overlay::new()).unwrap_err();
        assert!(error.to_string().contains("already contain mutants"), "{error}");
    }
}
