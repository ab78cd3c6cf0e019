//! The state, and the effect of each change on it.

use protocol::body::TopicConfig;

use crate::{
    Change, DeadLetters, Deferrals, Delays, Effect, Effects, Filters, Groups, LockOwners,
    LostTails, Offsets, Overrides, Quotas, Record, RequestModes, Retention, Scope, Skips, Table,
    Tier, Topics, queue_key,
};

/// The replicated state at one position of the log. Cloning it takes constant time.
#[derive(Clone, Default)]
#[expect(missing_docs, reason = "the types of the fields are documented")]
#[non_exhaustive]
pub struct State {
    pub topics: Topics,
    pub groups: Groups,
    pub offsets: Offsets,
    pub request_modes: RequestModes,
    /// The number of transaction checks of each pending half message, by queue offset.
    pub checks: Table<u64, u32>,
    pub delays: Delays,
    pub locks: LockOwners,
    pub overrides: Overrides,
    pub quotas: Quotas,
    pub tier: Tier,
    pub lost_tails: LostTails,
    pub retention: Retention,
    pub filters: Filters,
    pub skips: Skips,
    pub deferrals: Deferrals,
    pub dead_letters: DeadLetters,
    /// The log offset before which replicas may delete segments. `None` before the first release.
    pub log_start: Option<u64>,
    /// The highest [`Change::version`] of all applied changes, or 0 if it is the first version.
    pub record_version: u32,
}

