//! Checks that every file has module docs and that no test is disabled.

use crate::sources::Source;

/// Banned attributes, each with its alternative. Clippy enforces the other bans.
const BANNED: [(&str, &str); 2] = [
    ("#[ignore", "fix or delete a test that does not run"),
    ("#[should_panic", "return a Result and assert on the error"),
];

/// Returns one message for each file without module docs and each banned attribute.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for source in sources {
        let path = &source.path;
        if !source.text.starts_with("//!") {
            violations.push(format!("{path}: does not begin with `//!`"));
        }
        for (number, line) in source.text.lines().enumerate() {
            for (banned, instead) in BANNED {
                if line.trim_start().starts_with(banned) {
                    violations.push(format!("{path}:{}: {banned}…: {instead}", number + 1));
                }
            }
        }
    }
    violations
}
