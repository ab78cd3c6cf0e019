//! `cargo xtask examples` and `compare-output`: test the separate examples of a guide.
//!
//! Unlike a tutorial, a guide's examples need preparation, which the scripts in `ci/guides` provide.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::markdown::{self, Line};

/// A command of a `bash` or `console` block.
#[derive(Debug, PartialEq)]
struct Example {
    line_number: usize,
    command: String,
    /// The output that the page shows. It is empty in a `bash` block.
    output: String,
}

/// Writes each example's command to `LINE.sh`, and its documented output to `LINE.out`.
pub(crate) fn write(page: &Path, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    for example in extract(&read(page)?)? {
        let path = directory.join(format!("{:04}", example.line_number));
        fs::write(path.with_extension("sh"), example.command)?;
        fs::write(path.with_extension("out"), example.output)?;
    }
    Ok(())
}

/// Fails if a command has not printed every line of its documented output.
pub(crate) fn compare_output(documented: &Path, actual: &Path) -> Result<()> {
    let documented = read(documented)?;
    let missing = missing_lines(&documented, &read(actual)?);
    ensure!(missing.is_empty(), "the output lacks these lines:\n{}", missing.join("\n"));
    Ok(())
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}

fn extract(page: &str) -> Result<Vec<Example>> {
    let mut examples: Vec<Example> = Vec::new();
    // True if the last example began in the current block.
    let mut is_open = false;
    for (line_number, line) in (1..).zip(markdown::parse(page)?) {
        let Line::Code(info @ ("bash" | "console"), text) = line else {
            is_open = false;
            continue;
        };
        let command = match info {
            "console" => text.strip_prefix("$ "),
            _ => Some(text).filter(|text| !text.is_empty() && !text.starts_with('#')),
        };
        match (examples.last_mut().filter(|_| is_open), command) {
            (Some(last), _) if is_incomplete(&last.command) => last.command += &format!("{text}\n"),
            (_, Some(command)) => {
                let command = format!("{command}\n");
                examples.push(Example { line_number, command, output: String::new() });
                is_open = true;
            }
            (Some(last), None) if info == "console" => last.output += &format!("{text}\n"),
            _ => {}
        }
    }
    Ok(examples)
}

fn is_incomplete(command: &str) -> bool {
    ["\\", "&&", "|"].iter().any(|suffix| command.trim_end().ends_with(suffix))
}

/// Returns the documented lines that have no line of their own in `actual`, in any order.
fn missing_lines<'a>(documented: &'a str, actual: &str) -> Vec<&'a str> {
    let mut unused: Vec<&str> = actual.lines().collect();
    let mut missing = Vec::new();
    for line in documented.lines().filter(|line| stable_words(line).next().is_some()) {
        match unused.iter().position(|actual_line| matches_line(line, actual_line)) {
            Some(index) => _ = unused.remove(index),
            None => missing.push(line),
        }
    }
    missing
}

/// Returns true if both lines have the same words. A documented line with `…` can omit words.
fn matches_line(documented: &str, actual: &str) -> bool {
    let mut actual_words = stable_words(actual);
    if documented.contains('…') {
        stable_words(documented).all(|word| actual_words.any(|other| other == word))
    } else {
        stable_words(documented).eq(actual_words)
    }
}

/// Returns the words without digits, because counts, times, addresses and IDs differ between runs.
fn stable_words(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|character: char| !character.is_alphanumeric());
    words.filter(|word| !word.is_empty() && !word.contains(char::is_numeric))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example(line_number: usize, command: &str, output: &str) -> Example {
        Example { line_number, command: command.to_owned(), output: output.to_owned() }
    }

    #[test]
    fn console_blocks_have_commands_with_output() {
        let page = "```console\n$ one \\\n  --flag\nfirst\n$ two\n```\n```console\nalone\n```";
        let expected = [example(2, "one \\\n  --flag\n", "first\n"), example(5, "two\n", "")];
        assert_eq!(extract(page).unwrap(), expected);
    }

    #[test]
    fn bash_blocks_have_only_commands() {
        let page = "```bash\n# comment\none &&\n  two\n\nthree\n```\n```sh\nno\n```";
        let expected = [example(3, "one &&\n  two\n", ""), example(6, "three\n", "")];
        assert_eq!(extract(page).unwrap(), expected);
    }

    #[test]
    fn numbers_omissions_and_the_order_of_lines_are_ignored() {
        let actual = "n1 follower 10.0.0.2 in sync\nn0 leader 10.0.0.1\nanother line";
        assert!(missing_lines("n2  leader  127.0.0.1\n…\nn0 follower … sync", actual).is_empty());
    }

    #[test]
    fn an_inserted_word_and_a_missing_repetition_are_reported() {
        assert_eq!(missing_lines("n0 in sync", "n0 not in sync"), ["n0 in sync"]);
        assert_eq!(missing_lines("n0 follower\nn1 follower", "n0 follower"), ["n1 follower"]);
    }

    #[test]
    fn a_changed_word_or_order_of_words_is_reported() {
        let documented = "created Orders\nTOPIC GROUP\nOrders billing";
        let missing = missing_lines(documented, "updated Orders\nGROUP TOPIC\nOrders billing 3");
        assert_eq!(missing, ["created Orders", "TOPIC GROUP"]);
    }
}
