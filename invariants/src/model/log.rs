//! The complete log of one broker name, from offset 0, with the events that removed parts of it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use message::{MessageQueue, PhysicalOffset};

use super::detachment;
use super::tree::{LogTree, Written};
use super::truncation::{self, Cause, Level, Truncated};
use crate::disk::{DiskImage, LogScan, NodeDisk, QueueKey, Record, Tables};
use crate::history::{Seen, Sent};
use crate::identity::Identity;
use crate::ledger::{Adoption, Fault, Ledger, Release};
use crate::outcome::Class;
use crate::promise::{Broker, Flush, Replication};
use crate::site_events::Sites;
use crate::world::key_of;

/// The time by which a new leader's first write can precede the report of its role, in ms.
const ROLE_REPORT_MS: u64 = 100;

/// Retention expired the log below `end`. With replication, only a release record does that, and
/// otherwise the deletion of a segment. E6 and E1 check that the event was due.
struct Trimmed {
    at_ms: u64,
    end: u64,
}

/// The log that the replicas of one broker name agree on at the end of a run.
pub(crate) struct Log<'a> {
    pub(crate) name: &'a str,
    pub(crate) broker: &'a Broker,
    pub(crate) tree: &'a LogTree,
    /// The disks of the replicas that are running at the end.
    pub(crate) disks: Vec<&'a NodeDisk>,
    /// The records of the final log, including those that retention has deleted.
    pub(crate) kept: Vec<&'a Written>,
    /// The same records in the form that the disk checks use.
    pub(crate) complete: NodeDisk,
    pub(crate) queues: BTreeMap<QueueKey, Vec<&'a Written>>,
    /// The other records by their index, each with its truncation if that is legal.
    lost: BTreeMap<usize, Option<Truncated>>,
    truncations: Vec<Truncated>,
    /// The release records that took effect, oldest first.
    pub(crate) releases: Vec<&'a Release>,
    pub(crate) has_tier: bool,
    trims: Vec<Trimmed>,
    /// The true time and the new first offset of each `expire` record that took effect.
    expiries: BTreeMap<QueueKey, Vec<(u64, u64)>>,
    by_id: BTreeMap<Identity, Vec<&'a Written>>,
    pub(super) ledger: &'a Ledger,
}

