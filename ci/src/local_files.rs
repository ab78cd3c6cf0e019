//! Checks that only one module has the paths of the files with a store's identity and history.
//!
//! A second reader would need its own rules for missing, corrupt and copied files.

use crate::sources::Source;

const OWNER: &str = "crates/ha/src/local_files.rs";
/// A rollback to RocketMQ removes the files without reading them, from a layer below the owner.
const ALLOWED: [&str; 2] = [OWNER, "crates/store/src/rocketmq/rollback.rs"];
const NAMES: [&str; 4] = ["identity.json", "replication.json", "epochs.json", "lastRun.json"];

/// Returns one message for each such path in another file of the product. Messages may name the files.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for Source { path, text, module, .. } in sources {
        if !path.starts_with("crates/") || module.is_none() || ALLOWED.contains(&path.as_str()) {
            continue;
        }
        for name in NAMES {
            for (at, _) in text.match_indices(&format!("{name}\"")) {
                if text[..at].ends_with(['"', '/', '}']) {
                    let number = text[..at].lines().count();
                    violations.push(format!("{path}:{number}: access {name} through {OWNER}"));
                }
            }
        }
    }
    violations
}
