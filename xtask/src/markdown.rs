//! Finds the headings and the fenced code blocks of a Markdown page.

use anyhow::{Result, ensure};

/// The opening or closing line of a fenced code block.
struct Fence<'a> {
    indent: usize,
    marker: &'a str,
    info: &'a str,
}

impl<'a> Fence<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let text = line.trim_start_matches(' ');
        let symbol = text.chars().next().filter(|symbol| matches!(symbol, '`' | '~'))?;
        let (marker, info) = text.split_at(text.len() - text.trim_start_matches(symbol).len());
        let fence = Self { indent: line.len() - text.len(), marker, info: info.trim() };
        (marker.len() >= 3 && !info.contains('`')).then_some(fence)
    }

    fn closes(&self, opening: &Self) -> bool {
        self.marker.starts_with(opening.marker) && self.info.is_empty()
    }
}

/// A line of a page.
pub(crate) enum Line<'a> {
    /// The title of a section.
    Heading(&'a str),
    /// A block's info string, and one of its lines without the block's indentation.
    Code(&'a str, &'a str),
    Other,
}

/// Classifies every line of `markdown`.
pub(crate) fn parse(markdown: &str) -> Result<Vec<Line<'_>>> {
    let mut lines = Vec::new();
    let mut open = None;
    for line in markdown.lines() {
        let mut parsed = Line::Other;
        match (&open, Fence::parse(line)) {
            (None, None) if line.starts_with('#') => {
                parsed = Line::Heading(line.trim_start_matches('#').trim());
            }
            (None, fence) => open = fence,
            (Some(opening), Some(fence)) if fence.closes(opening) => open = None,
            (Some(Fence { info, indent, .. }), _) => {
                let spaces = line.len() - line.trim_start_matches(' ').len();
                parsed = Line::Code(info, &line[spaces.min(*indent)..]);
            }
        }
        lines.push(parsed);
    }
    ensure!(open.is_none(), "a code block is not closed");
    Ok(lines)
}