impl<'a> Log<'a> {
    pub(super) fn new(
        (name, broker): (&'a str, &'a Broker),
        tree: &'a LogTree,
        ledger: &'a Ledger,
        disks: &'a [NodeDisk],
    ) -> Self {
        let is_replica = |disk: &&NodeDisk| broker.copies.iter().any(|it| it.node == disk.node);
        let last = disks.iter().filter(is_replica).filter_map(|disk| last_record(disk, tree)).max();
        // A group leaves a hole for a record that was corrupted before any follower received it.
        let is_hole = |Written { record, copies, .. }: &Written| {
            let has_record =
                |disk: &NodeDisk| disk.log_bytes(record.span()).as_ref() == Some(&record.bytes);
            broker.replication == Replication::Raft
                && copies.len() == 1
                && ledger.is_struck(&broker.copies[copies[0].replica].node, &record.span())
                && !disks.iter().filter(is_replica).any(has_record)
        };
        let mut kept = tree.path_to(last);
        kept.retain(|it| !is_hole(it));
        let mut queues: BTreeMap<QueueKey, Vec<&Written>> = BTreeMap::new();
        for it in kept.iter().filter(|it| it.record.is_queued()) {
            queues.entry((it.record.topic.clone(), it.record.queue_id)).or_default().push(it);
        }
        let (mut lost, mut by_id) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        let mut truncations = truncation::without_records(&kept, broker, ledger);
        for it in &tree.records {
            if kept.binary_search_by_key(&it.index, |kept| kept.index).is_err() {
                let causes = [
                    detachment::truncation_of(it, tree, broker, ledger),
                    truncation::of_record(it, broker, ledger),
                ];
                // The causes have different periods, so a later detachment must not hide a failover.
                truncations.extend(causes.into_iter().flatten());
                lost.insert(
                    it.index,
                    causes.into_iter().flatten().max_by_key(|cause| cause.permits),
                );
            }
            if let Some(id) = it.record.id {
                by_id.entry(id).or_default().push(it);
            }
        }
        truncations.extend(detachment::split_brains(&kept, broker, ledger));
        truncations.extend(detachment::lost_buffers(tree, broker, ledger));
        for fork in lost.keys().filter(|_| broker.replication != Replication::Raft) {
            truncations.extend(truncation::before_fork(
                &tree.records[*fork],
                &kept,
                broker,
                ledger,
            ));
        }
        // An uncommitted release has no effect in a replica group, but a master acts alone.
        let releases = Vec::from_iter(ledger.releases.iter().filter(|it| {
            broker.copies.iter().any(|replica| replica.node == it.node)
                && (broker.replication != Replication::Raft || !lost.contains_key(&it.index))
        }));
        let mut expiries: BTreeMap<QueueKey, Vec<_>> = BTreeMap::new();
        for it in &tree.records {
            // A detached member also acts alone.
            let is_detached = it
                .copies
                .iter()
                .any(|copy| detachment::was_served_alone(copy, broker, ledger, it.at_ms()));
            if broker.replication != Replication::Raft
                || is_detached
                || !lost.contains_key(&it.index)
            {
                for (queue, start) in it.record.expiries() {
                    expiries.entry(queue).or_default().push((it.at_ms(), start));
                }
            }
        }
        let has_tier = kept.iter().any(|it| !it.record.changes("tierStart").is_empty());
        let trims = match &broker.copies[..] {
            // With a tier, messages outlive their segments.
            _ if has_tier => Vec::new(),
            [only] => ledger
                .deletions(&only.node)
                .map(|it| Trimmed { at_ms: it.at_ms, end: it.end })
                .collect(),
            _ => {
                let released = releases.iter().map(|it| Trimmed { at_ms: it.at_ms, end: it.to });
                let deleted = detachment::deletions(broker, ledger)
                    .map(|deletion| Trimmed { at_ms: deletion.at_ms, end: deletion.end });
                released.chain(deleted).collect()
            }
        };
        let mut complete = NodeDisk::new(name, DiskImage::new());
        complete.log = LogScan {
            records: kept.iter().map(|it| it.record.clone()).collect(),
            end: kept.last().map_or(0, |it| it.record.span().end),
            ..complete.log
        };
        let running = disks.iter().filter(is_replica).filter(|it| ledger.down(&it.node).is_none());
        let disks = running.collect();
        Self {
            name,
            broker,
            tree,
            disks,
            kept,
            complete,
            queues,
            lost,
            truncations,
            releases,
            has_tier,
            trims,
            expiries,
            by_id,
            ledger,
        }
    }

    /// Returns the guarantee of a successful response.
    pub(crate) fn acknowledged(&self) -> Level {
        match self.broker.replication {
            Replication::Alone | Replication::AsyncMaster => Level::Local,
            Replication::SyncMaster { .. } | Replication::Raft => Level::Replicated,
        }
    }

    /// Returns the guarantee of a read or a lease. A master serves those without its slave.
    pub(crate) fn visible(&self) -> Level {
        if self.broker.replication == Replication::Raft { Level::Replicated } else { Level::Local }
    }

    /// Returns the guarantee of the response to a send that was stored.
    pub(crate) fn level_of(&self, sent: &Sent) -> Level {
        if sent.class() == Class::Ok && sent.waits { self.acknowledged() } else { Level::Appended }
    }

    /// Returns true if enough replicas are running at the end to serve requests.
    pub(crate) fn is_available(&self) -> bool {
        let (up, all) = (self.disks.len(), self.broker.copies.len());
        if self.broker.replication == Replication::Raft { up > all / 2 } else { up == all }
    }

    /// Returns true if `node` can still have had the records of a run as a single broker at `at_ms`.
    pub(crate) fn is_detached(&self, node: &str, at_ms: u64) -> bool {
        detachment::is_detached(&self.kept, self.broker, self.ledger, (node, at_ms))
    }

    /// Returns true if a restore before `at_ms` can have brought back an epoch that `node` began as a
    /// single broker.
    pub(crate) fn has_restored_detachment(&self, node: &str, at_ms: u64) -> bool {
        let mut restores = self.ledger.restores.iter().filter(|restore| restore.node == node);
        restores.any(|restore| {
            let times = [restore.copied_ms, restore.at_ms];
            restore.at_ms <= at_ms && times.iter().any(|time| self.is_detached(node, *time))
        })
    }

