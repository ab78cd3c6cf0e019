//! `cargo xtask tutorial`, `guide` and `sections`: test the commands of Markdown pages.
//!
//! The fenced blocks of a page whose info string is exactly `sh` form one Bash script. The script
//! runs in an empty directory, which is also its `HOME`, with `hotfire` on its `PATH`. Servers that
//! it starts in the background are killed when it ends.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::harness::process::Process;
use crate::harness::{Harness, hotfire, ports, wait};
use crate::markdown::{self, Line};
use crate::reference;
use crate::reference::cluster::Reference;
use crate::reference::teams::Account;

/// The ports of `hotfire standalone` with its default settings and up to three brokers: the name
/// server, the console, the metrics endpoints, and each broker's VIP, client and replication port.
const DEFAULT_PORTS: [u16; 14] =
    [9876, 8082, 5557, 5558, 5559, 10909, 10911, 10912, 10919, 10921, 10922, 10929, 10931, 10932];

const PAGE_TIMEOUT: Duration = Duration::from_secs(600);

/// Reports the command that stops the script. Script lines have the same numbers as page lines.
const ERROR_TRAP: &str = r#"set -E; trap 'echo "$0:$LINENO: exit code $?: $BASH_COMMAND" >&2' ERR"#;

/// Runs the pages one after another, because they all use the default ports.
pub(crate) fn run(pages: &[&str]) -> Result<()> {
    let binary = hotfire::binary()?;
    for page in pages {
        println!("--- {page}");
        run_page(Path::new(page), &binary).with_context(|| format!("failed to run {page}"))?;
    }
    println!("tutorial: {} pages passed", pages.len());
    Ok(())
}

fn run_page(page: &Path, binary: &Path) -> Result<()> {
    let script = extract_script(&fs::read_to_string(page)?)?;
    let taken = taken_ports();
    ensure!(taken.is_empty(), "the default ports {taken:?} are in use; stop the servers on them");
    Harness::run(|harness| {
        let home = harness.scratch().join("home");
        fs::create_dir(&home)?;
        let path = hotfire::install(binary, harness.scratch())?;
        let mut bash = bash_command(&script, page);
        bash.current_dir(&home).env("HOME", &home).env("PATH", path).env_remove("NAMESRV_ADDR");
        // A page must neither use nor change the contexts of the developer.
        bash.env_remove("XDG_CONFIG_HOME").env_remove("HOTFIRE_CONTEXT");
        harness.spawn_unlogged("the script", &mut bash)?.await_success(PAGE_TIMEOUT)
    })?;
    wait::until("the page's servers to release the default ports", wait::TIMEOUT, || {
        Ok(taken_ports().is_empty())
    })
}

/// Runs a guide on the reference cluster, with traffic. The guide starts as the operator, in a
/// directory that contains only `ca.pem`, and its host `mq1.example` is the first node.
pub(crate) fn run_guide(page: &Path) -> Result<()> {
    let script = extract_script(&fs::read_to_string(page)?)?;
    Harness::run(|harness| {
        let cluster = Reference::start(harness, &[])?;
        let mut traffic = reference::start_traffic(&cluster)?;
        let home = harness.scratch().join("home");
        fs::create_dir(&home)?;
        fs::copy(cluster.cli.ca_file(), home.join("ca.pem"))?;
        let mut bash = bash_command(&script.replace("mq1.example", &cluster.nodes[0].ip), page);
        cluster.cli.set_environment(bash.current_dir(&home).env("HOME", &home), Account::Operator);
        harness.spawn_unlogged("the script", &mut bash)?.await_success(PAGE_TIMEOUT)?;
        traffic.iter_mut().try_for_each(Process::ensure_running)
    })?;
    println!("guide: {} passed", page.display());
    Ok(())
}

/// Writes the commands of each section to a script in `directory` that is named after the section's
/// title. A test can then act between the steps of a guide.
pub(crate) fn write_sections(page: &Path, directory: &Path) -> Result<()> {
    let markdown = fs::read_to_string(page)?;
    fs::create_dir_all(directory)?;
    for (title, script) in extract_sections(&markdown)? {
        let path = directory.join(title);
        fs::write(&path, format!("set -euo pipefail; {ERROR_TRAP}{script}"))
            .with_context(|| format!("failed to write {}", path.display()))?;
    }
    Ok(())
}

