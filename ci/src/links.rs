//! Checks that every relative link and anchor in the Markdown files resolves.
//!
//! The check covers inline links, images, reference definitions, and HTML `href` and `src`
//! attributes. It ignores code and URLs with a scheme. Headings get the anchors that GitHub assigns.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Directories that contain build output or third-party files.
const SKIPPED: [&str; 3] = [".git", "target", "node_modules"];

/// Returns one message for each broken link in the Markdown files under `root`.
///
/// # Panics
/// Panics if a directory or a Markdown file cannot be read.
pub fn violations(root: &Path) -> Vec<String> {
    let mut violations = Vec::new();
    for file in markdown_files(root) {
        let name = file.strip_prefix(root).unwrap_or(&file).display();
        for (number, line) in prose_lines(&read(&file)) {
            for target in targets(&without_code_spans(line)) {
                if let Err(problem) = resolve(root, &file, target) {
                    violations.push(format!("{name}:{number}: {target}: {problem}"));
                }
            }
        }
    }
    violations
}

fn resolve(root: &Path, file: &Path, target: &str) -> Result<(), &'static str> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    if path.contains(':') {
        return Ok(());
    }
    let path = match path.strip_prefix('/') {
        Some(path) => root.join(path),
        None if path.is_empty() => file.to_owned(),
        None => file.parent().unwrap_or(root).join(path),
    };
    if !path.exists() {
        return Err("no such file");
    }
    if !anchor.is_empty() && is_markdown(&path) && !anchors(&read(&path)).contains(anchor) {
        return Err("no such anchor");
    }
    Ok(())
}

/// Returns the lines outside fenced code blocks, with their line numbers.
fn prose_lines(text: &str) -> Vec<(usize, &str)> {
    let (mut lines, mut open_fence) = (Vec::new(), None);
    for (number, line) in (1..).zip(text.lines()) {
        let trimmed = line.trim();
        let info = trimmed.trim_start_matches(['`', '~']);
        let marker = &trimmed[..trimmed.len() - info.len()];
        match open_fence {
            Some(open) if marker.starts_with(open) && info.is_empty() => open_fence = None,
            Some(_) => {}
            None if marker.len() >= 3 && !info.contains('`') => open_fence = Some(marker),
            None => lines.push((number, line)),
        }
    }
    lines
}

/// Removes the code spans that open and close within `line`.
fn without_code_spans(line: &str) -> String {
    let (mut prose, mut rest) = (String::new(), line);
    while let Some(start) = rest.find('`') {
        let code = rest[start..].trim_start_matches('`');
        let delimiter = &rest[start..rest.len() - code.len()];
        prose.push_str(&rest[..start]);
        rest = code.split_once(delimiter).map_or(code, |(_, after)| after);
    }
    prose + rest
}

fn targets(line: &str) -> Vec<&str> {
    let definition = line.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let definition = definition.filter(|(label, _)| !label.starts_with('^'));
    let links = delimited(line, "](", ')').chain(definition.and_then(|it| it.1.strip_prefix(": ")));
    // A title may follow the target.
    let links = links.filter_map(|link| link.split_whitespace().next());
    links.chain(delimited(line, " href=\"", '"')).chain(delimited(line, " src=\"", '"')).collect()
}

fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose_lines(text) {
        let explicit = delimited(line, " id=\"", '"').chain(delimited(line, " name=\"", '"'));
        anchors.extend(explicit.map(str::to_owned));
        let title =
            line.strip_prefix('#').and_then(|it| it.trim_start_matches('#').strip_prefix(' '));
        if let Some(slug) = title.map(slug) {
            // Repeated headings get the suffixes -1, -2 and so on.
            let (mut anchor, mut repeats) = (slug.clone(), 0);
            while !anchors.insert(anchor) {
                repeats += 1;
                anchor = format!("{slug}-{repeats}");
            }
        }
    }
    anchors
}

/// Converts a heading to its anchor: lower case, without punctuation, with hyphens for spaces.
fn slug(title: &str) -> String {
    let mut text = title.trim().to_owned();
    for target in delimited(title, "](", ')') {
        text = text.replace(&format!("]({target})"), "");
    }
    let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, '-' | '_');
    text.to_lowercase().replace(' ', "-").chars().filter(is_kept).collect()
}

/// Returns each part of `line` that lies between `start` and the next `end`.
fn delimited<'a>(line: &'a str, start: &'a str, end: char) -> impl Iterator<Item = &'a str> {
    line.split(start).skip(1).filter_map(move |rest| Some(rest.split_once(end)?.0))
}

fn markdown_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut files = Vec::new();
    for entry in entries.flatten().filter(|it| !SKIPPED.iter().any(|name| it.file_name() == *name))
    {
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.extend(markdown_files(&path));
        } else if is_markdown(&path) {
            files.push(path);
        }
    }
    files.sort();
    files
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