    /// Returns the log offsets at which other logs have left `path`: those of detached replicas,
    /// and those of a pair's masters whose epoch is later than the one that `path` continues.
    pub(crate) fn forks(&self, path: &[&Written]) -> Vec<u64> {
        let is_on_path = |index| path.binary_search_by_key(&index, |written| written.index).is_ok();
        let is_fork = |written: &&Written| {
            let mut nodes =
                written.copies.iter().map(|copy| &self.broker.copies[copy.replica].node);
            let is_undone = |rival: &&Written| {
                self.broker.replication != Replication::Raft
                    && self.tree.start_of(rival) == self.tree.start_of(written)
                    && self.may_have_later_epoch(written, rival)
                    // A slave cannot rule out that its master stored a message later.
                    && (written.copies.len() > 1 || self.has_message_from(written))
            };
            !is_on_path(written.index)
                && written.parent.is_none_or(is_on_path)
                && (nodes.any(|node| self.ledger.was_detached(node)) || path.iter().any(is_undone))
        };
        self.tree.records.iter().filter(is_fork).map(|fork| self.tree.start_of(fork)).collect()
    }

    /// Returns true if the promotion or the startup of the writer of `written` followed that of `rival`.
    /// The fault log shows some promotions only as a startup.
    fn may_have_later_epoch(&self, written: &Written, rival: &Written) -> bool {
        let latest_ms = |record: &Written, faults: &[Fault]| {
            let node = &self.broker.copies[record.copies[0].replica].node;
            let entries = self.ledger.of(node).filter(|entry| faults.contains(&entry.fault));
            let times = entries.map(|entry| entry.at_ms);
            times.filter(|at_ms| *at_ms <= record.at_ms() + ROLE_REPORT_MS).last()
        };
        let is_later = |faults: &[Fault]| latest_ms(written, faults) > latest_ms(rival, faults);
        is_later(&[Fault::RoleChanged]) || is_later(&[Fault::RoleChanged, Fault::Started])
    }

    /// Returns true if `first` or a record that continues it is a message.
    fn has_message_from(&self, first: &Written) -> bool {
        let mut branch = BTreeSet::from([first.index]);
        self.tree.records[first.index..].iter().any(|written| {
            if written.parent.is_some_and(|parent| branch.contains(&parent)) {
                branch.insert(written.index);
            }
            branch.contains(&written.index) && !written.record.is_state()
        })
    }

