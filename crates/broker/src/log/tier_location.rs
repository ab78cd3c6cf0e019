//! Compares this replica's `tierUrl` with the location that the log records.

use crate::log::replica::Replica;

impl Replica {
    /// Returns the recorded `tierUrl` if messages depend on it and this replica has another value.
    /// Such a replica releases no segment, and prefers to follow.
    pub(crate) fn missing_tier_url(&self) -> Option<String> {
        let state = self.state();
        let recorded = &state.tier.url;
        let configured = self.tier.as_ref().map(|tier| &tier.config.url);
        if recorded.is_empty() || configured == Some(recorded) {
            return None;
        }
        let outlives_log = || {
            let default = Some(self.default_retention());
            state.topics.all().iter().any(|topic| topic.retention() > default)
        };
        let is_needed = !state.tier.segments.is_empty() || configured.is_none() && outlives_log();
        is_needed.then(|| recorded.clone())
    }
}
