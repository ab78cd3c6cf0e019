//! Decides, for each account and white list, whether the ACL file or the replicated value applies.
//!
//! The replicated value applies unless this replica has seen an operator change the file since. A
//! file that differs for any other reason is outdated, and so is a generated file. This module
//! performs no I/O.

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use state::{Latest, Override, Stamp};

use crate::services::overrides::proposals::Requester;

/// The `via` of a change that a leader has copied from its ACL files.
pub(crate) const VIA_FILE: &str = "file";

/// The maximum number of consecutive edits of one object whose loss a former leader recognises.
const REPLACED_MAX: usize = 8;

/// Identifies a value without containing its secret key. `None` stands for an absent value.
pub(super) type Fingerprint = Option<u64>;

pub(super) fn fingerprint(value: &Override) -> Fingerprint {
    let text = match value {
        Override::Account { account, .. } => {
            serde_json::to_string(account.as_ref()?).expect("an account contains only strings")
        }
        Override::WhiteList { addresses: text, .. } | Override::Setting { value: text, .. } => {
            text.split(',').map(str::trim).filter(|it| !it.is_empty()).collect::<Vec<_>>().join(",")
        }
    };
    (!text.is_empty()).then(|| u128::from_be_bytes(Md5::digest(text).into()) as u64)
}

/// The history of one account or white list in this replica's files.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Tracked {
    /// The value last seen in the file, and then the values that the broker may have written since.
    expected: Vec<Fingerprint>,
    /// The last replicated change that was compared with the file.
    stamp: Option<Stamp>,
    /// True if the file has a manual edit that the replicated state lacks.
    is_edited: bool,
    /// The edits that this replica has appended or must propose, but has not applied yet, oldest first.
    submitted: Vec<Fingerprint>,
    /// The sender of the request that made the last submitted edit on a slave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) requester: Option<Requester>,
    /// True if the object was last seen in another file than the main file.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_in_other_file: bool,
    /// True if the change with `stamp` is an edit of this replica's files from its time as the leader.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_own_change: bool,
    /// The changes that the latest edits of this leader have replaced, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<Stamp>,
}

/// How current a replica's state is.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Progress {
    /// The state may have changes that later records undo.
    Replaying,
    /// The follower has caught up, and has applied the log up to this offset.
    Following(u64),
    /// The leader has applied the records of all earlier leaders.
    Leading,
}

/// The work that makes a file and the replicated state agree.
#[derive(Debug, PartialEq)]
pub(super) enum Action {
    Keep,
    /// Enforce the replicated value, and write it to the file.
    Write,
    /// Enforce the file's value. A leader appends it to the log.
    Replicate,
}

impl Tracked {
    /// Starts the history of an object whose file is known to have had `value`.
    pub(super) fn new(value: Fingerprint, stamp: Option<Stamp>) -> Self {
        Self { expected: vec![value], stamp, ..Self::default() }
    }

    /// Returns true if this replica has already compared the change with its file.
    pub(super) fn knows(&self, stamp: Stamp) -> bool {
        self.stamp == Some(stamp)
    }

    /// Returns true if the change is newer than every change that this history includes.
    pub(super) fn precedes(&self, stamp: Stamp) -> bool {
        self.stamp.is_none_or(|known| stamp.replaces(known, 0))
    }

    /// Records that a broker, and not an operator, has written `value` to the file.
    pub(super) fn expect(&mut self, value: Fingerprint) {
        self.expected.push(value);
    }

    /// Records the current values. The caller must save the history before it writes the file,
    /// because the write would otherwise look like a manual edit after a crash.
    pub(super) fn update(
        &mut self,
        file: Fingerprint,
        latest: Option<&Latest>,
        progress: Progress,
    ) -> Action {
        let is_new_edit = !self.expected.contains(&file);
        self.is_edited |= is_new_edit;
        let is_unchanged = self.expected.last() == Some(&file);
        let was_leader = self.is_own_change && matches!(progress, Progress::Following(_));
        let may_restore = progress == Progress::Leading || was_leader;
        if latest.is_none() && may_restore && self.stamp.take().is_some() {
            // The state has lost the object, so restore it unless the file is outdated.
            self.is_edited |= is_unchanged;
            if was_leader && is_unchanged {
                self.submit(file);
            }
        }
        self.expected = vec![file];
        if let Some(latest) = latest {
            let value = fingerprint(&latest.value);
            let is_undone = was_leader && self.replaced.contains(&latest.stamp);
            if !self.knows(latest.stamp) {
                self.accept(latest, is_new_edit, progress);
            }
            if is_undone && is_unchanged && value != file && self.knows(latest.stamp) {
                // A failover has lost this replica's edit, which may have revoked a key.
                self.is_edited = true;
                self.submit(file);
            }
            if self.knows(latest.stamp) && value == file && self.submitted.is_empty() {
                self.is_edited = false;
            } else if self.knows(latest.stamp) && value != file && !self.is_edited {
                self.expected.push(value);
                return Action::Write;
            }
        }
        if !self.is_edited {
            return Action::Keep;
        }
        if progress == Progress::Leading {
            self.submit(file);
        }
        Action::Replicate
    }

    /// Returns true if `file` is a manual edit that the replicated state lacked at the last update.
    pub(super) fn has_edit(&self, file: Fingerprint) -> bool {
        self.is_edited || !self.expected.contains(&file)
    }

    /// Records that the edit to `value` is meant for all replicas.
    pub(super) fn submit(&mut self, value: Fingerprint) {
        if !self.is_submitted(value) {
            self.submitted.push(value);
            self.requester = None;
        }
    }

    /// Returns true if the edit to `value` is meant for all replicas.
    pub(super) fn is_submitted(&self, value: Fingerprint) -> bool {
        self.submitted.last() == Some(&value)
    }

