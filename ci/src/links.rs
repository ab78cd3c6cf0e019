//! Checks that every relative link and anchor in the Markdown files resolves.
//!
//! The check covers inline links, images, reference definitions, and HTML `href` and `src`
//! attributes. It ignores code and URLs with a scheme. Headings get the anchors that GitHub assigns.

use std::collections::BTreeSet;
use std::path::Path;

use crate::markdown::{self, Line, Page, is_markdown, read};

/// Returns one message for each broken link in the Markdown files under `root`.
///
/// # Panics
/// Panics if a directory or a Markdown file cannot be read.
pub fn violations(root: &Path) -> Vec<String> {
    let mut violations = Vec::new();
    for file in markdown::files(root) {
        let name = file.strip_prefix(root).unwrap_or(&file).display();
        for Line { number, text } in Page::parse(&read(&file)).prose {
            for target in targets(&without_code_spans(text)) {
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
    for Line { text: line, .. } in Page::parse(text).prose {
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
