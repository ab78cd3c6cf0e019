//! Three-way merges. Each applies the generator's change from `base` to `wanted` to the `saved`
//! version, which can contain an operator's edits. Repeating a merge changes nothing.

use std::collections::BTreeSet;

use server_config::properties::{values, with_value};

use crate::failure::Failure;

/// The keys whose entries are merged individually, with their separators.
const LISTS: [(&str, &str); 3] =
    [("namesrvAddr", ";"), ("dLegerPeers", ";"), ("proxyProtocolTrustedAddresses", ",")];

/// A merged configuration file.
pub(super) struct Merged {
    pub(super) text: String,
    /// The keys that differ from the saved file.
    pub(super) changed: Vec<String>,
    /// The keys whose change an edit overrides.
    pub(super) conflicts: Vec<String>,
    /// The other generated keys that an edit overrides.
    pub(super) edits: Vec<String>,
}

/// Merges the configuration file `name` key by key.
pub(super) fn configuration(
    name: &str,
    saved: &str,
    base: &str,
    wanted: &str,
) -> Result<Merged, Failure> {
    let mut merged = Merged {
        text: saved.to_owned(),
        changed: Vec::new(),
        conflicts: Vec::new(),
        edits: Vec::new(),
    };
    let saved = values(name, saved)?;
    let base = values(name, base)?;
    let wanted = values(name, wanted)?;
    for key in BTreeSet::from_iter(base.keys().chain(wanted.keys())) {
        let [saved, base, wanted] = [&saved, &base, &wanted].map(|values| values.get(key));
        let separator =
            LISTS.iter().find(|(list, _)| *list == key.as_str()).map(|(_, separator)| *separator);
        let value = if saved == wanted {
            continue;
        } else if base == wanted {
            merged.edits.push(key.clone());
            continue;
        } else if saved == base {
            wanted.cloned()
        } else if let Some(separator) = separator
            && saved.is_some()
        {
            let [saved, base, mut wanted] =
                [saved, base, wanted].map(|value| entries(value, separator));
            // An entry that the operator has removed stays removed.
            wanted.retain(|entry| saved.contains(entry) || !base.contains(entry));
            Some(list(saved, &base, &wanted).join(separator))
        } else {
            merged.conflicts.push(key.clone());
            continue;
        };
        if value.as_ref() != saved {
            merged.text = with_value(&merged.text, key, value.as_deref());
            merged.changed.push(key.clone());
        }
    }
    Ok(merged)
}

fn entries(value: Option<&String>, separator: &str) -> Vec<String> {
    let parts = value.map_or("", String::as_str).split(separator).map(str::trim);
    parts.filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Returns `saved` with all wanted entries, and without the entries that are no longer wanted.
pub(super) fn list(mut saved: Vec<String>, base: &[String], wanted: &[String]) -> Vec<String> {
    saved.retain(|entry| wanted.contains(entry) || !base.contains(entry));
    for entry in wanted {
        if !saved.contains(entry) {
            saved.push(entry.clone());
        }
    }
    saved
}

/// Merges PEM files like [`list`], and keeps the text between the certificates.
pub(super) fn certificates(saved: &str, base: &str, wanted: &str) -> String {
    let contains = |text: &str, block: &str| {
        pem_blocks(text).any(|other| other.split_whitespace().eq(block.split_whitespace()))
    };
    let mut text = saved.to_owned();
    for block in pem_blocks(saved).filter(|block| contains(base, block) && !contains(wanted, block))
    {
        text = text.replace(&format!("{block}\n"), "").replace(block, "");
    }
    for block in pem_blocks(wanted).filter(|block| !contains(saved, block)) {
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text.extend([block, "\n"]);
    }
    text
}

/// Returns each certificate of a PEM file.
pub(super) fn pem_blocks(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split_inclusive("-----END CERTIFICATE-----");
    parts.filter_map(|part| part.get(part.rfind("-----BEGIN CERTIFICATE-----")?..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_survive_and_a_second_merge_changes_nothing() {
        let base = "changed=1\nconflict=1\ndeleted=1\nremoved=1\nnamesrvAddr=a;b\n";
        let wanted = "changed=2\nconflict=2\ndeleted=1\nadded=\\\\\nnamesrvAddr=a;c\n";
        let saved = "# note \\\nchanged=0\n changed : 1\nconflict=3\nremoved=1\nnamesrvAddr=a; b;\\\n x\nown=1";
        let merged = configuration("test", saved, base, wanted).unwrap();
        assert_eq!(
            merged.text,
            "added=\\\\\n# note \\\nchanged=2\nconflict=3\nnamesrvAddr=a;x;c\nown=1\n"
        );
        assert_eq!(merged.conflicts, ["conflict"]);
        assert_eq!(merged.edits, ["deleted"]);
        assert!(configuration("test", &merged.text, base, wanted).unwrap().changed.is_empty());
    }
}
