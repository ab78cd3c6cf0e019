//! The generator's own state, which `operator/generated.json` stores.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::layout::Layout;

pub(super) const RECORD: &str = "generated.json";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The inputs of the last complete run. Any difference from their output is an operator's edit.
    pub(super) base: Option<Inputs>,
    /// The unreported changes by directory, which the next run reports after an interruption.
    pub(super) pending: BTreeMap<String, Update>,
}

impl Record {
    pub(super) fn to_text(&self) -> String {
        format!("{:#}\n", serde_json::json!(self))
    }
}

/// The values from which the hosts' files derive.
#[derive(Serialize, Deserialize)]
pub(super) struct Inputs {
    pub(super) layout: Layout,
    /// The content of `cluster.secret`.
    pub(super) secret: String,
    /// The content of `ca.pem`.
    pub(super) trusted: String,
    /// The name of the signing CA.
    pub(super) issuer: String,
}

/// The files that one host must receive, and the action that applies them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Update {
    pub(super) files: BTreeSet<String>,
    pub(super) action: Action,
}

/// An operator's action on a host. Each action includes the previous ones.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Action {
    #[default]
    Copy,
    Restart,
    Start,
}
