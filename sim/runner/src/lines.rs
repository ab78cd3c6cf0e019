//! `cargo sim coverage --lines`: measures which lines of the product the default mix executes.
//!
//! A line is covered if any seed executes any code on it. Every source file of a measured crate is
//! included. Test code is not, because the runner's build does not compile it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde::Serialize;

use crate::cli::LinesOptions;
use crate::error::RunnerError;
use crate::mutant_builder::workspace_root;
use crate::{host, table};

/// The compiler wrapper that instruments the measured crates, relative to the workspace root.
const WRAPPER: &str = "ci/instrument-lines";
/// The number of files in the table of the least covered files.
const FILES_SHOWN: usize = 15;

/// The line counts of a file or a crate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
struct Count {
    lines: u64,
    covered: u64,
}

impl Count {
    fn percent(self) -> f64 {
        self.covered as f64 * 100.0 / self.lines.max(1) as f64
    }

    fn row(self, name: &str) -> Vec<String> {
        let (lines, missed) = (self.lines.to_string(), (self.lines - self.covered).to_string());
        vec![name.to_owned(), lines, missed, format!("{:.1} %", self.percent())]
    }
}

/// The line coverage of the measured crates.
#[derive(Debug, Default, Serialize)]
struct Coverage {
    seeds: u64,
    crates: BTreeMap<String, Count>,
    /// The keys are paths relative to `crates/`.
    files: BTreeMap<String, Count>,
}

impl Coverage {
    /// Counts the lines of `crates` in an LCOV trace file.
    fn parse(lcov: &str, crates: &[&str], seeds: u64) -> Self {
        let crates = crates.iter().map(|name| ((*name).to_owned(), Count::default())).collect();
        let mut coverage = Self { seeds, crates, files: BTreeMap::new() };
        for record in lcov.split("SF:").skip(1) {
            let path = record.lines().next().and_then(|path| path.rsplit_once("crates/"));
            let Some((_, path)) = path else { continue };
            let name = path.split_once("/src/").map_or("", |(name, _)| name);
            let Some(total) = coverage.crates.get_mut(name) else { continue };
            let file = coverage.files.entry(path.to_owned()).or_default();
            for line in record.lines().filter(|line| line.starts_with("DA:")) {
                for count in [&mut *total, &mut *file] {
                    count.lines += 1;
                    count.covered += u64::from(line.split(',').nth(1) != Some("0"));
                }
            }
        }
        coverage
    }

    /// Formats the table of crates and the table of the files with the most missed lines.
    fn tables(&self) -> Vec<String> {
        let heading = |first| [first, "lines", "missed", "covered"].map(str::to_owned).to_vec();
        let mut files: Vec<_> = self.files.iter().collect();
        files.sort_by_key(|(_, count)| std::cmp::Reverse(count.lines - count.covered));
        let mut rows = vec![heading("file")];
        rows.extend(files.iter().take(FILES_SHOWN).map(|(path, count)| count.row(path)));
        rows.extend([Vec::new(), heading("crate")]);
        rows.extend(self.crates.iter().map(|(name, count)| count.row(name)));
        table::align(&rows)
    }

    /// Returns a message for each crate that is below its floor.
    fn missed(&self, floors: &BTreeMap<String, f64>) -> Vec<String> {
        let below = |(name, floor): (&String, &f64)| {
            let percent = self.crates.get(name).map_or(0.0, |count| count.percent());
            (percent < *floor).then(|| {
                format!("{name}: {percent:.1} % of lines were executed; the minimum is {floor} %")
            })
        };
        floors.iter().filter_map(below).collect()
    }
}

/// Measures line coverage over `seeds` seeds. Returns true if all seeds pass and every crate in
/// `floors` reaches its minimum percentage.
///
/// # Errors
/// Returns an error if the LLVM tools are missing, or if the build or a tool fails.
pub(crate) fn measure(
    seeds: u64,
    options: &LinesOptions,
    floors: &BTreeMap<String, f64>,
) -> Result<bool, RunnerError> {
    let (profdata, cov) = (find_llvm_tool("llvm-profdata")?, find_llvm_tool("llvm-cov")?);
    let target = std::env::var_os("CARGO_TARGET_DIR").map(PathBuf::from);
    let target = target.unwrap_or_else(|| workspace_root().join("target"));
    let target = std::path::absolute(&target).map_err(file_error(&target))?;
    let (directory, raw) = (target.join("sim-lines"), target.join("sim-lines/raw"));
    if raw.exists() {
        std::fs::remove_dir_all(&raw).map_err(file_error(&raw))?;
    }
    std::fs::create_dir_all(&raw).map_err(file_error(&raw))?;
    let runner = match &options.runner {
        Some(runner) => std::path::absolute(runner).map_err(file_error(runner))?,
        None => build_runner(&target, &directory)?,
    };

    let mut run = Command::new(&runner);
    run.args(["run", "--shrink-seconds", "0", "--seeds", &seeds.to_string()]);
    run.args(options.jobs.map(|jobs| format!("--jobs={jobs}")));
    // With `%m`, all processes merge their counters into one file.
    run.env("LLVM_PROFILE_FILE", raw.join("%m.profraw"));
    let has_passed = run.status().map_err(file_error(&runner))?.success();

    let profiles = std::fs::read_dir(&raw).map_err(file_error(&raw))?;
    let profiles: Vec<PathBuf> = profiles.flatten().map(|entry| entry.path()).collect();
    if profiles.is_empty() {
        let problem = format!("the runner wrote no profile; build it with {WRAPPER}");
        return Err(RunnerError::Malformed { path: runner, problem });
    }
    let (merged, trace) = (directory.join("lines.profdata"), directory.join("lines.lcov"));
    output(Command::new(profdata).args(["merge", "-sparse", "-o"]).arg(&merged).args(profiles))?;
    let export = ["export", "-format=lcov", "-skip-functions", "-instr-profile"];
    let lcov = output(Command::new(cov).args(export).arg(&merged).arg(&runner))?;
    host::write(&trace, &lcov)?;

    let crates: Vec<&str> = floors.keys().map(String::as_str).collect();
    let coverage = Coverage::parse(&lcov, &crates, seeds);
    if let Some(path) = &options.json {
        host::write(path, &serde_json::to_string(&coverage).expect("counts are serializable"))?;
    }
    println!();
    let missed = coverage.missed(floors);
    coverage.tables().iter().chain(&missed).for_each(|line| println!("{line}"));
    println!("the execution count of each line is in {}", trace.display());
    if !has_passed {
        println!("the run failed; its report is above the tables");
    }
    Ok(has_passed && missed.is_empty())
}

