//! A parser for TOML configuration files, which contain the same keys as one flat table.

use toml::Value;

use super::raw::{ConfigError, Origin, Pair};

/// Returns true if the line prefix `before` contains a `#` outside quotes, which starts a comment.
pub(super) fn is_comment(before: &str) -> bool {
    let mut quote = None;
    before.chars().any(|char| {
        match quote {
            None if char == '#' => return true,
            None if matches!(char, '"' | '\'') => quote = Some(char),
            Some(open) if open == char => quote = None,
            _ => {}
        }
        false
    })
}

/// Parses a TOML file and returns its pairs, sorted by key.
pub(crate) fn parse(name: &str, text: &str) -> Result<Vec<Pair>, ConfigError> {
    // The error's own formatting quotes the source line, which may contain a secret.
    let table: toml::Table = text.parse().map_err(|error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let (line, cause) = (before.matches('\n').count() + 1, error.message());
        ConfigError::Syntax(format!("{name}: invalid TOML at line {line}: {cause}"))
    })?;
    let mut pairs = Vec::new();
    // TLS keys contain dots, so TOML parses them as nested tables. Flatten those tables.
    let mut left: Vec<(String, Value)> = table.into_iter().rev().collect();
    while let Some((key, value)) = left.pop() {
        let value = match value {
            Value::Table(inner) if key.split('.').next() == Some("tls") => {
                let named =
                    inner.into_iter().rev().map(|(name, value)| (format!("{key}.{name}"), value));
                left.extend(named);
                continue;
            }
            value => value,
        };
        let origin = Origin::File { name: name.to_owned(), line: line_of(text, &key) };
        let value = match value {
            Value::String(text) => text,
            Value::Integer(number) => number.to_string(),
            Value::Boolean(flag) => flag.to_string(),
            Value::Float(number) => number.to_string(),
            Value::Array(items) => joined(&items).ok_or_else(|| refusal(&origin, &key))?,
            Value::Table(_) | Value::Datetime(_) => return Err(refusal(&origin, &key)),
        };
        pairs.push(Pair { key, value, origin });
    }
    Ok(pairs)
}

/// Joins an array of strings with semicolons, RocketMQ's list format (`namesrvAddr`,
/// `dLegerPeers`).
fn joined(items: &[Value]) -> Option<String> {
    let texts: Option<Vec<&str>> = items.iter().map(Value::as_str).collect();
    Some(texts?.join(";"))
}

fn refusal(origin: &Origin, key: &str) -> ConfigError {
    ConfigError::Syntax(format!(
        "{origin}: {key}: expected a string, a number, a boolean or an array of strings; tables \
         are not supported, so put a key with dots in quotes"
    ))
}

/// Returns the number of the line that sets `key`, or 1 if a simple search does not find it.
fn line_of(text: &str, key: &str) -> usize {
    let sets = |line: &str| {
        line.split_once('=').is_some_and(|(name, _)| name.trim().trim_matches(['"', '\'']) == key)
            || line.trim().trim_matches(['[', ']']) == key
    };
    text.lines().position(sets).map_or(1, |index| index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_every_type_become_strings() {
        let text = "brokerName = \"a\"\nlistenPort = 10911\nautoCreateTopicEnable = false\n\
                    namesrvAddr = [\"a:1\", \"b:2\"]\n";
        let mut pairs = parse("hotfire.toml", text).unwrap();
        pairs.sort_by_key(|pair| pair.origin.to_string());
        let values: Vec<_> = pairs.iter().map(|pair| pair.value.as_str()).collect();
        assert_eq!(values, ["a", "10911", "false", "a:1;b:2"]);
        assert_eq!(pairs[3].origin.to_string(), "hotfire.toml:4");
    }

    #[test]
    fn a_table_is_refused_with_its_line() {
        let error = parse("hotfire.toml", "brokerId = 0\n[store]\na = 1\n").unwrap_err();
        assert!(error.to_string().starts_with("hotfire.toml:2: store: expected"), "{error}");
    }

    #[test]
    fn invalid_toml_is_rejected_with_its_line() {
        let error = parse("hotfire.toml", "brokerName = a\n").unwrap_err();
        assert!(error.to_string().contains("line 1"), "{error}");
    }
}
