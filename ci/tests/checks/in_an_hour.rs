//! Checks that the source text quoted in `docs/internals/simulation/in-an-hour.md` still exists.

#![expect(clippy::disallowed_methods, reason = "the test reads the source tree from disk")]

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("ci/ has a parent").to_owned()
}

/// Returns the file and the quoted text of each step that is marked `edit=FILE before="TEXT"`.
fn edits(page: &str) -> Vec<(String, String)> {
    let steps = page.lines().filter_map(|line| line.strip_prefix("```rust edit="));
    steps
        .filter_map(|step| {
            let (file, quote) = step.split_once(" before=\"")?;
            Some((file.to_owned(), quote.strip_suffix('"')?.replace("\\\"", "\"")))
        })
        .collect()
}

#[test]
fn every_step_quotes_source_text_that_occurs_once() {
    let page = std::fs::read_to_string(root().join("docs/internals/simulation/in-an-hour.md"));
    let edits = edits(&page.expect("the page can be read"));
    assert!(edits.len() > 5, "found only {} steps; has their format changed?", edits.len());
    for (file, quote) in edits {
        let text = std::fs::read_to_string(root().join(&file));
        let text = text.unwrap_or_else(|error| panic!("{file}: {error}"));
        let found = text.matches(&quote).count();
        assert_eq!(found, 1, "{file}: `{quote}` occurs {found} times; update the step in the page");
    }
}
