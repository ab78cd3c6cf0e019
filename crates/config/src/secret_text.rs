//! The text of a cluster secret. During a rotation, a labelled line adds a second accepted secret.

use std::fmt;

use broker::{AuthMode, ClusterSecret, SecretTooShort};

/// The content of `clusterSecretFile`. A server always proves the first secret.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SecretText {
    /// No rotation is in progress.
    Single(String),
    /// The old secret, and the new secret from a `next:` line.
    Prepared(String, String),
    /// The new secret, and the old secret from a `previous:` line.
    Switched(String, String),
}

impl SecretText {
    /// Parses the text. Each secret can have several lines.
    pub fn parse(text: &str) -> Self {
        let text = text.trim();
        for (index, _) in text.match_indices('\n') {
            let (own, rest) = text.split_at(index);
            let (label, other) = rest.split_once(':').unwrap_or_default();
            match label.trim().to_ascii_lowercase().as_str() {
                "next" => return Self::Prepared(own.trim().into(), other.trim().into()),
                "previous" => return Self::Switched(own.trim().into(), other.trim().into()),
                _ => {}
            }
        }
        Self::Single(text.to_owned())
    }

    /// Returns the secret that a server with this text uses.
    ///
    /// # Errors
    /// Returns an error if either secret is too short.
    pub fn to_secret(&self, mode: AuthMode) -> Result<ClusterSecret, SecretTooShort> {
        match self {
            Self::Single(own) => ClusterSecret::new(own, mode),
            Self::Prepared(own, other) | Self::Switched(own, other) => {
                ClusterSecret::new(own, mode)?.also_accepting(other)
            }
        }
    }
}

impl fmt::Display for SecretText {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Single(own) => writeln!(to, "{own}"),
            Self::Prepared(own, next) => writeln!(to, "{own}\nnext: {next}"),
            Self::Switched(own, previous) => writeln!(to, "{own}\nprevious: {previous}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_label_separates_two_secrets() {
        for (text, expected) in [
            ("next: a\nb:c\n", SecretText::Single("next: a\nb:c".into())),
            ("a \n\n Next : b \n", SecretText::Prepared("a".into(), "b".into())),
            ("c\nprevious: a\nb", SecretText::Switched("c".into(), "a\nb".into())),
        ] {
            assert!(SecretText::parse(text) == expected, "{text}");
            assert!(SecretText::parse(&expected.to_string()) == expected, "{text}");
        }
    }
}
