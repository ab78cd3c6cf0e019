//! Finds the Markdown files of a source tree, and splits a page into prose and fenced code blocks.

use std::fs;
use std::path::{Path, PathBuf};

/// Directories that contain build output or third-party files.
const SKIPPED: [&str; 3] = [".git", "target", "node_modules"];

/// A line of a page, without its line ending.
#[derive(Clone, Copy)]
pub(crate) struct Line<'a> {
    pub(crate) number: usize,
    pub(crate) text: &'a str,
}

/// A fenced code block.
pub(crate) struct Block<'a> {
    /// The text after the opening fence, such as `sh`.
    pub(crate) language: &'a str,
    /// The block's lines, including its fences.
    pub(crate) lines: Vec<Line<'a>>,
}

/// The parts of a page, in order.
#[derive(Default)]
pub(crate) struct Page<'a> {
    pub(crate) prose: Vec<Line<'a>>,
    pub(crate) blocks: Vec<Block<'a>>,
}

impl<'a> Page<'a> {
    /// Splits `text`, whose lines may end in LF or CRLF. An unclosed block ends with the page.
    pub(crate) fn parse(text: &'a str) -> Self {
        let mut page = Self::default();
        let mut lines = (1..).zip(text.lines()).map(|(number, text)| Line { number, text });
        while let Some(first) = lines.next() {
            let Some((opening, language)) = fence(first.text) else {
                page.prose.push(first);
                continue;
            };
            let mut block = Block { language, lines: vec![first] };
            for line in lines.by_ref() {
                block.lines.push(line);
                if matches!(fence(line.text), Some((marker, "")) if marker.starts_with(opening)) {
                    break;
                }
            }
            page.blocks.push(block);
        }
        page
    }
}

/// Returns the marker and the text after it, if `line` is a fence.
fn fence(line: &str) -> Option<(&str, &str)> {
    let trimmed = line.trim();
    let info = trimmed.trim_start_matches(['`', '~']);
    let marker = &trimmed[..trimmed.len() - info.len()];
    (marker.len() >= 3 && !info.contains('`')).then_some((marker, info))
}

/// Returns the Markdown files under `dir`, sorted by path.
pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut paths = Vec::new();
    for entry in entries.flatten() {
        if SKIPPED.iter().any(|name| entry.file_name() == *name) {
            continue;
        }
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            paths.extend(files(&path));
        } else if is_markdown(&path) {
            paths.push(path);
        }
    }
    paths.sort();
    paths
}

pub(crate) fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

pub(crate) fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