/// Builds the instrumented runner and returns the path of a copy in `directory`. The copy is needed
/// because the next `cargo sim` replaces the binary that Cargo built.
fn build_runner(target: &Path, directory: &Path) -> Result<PathBuf, RunnerError> {
    let mut build = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build
        .args(["build", "--profile", "sim", "--package", "sim-runner", "--target-dir"])
        .arg(target);
    build.env("RUSTC_WORKSPACE_WRAPPER", workspace_root().join(WRAPPER));
    output(build.current_dir(workspace_root()))?;
    let (built, copy) = (target.join("sim/sim-runner"), directory.join("sim-runner"));
    std::fs::copy(&built, &copy).map_err(file_error(&built))?;
    Ok(copy)
}

/// Finds an LLVM tool of the compiler's LLVM version, which determines the format of the profiles.
fn find_llvm_tool(name: &str) -> Result<PathBuf, RunnerError> {
    let rustc = |arguments: &[&str]| {
        let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
        output(Command::new(rustc).args(arguments).current_dir(workspace_root()))
    };
    let version = rustc(&["-vV"])?;
    let llvm = version.lines().find_map(|line| line.strip_prefix("LLVM version: "));
    let major = llvm.and_then(|version| version.split('.').next()).unwrap_or_default();
    let libraries = PathBuf::from(rustc(&["--print", "target-libdir"])?.trim());
    let candidates = [libraries.with_file_name("bin").join(name), format!("{name}-{major}").into()];
    let runs = |tool: &PathBuf| Command::new(tool).arg("--version").output().is_ok();
    candidates.into_iter().find(runs).ok_or_else(|| RunnerError::Tool {
        program: name.to_owned(),
        problem: format!(
            "not installed; run `rustup component add llvm-tools` or `apt install llvm-{major}`"
        ),
    })
}

/// Runs `command` and returns its standard output. Its error output goes to the terminal.
fn output(command: &mut Command) -> Result<String, RunnerError> {
    let problem = match command.stderr(Stdio::inherit()).output() {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Ok(output) => output.status.to_string(),
        Err(error) => error.to_string(),
    };
    Err(RunnerError::Tool { program: command.get_program().display().to_string(), problem })
}

fn file_error(path: &Path) -> impl FnOnce(std::io::Error) -> RunnerError {
    move |source| RunnerError::File { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LCOV: &str = "SF:/w/crates/ha/src/a.rs\nDA:1,10\nDA:2,0\nend_of_record\n\
        SF:/w/crates/ha/src/b/c.rs\nDA:1,1\nDA:7,2\nend_of_record\n\
        SF:/w/crates/web/src/a.rs\nDA:1,0\nend_of_record\n\
        SF:/w/sim/runner/src/main.rs\nDA:1,0\nend_of_record\n";

    #[test]
    fn only_the_lines_of_measured_crates_are_counted() {
        let coverage = Coverage::parse(LCOV, &["ha"], 1);
        assert_eq!(coverage.crates, [("ha".to_owned(), Count { lines: 4, covered: 3 })].into());
        assert_eq!(coverage.files.keys().collect::<Vec<_>>(), ["ha/src/a.rs", "ha/src/b/c.rs"]);
        assert_eq!(coverage.tables()[1], "ha/src/a.rs        2       1   50.0 %");
    }

    #[test]
    fn a_crate_below_its_floor_or_without_a_profile_is_reported() {
        let coverage = Coverage::parse(LCOV, &["ha", "store"], 1);
        let missed = |name: &str, floor| coverage.missed(&[(name.to_owned(), floor)].into());
        assert!(missed("ha", 75.0).is_empty());
        assert_eq!(missed("ha", 76.0), ["ha: 75.0 % of lines were executed; the minimum is 76 %"]);
        assert_eq!(missed("store", 1.0).len(), 1);
    }
}