    /// Works like [`Tracked::update`] for a generated file, whose values are never edits.
    pub(super) fn update_generated(
        &mut self,
        file: Fingerprint,
        latest: Option<&Latest>,
        progress: Progress,
    ) -> Action {
        self.expect(file);
        // This accepts the latest change, but can also take the file for newer than the log.
        self.update(file, latest, progress);
        self.is_edited = false;
        self.submitted.clear();
        self.update(file, latest, progress)
    }

    /// Determines whether a change that is new to this replica supersedes the file's value.
    fn accept(&mut self, latest: &Latest, is_new_edit: bool, progress: Progress) {
        let replaces = |applied| self.stamp.is_none_or(|it| latest.stamp.replaces(it, applied));
        let value = fingerprint(&latest.value);
        let keeps_file = match progress {
            Progress::Replaying => return,
            Progress::Following(applied) if !replaces(applied) => return,
            Progress::Following(_) => false,
            // The file is newer than a log that has lost a change. The order of an edit and a
            // change that were both made while the broker was stopped is unknown, so the edit
            // applies unless it would undo a removal.
            Progress::Leading => !replaces(0) || is_new_edit && value.is_some(),
        };
        let previous = self.stamp.replace(latest.stamp);
        let own = self.submitted.iter().rposition(|it| *it == value && latest.via == VIA_FILE);
        self.is_own_change = own.is_some() && self.requester.is_none();
        self.replaced.extend(previous);
        let kept = if self.is_own_change { REPLACED_MAX } else { 0 };
        self.replaced.drain(..self.replaced.len().saturating_sub(kept));
        match own {
            // The operator may have edited the file again since this edit was appended.
            Some(own) => drop(self.submitted.drain(..=own)),
            None => (self.is_edited, self.submitted) = (keeps_file, Vec::new()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn change(addresses: &str, offset: u64) -> Latest {
        let value = Override::WhiteList { file: String::new(), addresses: addresses.into() };
        let stamp = json!({ "offset": offset, "timeMs": offset });
        let latest = json!({ "value": value, "via": VIA_FILE, "stamp": stamp });
        serde_json::from_value(latest).expect("the fields are complete")
    }

    fn file(addresses: &str) -> Fingerprint {
        fingerprint(&change(addresses, 0).value)
    }

    #[test]
    fn an_interrupted_write_is_not_a_manual_edit() {
        for found in ["a", "b"] {
            let mut tracked = Tracked::new(file("a"), None);
            for (text, latest) in [("a", change("b", 1)), (found, change("c", 2))] {
                let action = tracked.update(file(text), Some(&latest), Progress::Leading);
                assert_eq!(action, Action::Write);
            }
        }
    }

    #[test]
    fn the_commit_of_an_edit_does_not_undo_the_next_edit() {
        let mut tracked = Tracked::new(file("a"), None);
        let steps = [("a", "a", 1), ("b", "a", 1), ("a", "a", 1), ("a", "b", 2), ("a", "a", 3)];
        let actions = steps.map(|(text, latest, offset)| {
            tracked.update(file(text), Some(&change(latest, offset)), Progress::Leading)
        });
        use Action::{Keep, Replicate};
        assert_eq!(actions, [Keep, Replicate, Replicate, Replicate, Keep]);
    }

    #[test]
    fn a_generated_file_is_not_newer_than_a_log_that_has_lost_a_change() {
        let mut tracked = Tracked::new(file("c"), Some(change("c", 2).stamp));
        let action = tracked.update_generated(file("a"), Some(&change("b", 1)), Progress::Leading);
        assert_eq!(action, Action::Write);
    }

    #[test]
    fn a_former_leader_proposes_only_its_own_edit_after_the_log_has_lost_it() {
        for (before, is_own) in [(None, true), (file("a"), false)] {
            let mut tracked = Tracked::new(before, None);
            tracked.update(file("a"), None, Progress::Leading);
            tracked.update(file("a"), Some(&change("a", 1)), Progress::Leading);
            let action = tracked.update(file("a"), None, Progress::Following(2));
            assert_eq!(action, if is_own { Action::Replicate } else { Action::Keep });
            assert_eq!(tracked.is_submitted(file("a")), is_own);
        }
    }

    #[test]
    fn a_former_leader_repeats_a_proposal_that_the_log_has_lost() {
        let mut tracked = Tracked::new(None, None);
        tracked.update(file("a"), None, Progress::Leading);
        let committed = tracked.update(file("a"), Some(&change("a", 1)), Progress::Following(2));
        assert_eq!(committed, Action::Keep);
        assert_eq!(tracked.update(file("a"), None, Progress::Following(3)), Action::Replicate);
        assert!(tracked.is_submitted(file("a")));
    }

    #[test]
    fn a_former_leader_repeats_a_lost_revocation_unless_its_successor_has_made_a_change() {
        for (latest, is_lost) in [(change("a", 1), true), (change("b", 2), false)] {
            let mut tracked = Tracked::new(file("a"), Some(change("a", 1).stamp));
            tracked.update(None, Some(&change("a", 1)), Progress::Leading);
            tracked.update(None, Some(&change("", 3)), Progress::Leading);
            let action = tracked.update(None, Some(&latest), Progress::Following(4));
            assert_eq!(action, if is_lost { Action::Replicate } else { Action::Write });
            assert_eq!(tracked.is_submitted(None), is_lost);
        }
    }

    #[test]
    fn a_leader_whose_log_has_lost_a_removal_repeats_it() {
        for latest in [Some(change("a", 1)), None] {
            let mut tracked = Tracked::new(None, Some(change("", 2).stamp));
            assert_eq!(tracked.update(None, latest.as_ref(), Progress::Leading), Action::Replicate);
        }
    }
}
