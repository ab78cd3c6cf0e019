//! A set of features that stays free of excluded combinations while it grows.

use super::exclusions::EXCLUSIONS;
use super::tables::{CHOICES, FEATURES};
use crate::feature::Feature;

/// The features that a seed has selected so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Selection(pub(super) Vec<Feature>);

impl Selection {
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    pub(super) fn has_any(&self, features: &[Feature]) -> bool {
        features.iter().any(|feature| self.has(*feature))
    }

    /// Adds `feature` and the features that it requires, without a check.
    pub(super) fn add(&mut self, feature: Feature) {
        if self.has(feature) {
            return;
        }
        self.0.push(feature);
        let row = FEATURES.iter().find(|row| row.feature == feature);
        if let Some(required) = row.and_then(|row| row.requires) {
            self.add(required);
        }
    }

    /// Adds `feature` and returns true, unless that causes a conflict.
    pub(super) fn try_add(&mut self, feature: Feature) -> bool {
        let is_permitted = self.conflict_with(feature).is_none();
        if is_permitted {
            self.add(feature);
        }
        is_permitted
    }

    /// Returns the reason why no run can have `feature` in addition to this selection.
    pub(super) fn conflict_with(&self, feature: Feature) -> Option<&'static str> {
        let mut larger = self.clone();
        larger.add(feature);
        larger.conflict()
    }

    fn conflict(&self) -> Option<&'static str> {
        if let Some(exclusion) = EXCLUSIONS.iter().find(|row| row.matches(&self.0)) {
            return Some(exclusion.reason);
        }
        let mut open_choice = None;
        for choice in CHOICES {
            match choice.iter().filter(|(option, _)| self.has(*option)).count() {
                0 => open_choice = Some(choice),
                1 => {}
                _ => return Some("a run has one fault schedule, one topology and one flush mode"),
            }
        }
        // An open choice needs one option without a conflict.
        let mut reason = None;
        for (option, _) in open_choice? {
            reason = Some(self.conflict_with(*option)?);
        }
        reason
    }
}

/// Returns the reason why no generated run has all of `features`, or `None` if they are permitted.
pub fn conflict(features: &[Feature]) -> Option<&'static str> {
    let mut selection = Selection::default();
    features.iter().for_each(|feature| selection.add(*feature));
    selection.conflict()
}

#[cfg(test)]
mod tests {
    use super::Feature::*;
    use super::conflict;

    #[test]
    fn conflicts_include_required_features_and_open_choices() {
        assert!(conflict(&[Single, Raft3]).is_some());
        assert!(conflict(&[Resend, Scale]).is_some(), "scaling requires a second broker name");
        assert!(conflict(&[SecondSlave, NodeNamesrv]).is_some(), "no topology has both");
        assert_eq!(conflict(&[Bucket, Grpc, Quota, Ordered, Rollout, Gateway]), None);
    }
}
