//! Builds mutants in copies of the workspace: one copy that contains all combinable mutants, and
//! one for mutants that must be built separately.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use crate::combine::{self, Combined};
use crate::error::RunnerError;

/// The paths to copy. Building the runner needs nothing else.
const PARTS: [&str; 10] = [
    "Cargo.toml",
    "Cargo.lock",
    ".cargo",
    "crates",
    "sim",
    "workloads",
    "invariants",
    "ci",
    "seeds",
    "xtask",
];

/// The runner's manifest. Each copy gives the binary a different name.
const MANIFEST: &str = "sim/runner/Cargo.toml";

/// The file name prefix of a mutant's runner binary. The mutant's name follows it.
const PREFIX: &str = "sim-runner-";

/// The environment variable that selects a cargo profile other than `sim`.
const PROFILE_VARIABLE: &str = "HOTFIRE_MUTANT_PROFILE";

/// A search-and-replace edit of a source file.
#[derive(Debug, PartialEq, Deserialize)]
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
pub(crate) enum Placed {
    /// The mutant was built and is active in `program`. `functions` identifies the mutated bodies.
    Ready { program: PathBuf, functions: Vec<String> },
    /// The mutant must be built separately, for this reason.
    Alone(String),
    /// The mutant does not apply, because its file or its search string does not match.
    Unfit(String),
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
        let mut by_file: BTreeMap<&Path, Vec<(String, String)>> = BTreeMap::new();
        for bug in bugs {
            match bug.text(&self.root) {
                Ok(text) => by_file.entry(bug.file).or_default().push((bug.name.to_owned(), text)),
                Err(why) => {
                    placed.insert(bug.name.to_owned(), Placed::Unfit(why));
                }
            }
        }
        let (built, files) = loop {
            let (overlay, files) = self.combined(&by_file, &mut placed)?;
            let error = match self.build("all", overlay)? {
                Ok(built) => break (built, files),
                Err(error) => error,
            };
            let blamed = error.blamed(&files);
            if blamed.is_empty() {
                let mutant = "the combined mutant runner".to_owned();
                return Err(RunnerError::Build { mutant, output: error.text() });
            }
            for name in blamed {
                by_file.values_mut().for_each(|bugs| bugs.retain(|(other, _)| *other != name));
                placed.insert(
                    name,
                    Placed::Alone("the mutant does not compile in the combined build".to_owned()),
                );
            }
        };
        self.link(&built, None)?;
        for (file, combined) in files {
            for (name, bodies) in combined.functions {
                let program = self.link(&built, Some(&name))?;
                let functions =
                    bodies.iter().map(|at| format!("{}#{at}", file.display())).collect();
                placed.insert(name, Placed::Ready { program, functions });
            }
        }
        Ok(placed)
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

    /// Builds a copy of the workspace with `overlay` applied.
    fn build(
        &self,
        copy: &str,
        mut overlay: Overlay,
    ) -> Result<Result<PathBuf, BuildError>, RunnerError> {
        let tree = self.target.join("mutants/tree").join(copy);
        let binary = format!("sim-mutants-{copy}");
        let manifest = read(&self.root.join(MANIFEST))?;
        let manifest =
            format!("{manifest}\n[[bin]]\nname = \"{binary}\"\npath = \"src/main.rs\"\n");
        overlay.insert(MANIFEST.into(), manifest);
        for part in PARTS {
            copy_changed(&self.root, &tree, Path::new(part), &overlay)?;
        }
        // Each copy needs its own target directory, because cargo would confuse the artifacts of
        // two copies.
        let target = self.target.join(match copy {
            "all" => "mutants/build".to_owned(),
            copy => format!("mutants/build-{copy}"),
        });
        let profile = std::env::var(PROFILE_VARIABLE).unwrap_or_else(|_| "sim".to_owned());
        let profile_dir = if profile == "dev" { "debug" } else { &profile };
        let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
            .args(["build", "--quiet", "--profile", &profile, "--package", "sim-runner"])
            .args(["--message-format", "json", "--target-dir"])
            .arg(&target)
            .current_dir(&tree)
            .output()
            .map_err(|source| RunnerError::File { path: "cargo".into(), source })?;
        Ok(match output.status.success() {
            true => Ok(target.join(profile_dir).join(binary)),
            false => Err(BuildError::of(&output)),
        })
    }

    /// Creates a hard link to `built` whose file name activates the mutant `name`, or no mutant for
    /// `None`.
    fn link(&self, built: &Path, name: Option<&str>) -> Result<PathBuf, RunnerError> {
        let file = name.map_or_else(|| "sim-runner".to_owned(), |name| format!("{PREFIX}{name}"));
        let program = self.target.join("mutants").join(file);
        let failed = |source| RunnerError::File { path: program.clone(), source };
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
    fn of(output: &std::process::Output) -> Self {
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

fn read(path: &Path) -> Result<String, RunnerError> {
    std::fs::read_to_string(path)
        .map_err(|source| RunnerError::File { path: path.to_owned(), source })
}

/// Returns the root directory of the workspace in which the runner was built.
pub(crate) fn workspace_root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here).to_owned()
}
