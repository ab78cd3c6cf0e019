//! The parts in which the state is saved, transferred and backed up.
//!
//! A part is a sequence of lines, each of which is decoded on its own. A part with its default value has
//! no lines. To save a new field of [`State`], add it to `visit`.

use std::collections::BTreeMap;

use protocol::body::BodyError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Delays, Groups, Hashed, Offsets, PopState, QueueTable, State, Topics, pop_slices};

/// The prefix of the parts of the POP state.
const POPS: &str = "pops.";
/// The number of leases from which a group's POP state in one topic is a part of its own.
const OWN_PART_FROM: usize = 1_000;
/// The number of parts that the smaller POP states share.
const SHARED_PARTS: u64 = 16;
/// The maximum number of leases in one line.
const LINE_LEASES_MAX: usize = 4_096;

/// Passes each table to `visitor`, with the name of its part.
#[deny(unused_variables)]
fn visit(state: &mut State, visitor: &mut dyn FnMut(&'static str, &mut dyn Field)) {
    let State {
        topics,
        groups,
        offsets,
        request_modes,
        checks,
        delays,
        locks,
        overrides,
        quotas,
        tier,
        lost_tails,
        retention,
        filters,
        skips,
        deferrals,
        dead_letters,
        log_start,
        record_version,
    } = state;
    // `shards` splits the POP state.
    let Offsets { committed, pending_resets, fences, pops: _ } = offsets;
    visitor("topics", topics);
    visitor("deletions", topics.deletions_mut());
    visitor("groups", groups);
    visitor("offsets", committed);
    visitor("resets", pending_resets);
    visitor("fences", fences);
    visitor("modes", request_modes);
    visitor("checks", checks);
    visitor("delays", delays);
    visitor("locks", locks);
    visitor("overrides", overrides);
    visitor("quotas", quotas);
    visitor("tier", tier);
    visitor("lostTails", lost_tails);
    visitor("retention", retention);
    visitor("filters", filters);
    visitor("skips", skips);
    visitor("deferrals", deferrals);
    visitor("deadLetters", dead_letters);
    visitor("logStart", log_start);
    visitor("recordVersion", record_version);
}

/// Returns true if a part is known to be unchanged. Only tables that can be large need an entry.
fn is_same(name: &str, state: &State, earlier: &State) -> bool {
    match name {
        "topics" => state.topics.is_same(&earlier.topics),
        "deletions" => state.topics.deletions().ptr_eq(earlier.topics.deletions()),
        "groups" => state.groups.is_same(&earlier.groups),
        "offsets" => state.offsets.committed.ptr_eq(&earlier.offsets.committed),
        "overrides" => state.overrides.0.ptr_eq(&earlier.overrides.0),
        "quotas" => state.quotas.is_same(&earlier.quotas),
        "tier" => state.tier.is_same(&earlier.tier),
        _ => false,
    }
}

/// One part of a state.
#[non_exhaustive]
pub struct Part {
    /// The name, which consists of letters, digits and dots.
    pub name: String,
    /// True if the part is known to equal that of the earlier state.
    pub is_unchanged: bool,
    /// The lines without their line ends. They are encoded on demand.
    pub lines: Box<dyn Iterator<Item = Vec<u8>> + Send>,
}

/// The reason why a line cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PartError {
    /// The name is not that of a part.
    #[error("this version does not know the part; upgrade the broker")]
    Unknown,
    /// A table in RocketMQ's format is invalid.
    #[error(transparent)]
    Table(#[from] BodyError),
    /// Another table is invalid.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Returns all parts of `state`, and compares them with those of `earlier`.
pub fn split(state: &State, earlier: Option<&State>) -> Vec<Part> {
    let mut parts = Vec::new();
    visit(&mut state.clone(), &mut |name, _| {
        let is_unchanged = earlier.is_some_and(|earlier| is_same(name, state, earlier));
        let copy = state.clone();
        let lines = Box::new(std::iter::once_with(move || encode(copy, name)).flatten());
        parts.push(Part { name: name.to_owned(), is_unchanged, lines });
    });
    let earlier_shards = earlier.map(shards).unwrap_or_default();
    for (name, shard) in shards(state) {
        let is_unchanged = earlier_shards.get(&name).is_some_and(|old| is_same_shard(&shard, old));
        parts.push(Part { name, is_unchanged, lines: pop_slices::encode(&shard, LINE_LEASES_MAX) });
    }
    parts
}

/// Adds one line of the part `name` to `state`. The parts may arrive in any order.
///
/// # Errors
/// Returns an error if the part is unknown or the line is invalid.
pub fn merge(state: &mut State, name: &str, line: &[u8]) -> Result<(), PartError> {
    if name.starts_with(POPS) {
        return Ok(pop_slices::merge(&mut state.offsets.pops, line)?);
    }
    let mut result = Err(PartError::Unknown);
    visit(state, &mut |visited, field| {
        if visited == name {
            result = field.decode(line);
        }
    });
    result
}

fn encode(mut state: State, name: &str) -> Option<Vec<u8>> {
    let mut line = None;
    visit(&mut state, &mut |visited, field| {
        if visited == name {
            line = field.encode();
        }
    });
    line
}

/// Splits the POP state by part name, so that one group's pop does not rewrite all leases.
fn shards(state: &State) -> BTreeMap<String, QueueTable<PopState>> {
    let mut shards = BTreeMap::<_, QueueTable<PopState>>::new();
    for (key, queues) in state.offsets.pops.iter() {
        let leases: usize = queues.values().map(|queue| queue.leases.size()).sum();
        let id = if leases >= OWN_PART_FROM { key.hashed() } else { key.hashed() % SHARED_PARTS };
        shards.entry(format!("{POPS}{id:x}")).or_default().insert(key.clone(), queues.clone());
    }
    shards
}

fn is_same_shard(shard: &QueueTable<PopState>, earlier: &QueueTable<PopState>) -> bool {
    shard.size() == earlier.size()
        && shard.iter().all(|(key, queues)| earlier.get(key).is_some_and(|old| old.ptr_eq(queues)))
}

/// A table that is saved as one line.
trait Field {
    /// Returns `None` for the default value.
    fn encode(&self) -> Option<Vec<u8>>;
    fn decode(&mut self, line: &[u8]) -> Result<(), PartError>;
}

impl<T: Default + Serialize + DeserializeOwned> Field for T {
    fn encode(&self) -> Option<Vec<u8>> {
        let to_json = |value: &T| serde_json::to_vec(value).expect("the keys are valid in JSON");
        Some(to_json(self)).filter(|line| *line != to_json(&T::default()))
    }

    fn decode(&mut self, line: &[u8]) -> Result<(), PartError> {
        *self = serde_json::from_slice(line)?;
        Ok(())
    }
}

impl Field for Topics {
    fn encode(&self) -> Option<Vec<u8>> {
        Some(self.to_wrapper().encode().into())
    }

    fn decode(&mut self, line: &[u8]) -> Result<(), PartError> {
        *self = Self::from_json(line)?.with_deletions(self.deletions().clone());
        Ok(())
    }
}

impl Field for Groups {
    fn encode(&self) -> Option<Vec<u8>> {
        Some(self.to_wrapper().encode().into())
    }

    fn decode(&mut self, line: &[u8]) -> Result<(), PartError> {
        *self = Self::from_json(line)?;
        Ok(())
    }
}

impl Field for Delays {
    fn encode(&self) -> Option<Vec<u8>> {
        (*self != Self::default()).then(|| self.to_json().into())
    }

    fn decode(&mut self, line: &[u8]) -> Result<(), PartError> {
        *self = Self::from_json(line)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Lease, groups, queue_key, topics};

    fn lease(state: &mut State, group: &str, count: u64) {
        let leases = (0..count).map(|offset| (offset, Lease::default())).collect();
        let pop = PopState { leases, ..PopState::new(1, count) };
        state.offsets.pops.insert_in(&queue_key("T", group, 0), pop);
    }

    #[test]
    fn parts_rebuild_the_state_in_any_order() {
        let mut state = State::default();
        state.topics.put(topics::plain("line\nbreak", 1, 6), 1);
        state.topics.delete_messages("T", &[(0, 4)].into(), 100);
        state.groups.put(groups::plain("g"), 1);
        state.delays.set(&[(1, 3)].into());
        state.log_start = Some(0);
        lease(&mut state, "g", 5_000);
        let mut rebuilt = State::default();
        for part in split(&state, None).into_iter().rev() {
            for line in part.lines {
                assert!(!line.contains(&b'\n'));
                merge(&mut rebuilt, &part.name, &line).unwrap();
            }
        }
        assert_eq!(rebuilt.digest(&[].into()), state.digest(&[].into()));
        assert!(matches!(merge(&mut rebuilt, "future", b"1"), Err(PartError::Unknown)));
    }

    #[test]
    fn pop_of_one_group_leaves_the_leases_of_another_unchanged() {
        let mut state = State::default();
        lease(&mut state, "slow", 2_000);
        lease(&mut state, "busy", 1);
        let earlier = state.clone();
        lease(&mut state, "busy", 2);
        let mut changed = State::default();
        for part in split(&state, Some(&earlier)).into_iter().filter(|part| !part.is_unchanged) {
            part.lines.for_each(|line| merge(&mut changed, &part.name, &line).unwrap());
        }
        assert_eq!(changed.offsets.lease_count(), 2);
    }
}