    /// Returns the sites of this broker name, if it has a standby.
    pub(crate) fn sites(&self) -> Option<&'a Sites> {
        self.ledger.sites().filter(|sites| sites.broker == self.name)
    }

    pub(crate) fn has_pool(&self) -> bool {
        self.broker.copies.iter().any(|replica| replica.commit_ms.is_some())
    }

    /// Returns the final records of `queue` in order.
    pub(crate) fn queue(&self, queue: &MessageQueue) -> &[&'a Written] {
        self.queues.get(&key_of(queue)).map_or(&[], Vec::as_slice)
    }

    /// Returns the final record at `offset` of `queue`.
    pub(crate) fn at(&self, queue: &MessageQueue, offset: u64) -> Option<&'a Written> {
        self.queue(queue).iter().find(|it| it.record.queue_offset == offset).copied()
    }

    /// Returns every record of message `id`, including lost records, oldest first.
    pub(crate) fn records_of(&self, id: Identity) -> impl DoubleEndedIterator<Item = &'a Written> {
        self.by_id.get(&id).into_iter().flatten().copied()
    }

    /// Returns the record that the response to `sent` refers to.
    pub(crate) fn sent(&self, sent: &Sent) -> Option<&'a Written> {
        let placed =
            sent.placed().filter(|it| it.queue.broker_name.split('#').next() == Some(self.name))?;
        let PhysicalOffset(address) = placed.address()?;
        let records = self.records_of(sent.id).filter(|it| it.record.address == address);
        records.min_by_key(|it| !self.is_kept(it))
    }

    /// Returns the record that a client read.
    pub(crate) fn seen(&self, seen: &Seen) -> Option<&'a Written> {
        let read = (seen.address.0, seen.store_timestamp, seen.queue.queue_id, seen.offset.0);
        let records = self.records_of(seen.id?).filter(|Written { record: it, .. }| {
            (it.address, it.store_timestamp, it.queue_id, it.queue_offset) == read
        });
        records.min_by_key(|it| !self.is_kept(it))
    }

    /// Returns when a record of the final log was written, in ms of true time.
    pub(crate) fn written_ms(&self, record: &Record) -> u64 {
        self.tree.find(record).expect("the final log consists of written records").at_ms()
    }

    pub(crate) fn is_kept(&self, written: &Written) -> bool {
        !self.lost.contains_key(&written.index)
    }

    /// Returns the legal truncation that removed a record.
    pub(crate) fn truncation_of(&self, written: &Written) -> Option<Truncated> {
        *self.lost.get(&written.index)?
    }

    /// Returns true if a fault gave a replica a reason to truncate a record with these bytes.
    pub(crate) fn was_truncatable(&self, written: &Written) -> bool {
        self.tree.equal_to(&written.record).any(|it| {
            truncation::of_record(it, self.broker, self.ledger).is_some()
                || detachment::truncation_of(it, self.tree, self.broker, self.ledger).is_some()
                || truncation::has_two_writers(it, self.broker, self.ledger)
        })
    }

    /// Returns true if a record is in the final log, or its loss is legal for this guarantee.
    pub(crate) fn meets(&self, written: &Written, level: Level) -> bool {
        self.is_kept(written) || self.truncation_of(written).is_some_and(|it| it.permits >= level)
    }

    /// Returns the causes of the legal truncations of changes with this guarantee during `period`.
    pub(crate) fn losses(&self, level: Level, period: (u64, u64)) -> impl Iterator<Item = Cause> {
        let overlaps = move |it: &&Truncated| it.period.0 <= period.1 && period.0 <= it.period.1;
        self.truncations
            .iter()
            .filter(overlaps)
            .filter(move |it| it.permits >= level)
            .map(|it| it.cause)
    }

    /// Returns true if retention had expired a record by `at_ms`.
    pub(crate) fn is_trimmed(&self, written: &Written, at_ms: u64) -> bool {
        let (period, record) = (written.at_ms()..=at_ms, &written.record);
        let expiries = self.expiries.get(&(record.topic.clone(), record.queue_id));
        self.trims.iter().any(|it| record.address < it.end && period.contains(&it.at_ms))
            || (expiries.into_iter().flatten())
                .any(|(at_ms, start)| record.queue_offset < *start && period.contains(at_ms))
    }

    /// Returns true if a visible record with the same queue offset was legally truncated.
    pub(crate) fn replaces_visible(&self, Written { record, .. }: &Written) -> bool {
        self.lost.keys().map(|index| &self.tree.records[*index]).any(|lost| {
            (&lost.record.topic, lost.record.queue_id, lost.record.queue_offset)
                == (&record.topic, record.queue_id, record.queue_offset)
                && self.meets(lost, self.visible())
        })
    }

    /// Returns true if an event up to `at_ms` may have removed visible records, as far as a leader
    /// can know.
    pub(crate) fn may_have_lost_visible(&self, at_ms: u64) -> bool {
        truncation::may_have_lost_visible(self.broker, self.ledger, at_ms)
    }

    /// Returns true if a recorded lost tail moves a consumer of `queue` to `offset` at `at_ms`.
    pub(crate) fn is_rewind_target(&self, queue: &MessageQueue, offset: u64, at_ms: u64) -> bool {
        let previous = offset.checked_sub(1).and_then(|previous| self.at(queue, previous));
        let is_start = previous.is_some_and(|written| self.is_trimmed(written, at_ms));
        self.ledger.lost_tails.is_target(queue, offset, is_start, at_ms)
    }

    /// Returns this broker's adoption of `base`. An adopted snapshot can differ from the records before
    /// it only if a pair had legally lost records by then.
    fn adoption(&self, base: u64) -> Option<&Adoption> {
        let adoption = self.ledger.adoptions.get(&base)?;
        self.broker.copies.iter().find(|replica| replica.node == adoption.node)?;
        self.losses(Level::Local, (0, adoption.at_ms)).next().map(|_| adoption)
    }

    /// Returns the offsets that the adoptions during `period` gave `group`. An adoption lowers an offset
    /// to the end of its queue.
    pub(crate) fn adopted_offsets(&self, group: &str, period: Range<u64>) -> Vec<u64> {
        let adoptions = self.ledger.adoptions.keys().filter_map(|base| self.adoption(*base));
        let recent = adoptions.filter(|adoption| period.contains(&adoption.at_ms));
        let own =
            recent.flat_map(|adoption| &adoption.tables.offsets).filter(|(key, _)| key.1 == group);
        own.flat_map(|(_, queues)| queues.values().copied()).collect()
    }

    /// Returns the true time of each change of the active filters of `group`, and whether any filter
    /// remains recorded after the change.
    pub(crate) fn filter_records(&self, group: &str) -> Vec<(u64, bool)> {
        let mut records = Vec::new();
        let mut active = std::collections::BTreeSet::new();
        for written in &self.kept {
            let changes = written.record.changes("setFilter");
            for change in changes.iter().filter(|change| change["group"] == group) {
                let filter = change["filter"].to_string();
                if change["isActive"] == true {
                    active.insert(filter);
                } else {
                    active.remove(&filter);
                }
                records.push((written.at_ms(), !active.is_empty()));
            }
        }
        records
    }

    /// Returns the tables at log offset `end` under `base`.
    pub(crate) fn tables_at(&self, end: u64, base: Option<u64>) -> Tables {
        let adoption = base.and_then(|base| self.adoption(base));
        let mut tables = Tables::default();
        let replay = |tables: &mut Tables, range: Range<u64>| {
            for written in self.kept.iter().filter(|kept| range.contains(&kept.record.address)) {
                tables.apply(&written.record, [0; 3]);
            }
        };
        if let Some(Adoption { offset, tables: adopted, .. }) = adoption {
            replay(&mut tables, 0..*offset);
            tables.adopt(adopted);
            // The snapshot also has the system topics of the configuration under which it was saved.
            let puts = self.tree.records.iter().flat_map(|it| it.record.changes("putTopic"));
            let created = Vec::from_iter(puts.map(|put| put["config"]["topicName"].clone()));
            tables.topics.retain(|topic| {
                created.iter().any(|name| name == topic) || tables.deleted_topics.contains(topic)
            });
        }
        replay(&mut tables, adoption.map_or(0, |adoption| adoption.offset)..end);
        tables
    }

    /// Returns true if enough replicas had stored a record by `at_ms` to give this guarantee.
    pub(crate) fn is_stored(&self, written: &Written, level: Level, at_ms: u64) -> bool {
        let stored =
            written.copies.iter().filter(|copy| match self.broker.copies[copy.replica].flush {
                Flush::Sync => copy.flushed_ms <= at_ms,
                Flush::Async => copy.written_ms <= at_ms,
            });
        if stored
            .clone()
            .any(|copy| detachment::was_served_alone(copy, self.broker, self.ledger, at_ms))
        {
            return true;
        }
        if let Some(sites) = self.sites().filter(|_| level == Level::Replicated) {
            let nodes = stored.map(|copy| &self.broker.copies[copy.replica].node);
            return sites.may_be_quorum(nodes, at_ms);
        }
        let stored = stored.count();
        match (level, self.broker.replication) {
            (Level::Appended, _) => true,
            (Level::Replicated, Replication::SyncMaster { in_sync }) => stored >= in_sync,
            (Level::Replicated, _) => {
                stored > self.broker.copies.len() / 2
                    || stored > self.voters_min(written, at_ms) / 2
            }
            (Level::Local, _) => stored > 0,
        }
    }

    /// Returns the fewest voters that a replica group can have had when it committed a record.
    fn voters_min(&self, written: &Written, at_ms: u64) -> usize {
        let (mut started, mut removed) = (BTreeSet::new(), BTreeSet::new());
        for entry in self.broker.copies.iter().flat_map(|replica| self.ledger.of(&replica.node)) {
            match &entry.fault {
                Fault::Started if entry.at_ms <= written.at_ms() => started.insert(&entry.node),
                Fault::Network { what, .. }
                    if entry.at_ms <= at_ms && what.starts_with("Removed") =>
                {
                    removed.insert(&entry.node)
                }
                _ => false,
            };
        }
        // A broker that is converted to a group runs alone at first.
        if started.len() == 1 { 1 } else { (self.broker.copies.len() - removed.len()).max(3) }
    }

    /// Returns the number of branches that the final log does not contain.
    pub(super) fn count_truncations(&self) -> usize {
        let parents = self.lost.keys().map(|index| self.tree.records[*index].parent);
        parents.filter(|parent| parent.is_none_or(|it| !self.lost.contains_key(&it))).count()
    }
}

/// Returns the index of the last valid record on a disk.
pub(crate) fn last_record(disk: &NodeDisk, tree: &LogTree) -> Option<usize> {
    let find = |log: &LogScan| log.records.iter().rev().find_map(|it| Some(tree.find(it)?.index));
    match disk.log.residue {
        Some(_) => find(&disk.log.with_records_after_corruption(&disk.image)),
        None => find(&disk.log),
    }
}
