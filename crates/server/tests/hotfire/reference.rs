//! Verifies that the generated pages in `docs/reference/` are up to date and complete.

use std::path::{Path, PathBuf};
use std::process::Command;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn generate(page: &str, environment: &[(&str, &str)]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotfire"));
    let output =
        command.args(["reference", page]).envs(environment.iter().copied()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn assert_up_to_date(page: &str, generated: &str) {
    let path = format!("docs/reference/{page}.md");
    let committed = std::fs::read_to_string(repository().join(&path)).unwrap_or_default();
    assert!(
        committed == generated,
        "{path} is out of date; regenerate it with:\n\n    cargo run -q -p hotfire -- reference \
         {page} > {path}\n"
    );
}

/// Returns the contents of all files under `dir`.
fn read_sources(dir: &Path) -> String {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => read_sources(&path),
        false => std::fs::read_to_string(path).unwrap(),
    };
    paths.map(read).collect()
}

#[test]
fn cli_reference_is_up_to_date() {
    let page = generate("cli", &[]);
    assert!(page.contains("### hotfire replica status") && !page.contains("hotfire group status"));
    assert_up_to_date("cli", &page);
}

#[test]
fn configuration_reference_is_up_to_date() {
    assert_up_to_date("configuration", &generate("configuration", &[]));
}

#[test]
fn metrics_reference_is_complete_and_up_to_date() {
    let page = generate("metrics", &[]);
    // The generator sees only the metrics that its traffic triggers, so compare the page with the
    // names in the broker's source.
    let sources = ["node/metrics", "base/counters"]
        .map(|it| read_sources(&repository().join("crates/broker/src").join(it)))
        .concat();
    let is_metric = |text: &&str| {
        (text.starts_with("rocketmq_") || text.starts_with("hotfire_"))
            && text.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
            && !text.ends_with('_')
    };
    let names: Vec<&str> = sources.split('"').filter(is_metric).collect();
    assert!(!names.is_empty(), "found no metric names in the broker's source");
    for name in names {
        assert!(
            page.contains(&format!("`{name}`")),
            "{name} is missing; make crates/server/src/cmd/reference/metrics.rs trigger it"
        );
    }
    assert_up_to_date("metrics", &page);
}

#[test]
fn pages_do_not_depend_on_the_environment() {
    let other = [("HOME", "/nonexistent"), ("COLUMNS", "40"), ("CLICOLOR_FORCE", "1")];
    for page in ["cli", "configuration"] {
        assert!(generate(page, &other) == generate(page, &[]), "{page}");
    }
}
