//! Remembers the seed that last killed each mutant, so that `cargo sim mutants --quick` can try it
//! first. The cache only changes the order of the search; every kill is verified again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::error::RunnerError;
use crate::host::write;
use crate::mutant_search::{Run, Target};
use crate::score::Kill;

const FILE: &str = "last-kills.json";

/// The last kill of each mutant, by name.
pub(crate) struct KillCache {
    dir: PathBuf,
    kills: BTreeMap<String, Kill>,
}

impl KillCache {
    /// Reads the cache in `dir`. A missing or malformed cache is empty.
    pub(crate) fn read(dir: &Path) -> Self {
        let text = std::fs::read_to_string(dir.join(FILE)).unwrap_or_default();
        Self { dir: dir.to_owned(), kills: serde_json::from_str(&text).unwrap_or_default() }
    }

    /// Returns the run that last killed the mutant, if the search for `target` includes that run.
    pub(crate) fn last_kill<'a>(&self, name: &str, target: &Target<'a>) -> Option<Run<'a>> {
        let kill = self.kills.get(name).filter(|kill| kill.seed <= target.budget)?;
        if !kill.by_hint {
            return Some(Run::Mix(kill.seed));
        }
        let hint = target.hint.filter(|_| kill.seed <= target.hint_seeds)?;
        Some(Run::Hint(hint, kill.seed))
    }

    /// Saves a kill.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub(crate) fn save(&mut self, name: &str, kill: &Kill) -> Result<(), RunnerError> {
        self.kills.insert(name.to_owned(), kill.clone());
        std::fs::create_dir_all(&self.dir)
            .map_err(|source| RunnerError::File { path: self.dir.clone(), source })?;
        let text = serde_json::to_string(&self.kills).expect("a kill is serializable");
        write(&self.dir.join(FILE), &text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_kill_does_not_extend_the_search() {
        for (seed, by_hint, hint, expected) in [
            (150, false, None, Some(Run::Mix(150))),
            (151, false, None, None),
            (25, true, Some("pop"), Some(Run::Hint("pop", 25))),
            (26, true, Some("pop"), None),
            (25, true, None, None),
        ] {
            let kill = Kill { invariant: "D1".into(), scenario: "pop".into(), seed, by_hint };
            let cache = KillCache { dir: PathBuf::new(), kills: [("M1".to_owned(), kill)].into() };
            let target = Target {
                first: None,
                hint,
                hint_seeds: 25,
                budget: 150,
                is_required: false,
                functions: None,
            };
            assert_eq!(cache.last_kill("M1", &target), expected);
        }
    }
}
