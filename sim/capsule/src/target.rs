//! The target that a fault had in a run.

use serde::{Deserialize, Serialize};

/// The node and the file that a fault hit. A replay hits the same file if it exists, so removing
/// one fault does not redirect the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Target {
    /// The node's name. A replay ignores it, because a fault that is aimed at the leader or at a
    /// probe must hit the node that has this role then.
    pub node: String,
    /// The path of the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The change to a file that was chosen from the listing of the store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<Damage>,
}

/// A change to one file. An offset selects the next digit of a text file, or the next nonzero byte
/// of a binary file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Damage {
    /// The file is deleted.
    Delete,
    /// One sector is filled with zeros.
    ZeroSector {
        /// A position in the sector.
        offset: usize,
    },
    /// One byte gets a different value.
    ChangeByte {
        /// The position of the byte.
        offset: usize,
        /// A number from 1 to 9, which is added to a digit and XORed with any other byte.
        step: u8,
    },
}
