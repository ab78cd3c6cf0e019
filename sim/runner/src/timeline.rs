//! `cargo sim timeline`: renders one run as an HTML page.

use std::path::Path;

use crate::cli::TimelineOptions;
use crate::entry;
use crate::error::RunnerError;
use crate::host::this_program;
use crate::process;

/// Replays the selected run and writes its timeline. A failing run is not an error, because
/// inspecting failures is the purpose of this command.
///
/// # Errors
/// Returns an error if the scenario or input file is invalid, or the page cannot be written.
pub(crate) fn timeline(options: &TimelineOptions) -> Result<bool, RunnerError> {
    let job = options.which.job();
    // Report an invalid scenario or file here instead of in a child process.
    entry::plan_of(&job)?;
    let page = options.output.as_path();
    if page.extension().is_none_or(|ending| ending != "html") {
        let problem = "the timeline's file name must end in .html".to_owned();
        return Err(RunnerError::Malformed { path: page.to_owned(), problem });
    }
    let outcome = process::run(&this_program()?, &job, Some(page), &[]);
    let verdict = match outcome.broken.first() {
        None => "passed".to_owned(),
        Some(broken) => format!("FAILED: {} {}", broken.id, broken.sentence),
    };
    println!("{job} {verdict}");
    println!("  hash {}", outcome.hash);
    if !page.exists() {
        let problem = "the run ended before its timeline was written".to_owned();
        return Err(RunnerError::Malformed { path: page.to_owned(), problem });
    }
    println!("  timeline: {} (open it in a browser; it works offline)", shown(page));
    Ok(true)
}

/// Returns the absolute path of `page`, or the given path if it cannot be resolved.
fn shown(page: &Path) -> String {
    page.canonicalize().unwrap_or_else(|_| page.to_owned()).display().to_string()
}