fn bash_command(script: &str, page: &Path) -> Command {
    let mut bash = Command::new("bash");
    // Line 1 of a page is never inside a block, so the trap can take that line.
    bash.args(["-euo", "pipefail", "-c", &format!("{ERROR_TRAP}{script}")]).arg(page);
    bash.stdin(Stdio::null());
    bash
}

fn taken_ports() -> Vec<u16> {
    DEFAULT_PORTS.into_iter().filter(|&port| !ports::is_free(port)).collect()
}

/// Classifies every line of `markdown`. Fails if the page has no commands.
fn parse_lines(markdown: &str) -> Result<Vec<Line<'_>>> {
    let lines = markdown::parse(markdown)?;
    ensure!(has_commands(&lines), "the page has no commands in `sh` blocks");
    Ok(lines)
}

fn has_commands(lines: &[Line<'_>]) -> bool {
    lines.iter().any(|line| matches!(line, Line::Code("sh", text) if !text.trim().is_empty()))
}

/// Returns the commands, with an empty line in place of every other line.
fn to_script(lines: &[Line<'_>]) -> String {
    let mut script = String::new();
    for line in lines {
        if let Line::Code("sh", text) = line {
            script.push_str(text);
        }
        script.push('\n');
    }
    script
}

/// Returns `markdown` with every line outside the `sh` blocks replaced by an empty line.
fn extract_script(markdown: &str) -> Result<String> {
    Ok(to_script(&parse_lines(markdown)?))
}

/// Returns the script of each section that has commands, by title. Line numbers are preserved.
fn extract_sections(markdown: &str) -> Result<BTreeMap<&str, String>> {
    let mut sections = BTreeMap::new();
    let mut skipped_lines = 0;
    for section in parse_lines(markdown)?.chunk_by(|_, next| !matches!(next, Line::Heading(_))) {
        if has_commands(section) {
            let Line::Heading(title) = section[0] else {
                bail!("a command precedes the first heading");
            };
            let script = "\n".repeat(skipped_lines) + &to_script(section);
            ensure!(sections.insert(title, script).is_none(), "two sections are called {title:?}");
        }
        skipped_lines += section.len();
    }
    Ok(sections)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sh_blocks_are_extracted_and_keep_their_line_numbers() {
        let page =
            "# Title\n```sh\none\n```\n```bash\nno\n```\n```sh title\nno\n```\n~~~sh\ntwo\n~~~";
        let script = extract_script(page).unwrap();
        let commands: Vec<_> = (1..).zip(script.lines()).filter(|(_, it)| !it.is_empty()).collect();
        assert_eq!(commands, [(3, "one"), (12, "two")]);
    }

    #[test]
    fn a_block_in_a_list_is_unindented() {
        let page = "1. Step\n   ```sh\n   cat <<END\n     text\n   END\n   ```";
        assert_eq!(extract_script(page).unwrap().trim(), "cat <<END\n  text\nEND");
    }

    #[test]
    fn a_section_has_only_its_own_commands_at_their_line_numbers() {
        let page = "# A\n```sh\none\n```\n## Text\n## B\n```bash\n# no\n```\n```sh\n# two\n```";
        let sections = extract_sections(page).unwrap();
        assert_eq!(Vec::from_iter(sections.keys().copied()), ["A", "B"]);
        assert_eq!(sections["A"], "\n\none\n\n");
        assert_eq!(sections["B"], "\n".repeat(10) + "# two\n\n");
    }

    #[test]
    fn commands_without_a_unique_title_are_rejected() {
        for page in ["```sh\none\n```", "# A\n```sh\none\n```\n# A\n```sh\ntwo\n```"] {
            assert!(extract_sections(page).is_err(), "{page}");
        }
    }

    #[test]
    fn a_page_without_commands_or_with_an_unclosed_block_is_rejected() {
        for page in ["Text", "````text\n```sh\nquoted\n```\n````", "```sh\nunclosed"] {
            assert!(extract_script(page).is_err(), "{page}");
        }
    }
}
