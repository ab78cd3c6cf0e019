//! The reproducer file: a plan and its expected outcome.

use serde::{Deserialize, Serialize};

use crate::plan::Plan;

/// The file format version that this program writes. Older versions can be read; version 1 encoded
/// all parameters of a fault in one number. Newer versions are rejected, because reading them would
/// require guessing.
pub const FORMAT: u32 = 2;

/// A reproducer: a run saved as a file. It contains every choice made before the run started, so
/// unlike a seed it still describes the same run after the generator or the scenario changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Capsule {
    /// The file format version; see [`FORMAT`].
    pub format: u32,
    /// The commit that produced the file, or empty if unknown.
    #[serde(default)]
    pub commit: String,
    /// The outcome of the run at that commit.
    pub expected: Expected,
    /// The plan of the run.
    pub plan: Plan,
}

/// The recorded outcome of a run. The hash must match when the run is replayed at the same commit.
/// At another commit the history can differ, so a different hash proves nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expected {
    /// The rolling hash over every event.
    pub hash: String,
    /// The number of events in the run.
    pub events: u64,
    /// The failure's fingerprint, or empty if the run passed.
    pub fingerprint: String,
}

/// The error returned when a string cannot be parsed as a reproducer.
#[derive(Debug, thiserror::Error)]
pub enum NotACapsule {
    /// The string is not valid TOML or does not have the expected fields.
    #[error("{0}")]
    Malformed(#[from] toml::de::Error),
    /// The file was written by a newer version of the program.
    #[error(
        "unsupported file format {found}: the newest supported format is {FORMAT}; update hotfire"
    )]
    TooNew {
        /// The file's format version.
        found: u32,
    },
}

impl Capsule {
    /// Creates a reproducer in the current format.
    pub fn new(commit: &str, expected: Expected, plan: Plan) -> Self {
        Self { format: FORMAT, commit: commit.to_owned(), expected, plan }
    }

    /// Parses the contents of a reproducer file.
    ///
    /// # Errors
    /// Returns an error if `text` is malformed or has a newer format version.
    pub fn parse(text: &str) -> Result<Self, NotACapsule> {
        let head: Head = toml::from_str(text)?;
        match head.format {
            found if found > FORMAT => Err(NotACapsule::TooNew { found }),
            _ => Ok(toml::from_str(text)?),
        }
    }

    /// Serializes the reproducer as TOML.
    pub fn text(&self) -> String {
        toml::to_string(self).expect("a reproducer is serializable")
    }
}

/// Reads only the format version, so that the rest of the file may have any layout.
#[derive(Deserialize)]
struct Head {
    format: u32,
}

#[cfg(test)]
mod tests {
    use workloads::generator::{PRESETS, named};

    use super::*;
    use crate::draw::tests::drawn;

    #[test]
    fn every_plan_round_trips_through_toml() {
        let presets = PRESETS.iter().map(|preset| preset.name);
        for (seed, name) in (0..).zip(presets.chain(named().map(|row| row.name))) {
            let expected = Expected { hash: "ab".into(), events: 7, fingerprint: "".into() };
            let capsule = Capsule::new("c0ffee", expected, drawn(name, seed));
            assert_eq!(Capsule::parse(&capsule.text()).expect("the output parses"), capsule);
        }
    }

    #[test]
    fn a_newer_format_is_rejected_with_a_hint_to_update() {
        let later = format!("format = {}\nsomething = \"new\"\n", FORMAT + 1);
        let refused = Capsule::parse(&later).expect_err("the format is unsupported");
        assert!(refused.to_string().contains("update"), "{refused}");
        assert!(Capsule::parse("format = 1").is_err());
        assert!(Capsule::parse("title = 'x'").is_err());
    }
}