impl State {
    /// Applies a change to the parts of the state that do not include it yet.
    pub fn apply<'a>(&mut self, record: &Record<'a>) -> Effects<'a> {
        let Record { change, offset, time_ms, snapshot } = *record;
        // A change of the rest overwrites its keys, so replaying it over a newer file is harmless.
        let [to_topics, to_groups, to_offsets, to_rest] = snapshot.all().map(|it| offset >= it);
        if to_rest && change.version() > 1 {
            self.record_version = self.record_version.max(change.version());
        }
        let (Self { topics, groups, offsets, .. }, mut effects) = (&mut *self, Effects::new());
        if let Some((topic, group)) = change.fence().filter(|_| to_offsets) {
            offsets.fences.add(topic, group, offset);
        }
        match change {
            Change::PutTopic { config, if_absent, ends } => {
                let (topic, known) = (&config.topic_name, topics.get(&config.topic_name));
                if to_topics && !(known.is_some() && *if_absent) {
                    if topics.is_deleted(topic) {
                        effects.push(topics.delete_messages(topic, ends, offset));
                    }
                    // The name servers determine which topics are ordered, so keep the flag.
                    let order = known.is_some_and(|known| known.order);
                    topics.put(TopicConfig { order, ..config.clone() }, time_ms);
                    effects.push(Effect::TopicChanged(topic));
                }
            }
            Change::SetOrdered { topic, is_ordered } => {
                if let Some(known) =
                    topics.get(topic).filter(|it| to_topics && it.order != *is_ordered)
                {
                    topics.put(TopicConfig { order: *is_ordered, ..(*known).clone() }, time_ms);
                    effects.push(Effect::TopicChanged(topic));
                }
            }
            Change::DeleteTopic { topic, ends } => {
                if to_topics {
                    effects.push(topics.delete_messages(topic, ends, offset));
                    effects.extend(topics.remove(topic, time_ms));
                    effects.push(Effect::TopicDeleted(topic));
                }
                if to_offsets {
                    effects.push(offsets.delete(Scope::Topic(topic)));
                }
                if to_rest {
                    self.request_modes.forget_topic(topic);
                    self.retention.set_hold(topic, None);
                    self.skips.forget(Scope::Topic(topic));
                    self.dead_letters.forget_topic(topic);
                }
            }
            Change::DeleteMessages { topic, if_absent, ends, .. } => {
                if to_topics && !(*if_absent && topics.get(topic).is_some()) {
                    effects.push(topics.delete_messages(topic, ends, offset));
                }
            }
            Change::Expire { topic, starts } => {
                if to_topics {
                    topics.raise_starts(topic, starts);
                    effects.push(Effect::MessagesDeleted(topic));
                }
            }
            Change::PutGroup { config, if_absent } => {
                let known = groups.get(&config.group_name);
                if to_groups && known.is_none_or(|it| !if_absent && *it != *config) {
                    groups.put(config.clone(), time_ms);
                }
            }
            Change::DeleteGroup { group, with_offsets } => {
                if to_groups {
                    groups.remove(group, time_ms);
                    effects.push(Effect::GroupDeleted(group));
                }
                if to_offsets && *with_offsets {
                    effects.push(offsets.delete(Scope::Group(group)));
                }
                if to_rest {
                    self.request_modes.forget_group(group);
                    self.filters.forget_group(group);
                    self.skips.forget(Scope::Group(group));
                }
            }
            Change::Commit(_) | Change::Raise(_) | Change::Pop(_) if !to_offsets => {}
            Change::Reset(_) | Change::EndReset(_) if !to_offsets => {}
            // Consumers cache their offsets, so a commit could undo a reset.
            Change::Commit(it)
                if offsets.pending_reset(&it.topic, &it.group, it.queue).is_some() => {}
            Change::Commit(it) => effects.extend(offsets.commit(it.key(), it.offset)),
            Change::Raise(it) => effects.extend(offsets.raise(it.key(), it.offset)),
            Change::Reset(it) => effects.push(offsets.reset(it.key(), it.offset)),
            Change::EndReset(it) => effects.extend(offsets.end_reset(it.key(), it.offset)),
            Change::Pop(change) => offsets.apply_pop(change, &mut effects),
            // The remaining changes affect only the rest. A guard does not make a match exhaustive.
            _ if !to_rest => {}
            Change::SetMode(mode) => self.request_modes.set(mode.clone()),
            Change::Override { values, via } => {
                self.overrides.set_all(values, via, offset, time_ms)
            }
            Change::PutQuota(quota) => self.quotas.put(quota),
            Change::DeleteQuota { kind, name } => self.quotas.remove(*kind, name),
            Change::Lock { group, client, queues } => self.locks.lock(group, client, queues),
            Change::Unlock { group, queues } => self.locks.unlock(group, queues),
            Change::LocksExpired { promotions } => self.locks.promotions = *promotions,
            Change::TransactionChecks(all) => all.iter().for_each(|(half, count)| match count {
                0 => _ = self.checks.remove(half),
                _ => self.checks.insert(*half, *count),
            }),
            Change::DelayProgress(progress) => self.delays.set(progress),
            Change::TierStart { store_id, url, takes_over } => {
                self.tier.update(offset, |tier| tier.start(*store_id, url, *takes_over, offset))
            }
            Change::TierDirectory { directory } => {
                self.tier.update(offset, |tier| tier.directory = Some(directory.clone()))
            }
            Change::TierAdopt { store_ids } => {
                self.tier.update(offset, |tier| tier.adopt(store_ids))
            }
            Change::TierAdd(it) => {
                self.tier.update(offset, |tier| tier.segments.insert(it.base, it.clone()))
            }
            Change::TierDrop { base, upload, packs } => {
                self.tier.update(offset, |tier| tier.drop_packs(*base, *upload, packs))
            }
            Change::SetRetention(default) => self.retention.default = Some(*default),
            Change::SetHold { key, hold } => self.retention.set_hold(key, *hold),
            Change::SetFilter { group, topic, filter, is_active } => {
                self.filters.set(group, topic, filter, *is_active)
            }
            Change::SetSkip { topic, group, queue, skip } => {
                self.skips.set(&queue_key(topic, group, *queue), *skip)
            }
            Change::SetDeferred { topic, group, queue, ranges } => {
                self.deferrals.set(&queue_key(topic, group, *queue), ranges)
            }
            Change::MarkDeadLetter { topic, queue, offset, mark, first } => {
                self.dead_letters.set(topic, *queue, *offset, *mark);
                self.dead_letters.remove_before(topic, *queue, *first);
            }
            Change::LostTail(change) => self.lost_tails.apply(change),
            Change::Release { to } => self.log_start = self.log_start.max(Some(*to)),
            Change::DigestRequest | Change::Digest(_) => {}
        }
        if to_rest && let Change::DeleteMessages { topic, ends, if_absent: false, .. } = change {
            for (queue, first) in ends {
                self.dead_letters.remove_before(topic, *queue, *first);
            }
        }
        if to_rest && let Change::Reset(target) = change {
            self.skips.reset(&target.key(), target.offset);
        }
        if to_rest && self.lost_tails.latest().is_some() {
            self.trust_chosen_offset(change);
        }
        effects
    }

    /// Returns the state with the committed offsets of another writer. Only the queues whose offsets
    /// differ lose their leases and pending resets.
    pub fn with_committed(mut self, edited: &Offsets) -> Self {
        let known = std::mem::replace(&mut self.offsets.committed, edited.committed.clone());
        for (queue, offset) in known.entries() {
            if edited.committed.get_in(&queue) != Some(offset) {
                self.offsets.pops.remove_in(&queue);
                self.offsets.pending_resets.remove_in(&queue);
            }
        }
        for chosen in edited.all().filter(|entry| known.get_in(&entry.key()) != Some(&entry.offset))
        {
            self.trust_chosen_offset(&Change::Reset(chosen));
        }
        self
    }

    /// Trusts an offset that an operator or the broker has chosen since a lost tail.
    fn trust_chosen_offset(&mut self, change: &Change) {
        match change {
            Change::Reset(to) => {
                self.lost_tails.resume((&to.topic, &to.group, to.queue), to.offset)
            }
            Change::Pop(pop) => {
                if let Some(state) = self.offsets.pop_state(&pop.topic, &pop.group, pop.queue_id) {
                    let queue = (pop.topic.as_str(), pop.group.as_str(), pop.queue_id as i32);
                    self.lost_tails.resume(queue, state.committed_offset() as i64);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupOffset, Positions, Skip, topics};

    #[test]
    fn first_skipped_offset_remains_until_a_reset_or_a_deletion() {
        let set = |skip| Change::SetSkip { topic: "T".into(), group: "g".into(), queue: 0, skip };
        for (last, remains) in [
            (Change::Commit(GroupOffset::new("T", "g", 0, 9)), true),
            (Change::Reset(GroupOffset::new("T", "g", 1, 0)), true),
            (Change::Reset(GroupOffset::new("T", "g", 0, 4)), true),
            (Change::DeleteGroup { group: "h".into(), with_offsets: true }, true),
            (Change::Reset(GroupOffset::new("T", "g", 0, 3)), false),
            (Change::DeleteGroup { group: "g".into(), with_offsets: false }, false),
            (Change::DeleteTopic { topic: "T".into(), ends: [].into() }, false),
            (set(None), false),
        ] {
            let mut state = State::default();
            for change in [set(Some(Skip::new(3, 1))), set(Some(Skip::new(7, 2))), last.clone()] {
                state.apply(&Record::new(&change, 5, 1));
            }
            let expected = remains.then_some(Skip { first: 3, reader: None });
            assert_eq!(state.skips.get(&queue_key("T", "g", 0)), expected, "{last:?}");
        }
    }

    #[test]
    fn record_changes_neither_a_copy_nor_the_parts_that_include_it() {
        let record = |change, snapshot| Record { change, offset: 5, time_ms: 1, snapshot };
        let config = topics::plain("T", 1, 6);
        let put = Change::PutTopic { config, if_absent: false, ends: [].into() };
        let commit = Change::Commit(GroupOffset::new("T", "g", 0, 7));
        let delete = Change::DeleteTopic { topic: "T".into(), ends: [].into() };
        let mut state = State::default();
        assert_eq!(state.apply(&record(&put, Positions::at(0))), [Effect::TopicChanged("T")]);
        state.apply(&record(&commit, Positions::at(0)));
        let copy = state.clone();
        let effects = state.apply(&record(&delete, Positions { topics: 6, ..Positions::at(5) }));
        assert_eq!(effects, [Effect::OffsetsDeleted(Scope::Topic("T"))]);
        assert!(state.topics.is_same(&copy.topics));
        assert_eq!([state, copy].map(|it| it.offsets.get("T", "g", 0)), [None, Some(7)]);
    }
}
