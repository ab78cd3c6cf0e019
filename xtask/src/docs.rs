//! `cargo xtask docs`: generates the pages in `docs/reference/` with `hotfire reference`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::harness::{hotfire, workspace};

const PAGES: [&str; 3] = ["cli", "configuration", "metrics"];

/// Writes all pages.
pub(crate) fn generate() -> Result<()> {
    for (path, text) in render()? {
        fs::create_dir_all(path.parent().expect("a page is inside a directory"))?;
        fs::write(&path, text).with_context(|| format!("failed to write {}", path.display()))?;
        println!("wrote {}", path.display());
    }
    Ok(())
}

/// Fails if a page differs from what [`generate`] would write.
pub(crate) fn check() -> Result<()> {
    for (path, text) in render()? {
        let is_current = fs::read_to_string(&path).is_ok_and(|stored| stored == text);
        ensure!(is_current, "{} is out of date; run `cargo xtask docs`", path.display());
    }
    Ok(())
}

/// Returns the path and the generated text of each page.
fn render() -> Result<Vec<(PathBuf, String)>> {
    let binary = hotfire::binary()?;
    let render_page = |page| {
        let text = workspace::stdout_of(Command::new(&binary).args(["reference", page]))?;
        Ok((workspace::root().join(format!("docs/reference/{page}.md")), text))
    };
    PAGES.into_iter().map(render_page).collect()
}
