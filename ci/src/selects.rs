//! Checks that every `select!` starts with `biased;`.
//!
//! Otherwise tokio polls the branches in a random order, which the simulator's seed does not
//! determine. The check reads tokens, so it also finds a `select!` inside another macro.

use proc_macro2::TokenStream;
use proc_macro2::TokenTree::{Group, Ident, Punct};

use crate::sources::Source;

/// Returns one message for each `select!` that does not start with `biased;`.
///
/// # Panics
/// Panics if a source is not valid Rust.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for Source { path, text, .. } in sources.iter().filter(|file| file.text.contains("select")) {
        for line in unbiased_lines(text.parse().expect("the file has been parsed before")) {
            violations.push(format!("{path}:{line}: select! does not start with `biased;`"));
        }
    }
    violations
}

fn unbiased_lines(tokens: TokenStream) -> Vec<usize> {
    let tokens: Vec<_> = tokens.into_iter().collect();
    let mut lines = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let Group(body) = token else { continue };
        if let [.., Ident(name), Punct(bang)] = &tokens[..at]
            && name == "select"
            && bang.as_char() == '!'
            && !is_biased(body.stream())
        {
            lines.push(name.span().start().line);
        }
        lines.extend(unbiased_lines(body.stream()));
    }
    lines
}

fn is_biased(body: TokenStream) -> bool {
    body.into_iter().take(2).map(|token| token.to_string()).eq(["biased", ";"])
}
