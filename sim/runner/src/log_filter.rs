//! The argument of `--log`, which selects the product's log lines below level WARN.

use std::str::FromStr;

use tracing::Level;

/// The dependencies whose lines are never selected.
const DEPENDENCIES: [&str; 3] = ["madsim", "h2", "hyper"];

/// A list of directives such as `info,ha=debug,broker-1=debug`. It selects the lines that match any
/// directive. Unlike in `RUST_LOG`, a scope can also be a node.
#[derive(Clone, Debug)]
pub(crate) struct LogFilter {
    text: String,
    directives: Vec<Directive>,
}

#[derive(Clone, Debug)]
struct Directive {
    /// A node or a module path.
    scope: Option<String>,
    level: Level,
}

/// The error for a directive without a valid level.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not a level; expected LEVEL, MODULE=LEVEL or NODE=LEVEL, as in info,ha=debug")]
pub(crate) struct UnknownLevel(String);

impl FromStr for LogFilter {
    type Err = UnknownLevel;

    fn from_str(text: &str) -> Result<Self, UnknownLevel> {
        let mut directives = Vec::new();
        for directive in text.split(',') {
            let (scope, level) = match directive.split_once('=') {
                Some((scope, level)) => (Some(scope.trim().to_owned()), level),
                None => (None, directive),
            };
            let level = level.trim().parse().map_err(|_| UnknownLevel(level.to_owned()))?;
            directives.push(Directive { scope, level });
        }
        Ok(Self { text: text.to_owned(), directives })
    }
}

impl LogFilter {
    /// Returns the filter as it was written.
    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns true if the filter selects a line of `module` on `node`.
    pub(crate) fn selects(&self, node: &str, module: &str, level: Level) -> bool {
        self.directives.iter().any(|directive| {
            let scope = directive.scope.as_deref();
            level <= directive.level
                && scope.is_none_or(|scope| scope == node || is_within(module, scope))
        })
    }

    /// Returns false if the filter selects no line of `module` at `level`, on any node.
    pub(crate) fn may_select(&self, module: &str, level: Level) -> bool {
        self.directives.iter().any(|directive| level <= directive.level)
            && !DEPENDENCIES.iter().any(|dependency| is_within(module, dependency))
    }
}

fn is_within(module: &str, parent: &str) -> bool {
    module.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_is_a_module_or_a_node() {
        let filter: LogFilter = "INFO, ha=debug,broker-1=debug".parse().unwrap();
        assert!(filter.selects("broker-0", "store", Level::INFO));
        assert!(filter.selects("broker-0", "ha::leader", Level::DEBUG));
        assert!(filter.selects("broker-1", "store", Level::DEBUG));
        assert!(!filter.selects("broker-10", "handler", Level::DEBUG));
        assert!(filter.may_select("store", Level::DEBUG));
        assert!(!filter.may_select("store", Level::TRACE));
        assert!(!filter.may_select("h2::codec", Level::DEBUG));
    }

    #[test]
    fn a_directive_needs_a_level() {
        for text in ["", "ha", "ha=loud", "info,"] {
            assert!(text.parse::<LogFilter>().is_err(), "{text}");
        }
    }
}
