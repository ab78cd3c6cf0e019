//! The hashes with which replicas compare their states.

use std::collections::{BTreeMap, BTreeSet};

use crate::hash::{self, Hashed};
use crate::{Latest, State};

impl State {
    /// Returns the hash of each part of the state, by name, without scanning a table.
    ///
    /// The hashes omit what may differ between replicas: data versions, `system_topics` and
    /// built-in groups.
    pub fn digest(&self, system_topics: &BTreeSet<String>) -> BTreeMap<String, u64> {
        self.partial_digest(system_topics, |_| true)
    }

    /// Returns the parts of [`State::digest`] whose names `includes` selects.
    pub fn partial_digest(
        &self,
        system_topics: &BTreeSet<String>,
        includes: impl Fn(&str) -> bool,
    ) -> BTreeMap<String, u64> {
        let parts: [(&str, &dyn Fn() -> u64); 13] = [
            ("topics", &|| self.topics.hashed_without(system_topics)),
            ("groups", &|| self.groups.hashed()),
            ("offsets", &|| (&self.offsets.committed, &self.offsets.pending_resets).hashed()),
            ("pops", &|| self.offsets.pops.hashed()),
            ("modes", &|| self.request_modes.hashed()),
            ("checks", &|| self.checks.hashed()),
            ("locks", &|| self.locks.hashed()),
            ("overrides", &|| self.overrides.0.hashed()),
            ("quotas", &|| self.quotas.hashed()),
            ("delays", &|| self.delays.hashed()),
            ("fences", &|| self.offsets.fences.hashed()),
            ("lostTails", &|| self.lost_tails.hashed()),
            ("log", &|| hash::of_json(&(self.log_start, self.record_version))),
        ];
        let tier: (&str, &dyn Fn() -> u64) = ("tier", &|| self.tier.hashed());
        let parts = parts.into_iter().chain((self.tier.position > 0).then_some(tier));
        let retention: (&str, &dyn Fn() -> u64) = ("retention", &|| self.retention.hashed());
        let parts = parts.chain((!self.retention.is_empty()).then_some(retention));
        let filters: (&str, &dyn Fn() -> u64) = ("filters", &|| self.filters.hashed());
        let parts = parts.chain((!self.filters.is_empty()).then_some(filters));
        let skips: (&str, &dyn Fn() -> u64) = ("skips", &|| self.skips.hashed());
        let parts = parts.chain((!self.skips.is_empty()).then_some(skips));
        let deferrals: (&str, &dyn Fn() -> u64) = ("deferrals", &|| self.deferrals.hashed());
        let parts = parts.chain((!self.deferrals.is_empty()).then_some(deferrals));
        let marks: (&str, &dyn Fn() -> u64) = ("deadLetters", &|| self.dead_letters.hashed());
        let parts = parts.chain((!self.dead_letters.is_empty()).then_some(marks));
        let selected = parts.filter(|(name, _)| includes(name));
        selected.map(|(name, hash)| (name.to_owned(), hash())).collect()
    }
}

impl Hashed for Latest {
    fn hashed(&self) -> u64 {
        hash::of_json(&self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Groups, Lease, Offsets, PopState, Topics, groups, queue_key, topics};

    fn example() -> State {
        let (mut state, mut pop) = (State::default(), PopState::new(1, 9));
        for count in [1, 2] {
            state.topics.put(topics::plain("T", count, 6), 1);
            state.offsets.commit(queue_key("T", "g", 0), count.into());
            pop.leases.edit(&[(2, Lease { deliveries: count, ..Lease::default() })], &[]);
            state.offsets.pops.insert_in(&queue_key("T", "g", 0), pop.clone());
        }
        ["g", "h"].iter().for_each(|name| state.groups.put(groups::plain(name), 1));
        state.groups.remove("h", 2);
        state.locks.lock("g", "client", &[("T".into(), "broker".into(), 0)]);
        state
    }

    #[test]
    fn digest_depends_on_neither_the_history_nor_the_defaults() {
        let (state, mut loaded, system) = (example(), example(), ["System".to_owned()].into());
        let topics = Topics::from_json(&state.topics.to_wrapper().encode()).unwrap();
        loaded.topics = topics.with_defaults(vec![topics::plain("System", 1, 6)], 5);
        let groups = Groups::from_json(&state.groups.to_wrapper().encode()).unwrap();
        loaded.groups = groups.with_built_in_groups(5);
        loaded.offsets = Offsets::from_json(&state.offsets.to_json()).unwrap();
        assert_ne!(loaded.digest(&system), state.digest(&system));
        let pops = serde_json::to_vec(&state.offsets.pops).unwrap();
        loaded.offsets.pops = serde_json::from_slice(&pops).unwrap();
        assert_eq!(loaded.digest(&system), state.digest(&system));
    }

    #[test]
    fn digest_equals_that_of_earlier_builds() {
        let later = ["quotas", "delays", "fences", "lostTails", "log"];
        let earlier_parts =
            example().partial_digest(&BTreeSet::new(), |part| !later.contains(&part));
        assert_eq!(hash::of_entries(earlier_parts), 56_968_729_319_522_507);
    }
}
