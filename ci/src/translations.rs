//! Checks that each Chinese page has the code blocks of its English page, in the same order.
//!
//! CI runs the commands of the English pages, so equal blocks extend those tests to the Chinese
//! pages. `docs/zh-CN/PAGE` translates `docs/PAGE`, and `NAME.zh-CN.md` translates `NAME.md`.
//! Only the comments of shell blocks may be translated, because they explain the quick start.

use std::path::{Path, PathBuf};

use crate::markdown::{self, Block, Line, Page};

const LOCALE: &str = "zh-CN";

/// The languages of the blocks whose comments may be translated.
const SHELLS: [&str; 2] = ["sh", "bash"];

/// Returns one message for each Chinese page under `root` that has other code blocks than its
/// English page, or that has no English page.
///
/// # Panics
/// Panics if a directory or a Markdown file cannot be read.
pub fn violations(root: &Path) -> Vec<String> {
    let files = markdown::files(root);
    let pages = files.iter().filter_map(|file| file.strip_prefix(root).ok());
    pages.filter_map(|page| violation(root, page, &english_page(page)?)).collect()
}

/// Returns the path of the page that `page` translates, or `None` if `page` is not Chinese.
fn english_page(page: &Path) -> Option<PathBuf> {
    let mut english: PathBuf = page.iter().filter(|part| *part != LOCALE).collect();
    let name = page.file_name()?.to_string_lossy();
    if let Some(stem) = name.strip_suffix(&format!(".{LOCALE}.md")) {
        english.set_file_name(format!("{stem}.md"));
    }
    (english != page).then_some(english)
}

/// Describes the first difference between the code blocks of two pages.
fn violation(root: &Path, chinese_page: &Path, english_page: &Path) -> Option<String> {
    let chinese = chinese_page.display();
    let english = english_page.display();
    if !root.join(english_page).is_file() {
        return Some(format!(
            "{chinese}: its English page {english} does not exist; \
             add that page, or move or delete the Chinese page"
        ));
    }
    let chinese_text = markdown::read(&root.join(chinese_page));
    let english_text = markdown::read(&root.join(english_page));
    let translated = Page::parse(&chinese_text).blocks;
    let originals = Page::parse(&english_text).blocks;

    let mut pairs = translated.iter().zip(&originals);
    let difference = pairs.find_map(|(block, original)| first_difference(block, original));
    let problem = if let Some((found, expected)) = difference {
        format!(
            "{chinese}:{}: the code differs from {english}:{}\n  English: {:?}\n  Chinese: {:?}",
            found.number, expected.number, expected.text, found.text
        )
    } else if let Some(missing) = originals.get(translated.len()) {
        let end = chinese_text.lines().count();
        let start = missing.lines[0].number;
        format!("{chinese}:{end}: the page ends without the code block at {english}:{start}")
    } else {
        let start = translated.get(originals.len())?.lines[0].number;
        format!("{chinese}:{start}: {english} lacks this code block")
    };
    Some(format!(
        "{problem}\n  Give both pages the same code blocks in the same order (here {} English and \
         {} Chinese), and update the Chinese text around them. CI tests the English blocks.",
        originals.len(),
        translated.len()
    ))
}

/// Returns the first line of `block` that differs from `original`, and the line that it replaces.
fn first_difference<'a>(block: &Block<'a>, original: &Block<'a>) -> Option<(Line<'a>, Line<'a>)> {
    let is_shell = SHELLS.contains(&original.language);
    let is_allowed = |found: &str, expected: &str| {
        found == expected || (is_shell && translates_comment(found, expected))
    };
    let mut pairs = block.lines.iter().copied().zip(original.lines.iter().copied());
    let difference = pairs.find(|(found, expected)| !is_allowed(found.text, expected.text));
    if difference.is_none() && block.lines.len() != original.lines.len() {
        // The shorter block has no closing fence.
        return Some((*block.lines.last()?, *original.lines.last()?));
    }
    difference
}

/// Returns true if both lines have the same command, and `chinese` has a translated comment.
fn translates_comment(chinese: &str, english: &str) -> bool {
    let Some((command, comment)) = split_comment(chinese) else { return false };
    !comment.is_ascii() && split_comment(english).is_some_and(|(original, _)| original == command)
}

/// Splits a line of a shell script into its command and its comment. Returns `None` if the command
/// contains a quote, because the `#` could then be part of a string.
fn split_comment(line: &str) -> Option<(&str, &str)> {
    let (command, comment) = line.split_once("# ")?;
    let starts_word = command.is_empty() || command.ends_with(' ');
    (starts_word && !command.contains(['"', '\''])).then_some((command, comment))
}
