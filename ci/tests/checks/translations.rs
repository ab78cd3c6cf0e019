//! Runs the check of the Chinese pages on this repository, and on fixtures that violate it.

#![expect(clippy::disallowed_methods, reason = "the tests write their fixtures to disk")]

use std::fs;
use std::path::Path;

use ci::translations;

const START: &str = "```sh\nhotfire standalone  # starts a broker\n```\n";
const OUTPUT: &str = "```text\nready  # 1 broker\n```\n";

fn check_files(files: &[(&str, &str)]) -> Vec<String> {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    for (name, text) in files {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().expect("a file has a parent")).expect("it is writable");
        fs::write(path, text).expect("it is writable");
    }
    translations::violations(dir.path())
}

/// Returns the violations of `chinese` as the translation of `english`.
fn check(english: &str, chinese: &str) -> String {
    check_files(&[("docs/a.md", english), ("docs/zh-CN/a.md", chinese)]).join("\n")
}

#[track_caller]
fn assert_starts_with(violation: &str, expected: &str) {
    assert!(violation.starts_with(expected), "expected {expected:?}, but found {violation:?}");
}

#[test]
fn chinese_pages_have_the_code_blocks_of_their_english_pages() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("ci/ has a parent");
    let violations = translations::violations(root);
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

#[test]
fn prose_may_differ() {
    let english = format!("# Start\n{START}Output:\n{OUTPUT}");
    assert_eq!(check(&english, &format!("# 启动\n\n执行 `hotfire`：\n{START}{OUTPUT}完成。")), "");
}

#[test]
fn changed_command_is_reported_with_both_lines_and_the_fix() {
    let english = format!("{START}```sh\nhotfire lag\nhotfire cluster check\nwait\n```\n");
    let chinese = format!("# 启动\n{START}```sh\nhotfire lag\nhotfire check\nexit\n```\n");
    assert_eq!(
        check(&english, &chinese),
        "docs/zh-CN/a.md:7: the code differs from docs/a.md:6\n  \
         English: \"hotfire cluster check\"\n  \
         Chinese: \"hotfire check\"\n  \
         Give both pages the same code blocks in the same order (here 2 English and 2 Chinese), \
         and update the Chinese text around them. CI tests the English blocks."
    );
}

#[test]
fn missing_block_is_detected() {
    let english = format!("{START}\n{OUTPUT}");
    assert_starts_with(
        &check(&english, START),
        "docs/zh-CN/a.md:3: the page ends without the code block at docs/a.md:5\n",
    );
    let without_first = check(&english, OUTPUT);
    assert_starts_with(&without_first, "docs/zh-CN/a.md:1: the code differs from docs/a.md:1\n");
    assert!(without_first.contains("2 English and 1 Chinese"), "{without_first}");
}

#[test]
fn extra_block_is_detected() {
    assert_starts_with(
        &check(START, &format!("{START}\n{OUTPUT}")),
        "docs/zh-CN/a.md:5: docs/a.md lacks this code block\n",
    );
}

#[test]
fn other_changes_of_a_block_are_detected() {
    let block = "```sh\na\nb\n```\n";
    for (english, chinese, line) in [
        (format!("{START}{OUTPUT}").as_str(), format!("{OUTPUT}{START}").as_str(), 1),
        (block, "```bash\na\nb\n```\n", 1),
        (block, "```sh\na \nb\n```\n", 2),
        (block, "```sh\na\n```\n", 3),
        (block, "```sh\na\nb\nc\n```\n", 4),
        (block, "```sh\na\nb\n", 3),
        ("1. Run:\n   ```sh\n   a\n   ```\n", "1. 执行：\n   ```sh\n   b\n   ```\n", 3),
        ("````md\n```\na\n````\n", "````md\n```\nb\n````\n", 3),
        ("~~~\na\n~~~\n", "~~~\nb\n~~~\n", 2),
    ] {
        let expected = format!("docs/zh-CN/a.md:{line}: the code differs");
        assert_starts_with(&check(english, chinese), &expected);
    }
}

#[test]
fn crlf_is_no_difference_and_hides_none() {
    let page = format!("{START}{OUTPUT}");
    let with_crlf = page.replace('\n', "\r\n");
    assert_eq!(check(&page, &with_crlf), "");
    assert_eq!(check(&with_crlf, &page), "");
    let changed = with_crlf.replace("ready", "failed");
    assert_starts_with(&check(&with_crlf, &changed), "docs/zh-CN/a.md:5: the code differs");
}

#[test]
fn only_shell_comments_may_be_translated() {
    assert_eq!(check(START, &START.replace("starts a broker", "启动 Broker")), "");
    assert_eq!(check("```bash\n# On mq1:\n```", "```bash\n# 在 mq1 上：\n```"), "");
    for (english, chinese) in [
        (START, "```sh\nhotfire broker  # 启动 Broker\n```"),
        (START, "```sh\nhotfire standalone  # starts a cluster\n```"),
        (OUTPUT, "```text\nready  # 1 个 Broker\n```"),
        ("```sh\necho 'order # one'\n```", "```sh\necho 'order # 一'\n```"),
        ("```sh\necho $# one\n```", "```sh\necho $# 一\n```"),
    ] {
        assert_starts_with(&check(english, chinese), "docs/zh-CN/a.md:2: the code differs");
    }
}

#[test]
fn readme_is_compared() {
    let violations = check_files(&[("README.md", START), ("README.zh-CN.md", OUTPUT)]);
    assert_starts_with(
        &violations.concat(),
        "README.zh-CN.md:1: the code differs from README.md:1",
    );
}

#[test]
fn chinese_page_without_an_english_page_is_detected() {
    assert_eq!(
        check_files(&[("docs/untranslated.md", START), ("docs/zh-CN/start/a.md", "# 启动\n")]),
        ["docs/zh-CN/start/a.md: its English page docs/start/a.md does not exist; \
          add that page, or move or delete the Chinese page"]
    );
}
