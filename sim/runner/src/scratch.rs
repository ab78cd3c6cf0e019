//! Copies of the workspace in which bugs are put: one that holds all of them asleep, and one for
//! those that have to be built alone.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use crate::combine::{self, Combined};
use crate::error::RunnerError;

/// What is copied; nothing else belongs to a build of the runner.
const PARTS: [&str; 9] = [
    "Cargo.toml",
    "Cargo.lock",
    ".cargo",
    "crates",
    "sim",
    "workloads",
    "invariants",
    "ci",
    "seeds",
];

/// The runner's manifest. In a copy its binary has a name of its own.
const MANIFEST: &str = "sim/runner/Cargo.toml";

/// What the names of runners with a bug begin with; the bug's follows.
const PREFIX: &str = "sim-runner-";

/// One change of a text.
#[derive(Debug, Deserialize)]
pub(crate) struct Edit {
    /// The text to replace; it stands exactly once in the file.
    find: String,
    /// What to put there.
    replace: String,
}

impl Edit {
    /// The text with all these changes.
    ///
    /// # Errors
    /// What is wrong when a text to replace does not stand exactly once.
    pub(crate) fn all<'a>(
        edits: impl IntoIterator<Item = &'a Edit>,
        text: &str,
    ) -> Result<String, String> {
        let mut changed = text.to_owned();
        for Edit { find, replace } in edits {
            let times = text.matches(find).count();
            if times != 1 {
                return Err(format!("`{find}` stands {times} times here, not once"));
            }
            changed = changed.replacen(find, replace, 1);
        }
        Ok(changed)
    }
}

/// A bug to put into the product.
pub(crate) struct Bug<'a> {
    /// Its name, which no other has.
    pub(crate) name: &'a str,
    /// The file, from the workspace's root.
    pub(crate) file: &'a Path,
    /// What to change there.
    pub(crate) edits: Vec<&'a Edit>,
}

impl Bug<'_> {
    /// The whole text of its file with the bug.
    fn text(&self, root: &Path) -> Result<String, String> {
        let text = read(&root.join(self.file)).map_err(|error| error.to_string())?;
        Edit::all(self.edits.iter().copied(), &text)
            .map_err(|problem| format!("{}: {problem}", self.file.display()))
    }
}

/// What came of putting a bug beside the others.
pub(crate) enum Placed {
    /// The runner that has it awake.
    Ready(PathBuf),
    /// It has to be built alone, and why.
    Alone(String),
    /// There is no such text in the tree, or no such file.
    Unfit(String),
}

/// Texts in place of those of the workspace, by their path from the root.
type Overlay = BTreeMap<PathBuf, String>;

/// The copies.
pub(crate) struct Scratch {
    root: PathBuf,
    target: PathBuf,
}

impl Scratch {
    /// Copies of the workspace at this root, below its target directory.
    pub(crate) fn new(root: &Path) -> Self {
        let target = std::env::var_os("CARGO_TARGET_DIR")
            .map_or_else(|| root.join("target"), |target| root.join(target));
        Self { root: root.to_owned(), target }
    }

    /// The runner in which all bugs are asleep, once it is built.
    pub(crate) fn asleep(&self) -> PathBuf {
        self.target.join("mutants/sim-runner")
    }

    /// Builds one runner that holds all these bugs, and gives each a program in which it is awake.
    ///
    /// # Errors
    /// When a file cannot be read or written, or the copy does not build and no bug is to blame.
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
        let built = loop {
            let (overlay, files) = self.combined(&by_file, &mut placed)?;
            let error = match self.build("all", overlay)? {
                Ok(built) => break built,
                Err(error) => error,
            };
            let blamed = error.blamed(&files);
            if blamed.is_empty() {
                let mutant = "all mutants asleep".to_owned();
                return Err(RunnerError::Build { mutant, output: error.text() });
            }
            for name in blamed {
                by_file.values_mut().for_each(|bugs| bugs.retain(|(other, _)| *other != name));
                placed
                    .insert(name, Placed::Alone("it does not build beside the others".to_owned()));
            }
        };
        self.link(&built, None)?;
        for (name, _) in by_file.into_values().flatten() {
            if let Entry::Vacant(entry) = placed.entry(name) {
                let program = self.link(&built, Some(entry.key()))?;
                entry.insert(Placed::Ready(program));
            }
        }
        Ok(placed)
    }

    /// Builds the runner with one bug alone, and gives its path.
    ///
    /// # Errors
    /// When the text to replace is not there, or the changed tree does not build.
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

    /// The texts that hold the bugs, and the switch in the crates that need one.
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

    /// The file in which a file's crate begins.
    fn crate_root(&self, file: &Path) -> PathBuf {
        let source = file.ancestors().find(|dir| dir.ends_with("src")).unwrap_or(file);
        let library = source.join("lib.rs");
        if self.root.join(&library).exists() { library } else { source.join("main.rs") }
    }

    /// Builds a copy of the workspace with these texts in it.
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
        // Of its own: cargo takes two trees for the same one, and the objects of one for the other's.
        let target = self.target.join(match copy {
            "all" => "mutants/build".to_owned(),
            copy => format!("mutants/build-{copy}"),
        });
        let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
            .args(["build", "--quiet", "--profile", "sim", "--package", "sim-runner"])
            .args(["--message-format", "json", "--target-dir"])
            .arg(&target)
            // It runs for minutes and is built for as long: what it fails on is replayed with the tree's own.
            .env("CARGO_PROFILE_SIM_DEBUG", "false")
            .env("CARGO_PROFILE_SIM_OPT_LEVEL", "2")
            .current_dir(&tree)
            .output()
            .map_err(|source| RunnerError::File { path: "cargo".into(), source })?;
        Ok(match output.status.success() {
            true => Ok(target.join("sim").join(binary)),
            false => Err(BuildError::of(&output)),
        })
    }

    /// A program of this bug's name; without one, all are asleep in it. It shares its bytes with the
    /// others of one build.
    fn link(&self, built: &Path, name: Option<&str>) -> Result<PathBuf, RunnerError> {
        let file = name.map_or_else(|| "sim-runner".to_owned(), |name| format!("{PREFIX}{name}"));
        let program = self.target.join("mutants").join(file);
        let failed = |source| RunnerError::File { path: program.clone(), source };
        if program.exists() {
            std::fs::remove_file(&program).map_err(failed)?;
        }
        // Some file systems know no links.
        std::fs::hard_link(built, &program)
            .or_else(|_| std::fs::copy(built, &program).map(drop))
            .map_err(failed)?;
        Ok(program)
    }
}

/// Why a copy does not build.
struct BuildError {
    messages: Vec<Message>,
    stderr: String,
}

/// What the compiler says is wrong.
#[derive(Deserialize)]
struct Message {
    level: String,
    rendered: Option<String>,
    spans: Vec<Place>,
}

/// Where it is wrong.
#[derive(Deserialize)]
struct Place {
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

    /// The bugs in whose texts something is wrong.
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

/// Makes a part of the copy like the workspace with the overlay. What has not changed since the last
/// time is left alone, so that cargo builds no more than it must.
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
        // What is gone from the workspace goes here, too: cargo finds packages by their place.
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

/// Where the workspace stands: its sources are copied, its `seeds/` are run.
pub(crate) fn workspace_root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).unwrap_or(here).to_owned()
}
