//! Checks that only one module deletes objects from the bucket.
//!
//! That module compares the bucket with the log, and requires a reason for each deletion.

use crate::sources::Source;

/// The S3 client, which defines the request, and its only caller.
const ALLOWED: [&str; 2] = ["crates/tier/src/bucket.rs", CALLER];
const CALLER: &str = "crates/broker/src/services/tier/deletion.rs";
/// The names of the request in hotfire's client and in the library that signs it.
const NAMES: [&str; 4] = ["delete_object", "delete_objects", "DeleteObject", "DeleteObjects"];

/// Returns one message for each line of the product that names the request outside those files.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for Source { path, text, .. } in sources {
        if !path.starts_with("crates/") || ALLOWED.contains(&path.as_str()) {
            continue;
        }
        for (number, line) in (1..).zip(text.lines()) {
            let mut words = line.split(|char: char| !char.is_alphanumeric() && char != '_');
            // An error message may name the permission.
            if words.any(|word| NAMES.contains(&word)) && !line.contains("s3:DeleteObject") {
                violations.push(format!("{path}:{number}: only {CALLER} may delete objects"));
            }
        }
    }
    violations
}
