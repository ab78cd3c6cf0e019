//! The epoch list, which records which process wrote each range of a log, like Kafka's leader epoch
//! cache.
//!
//! An epoch starts whenever a broker starts to write: at every startup of a master, and when a
//! slave is promoted. Its `writer` is random, so two brokers that start writing at the same offset
//! create different epochs. An epoch is written by a single process, so two logs that share an
//! epoch are identical within it, up to the shorter log's end.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A promotion advances the epoch number to the next multiple of this value, ahead of ordinary
/// restarts.
pub const PROMOTION: u64 = 1_000_000;
/// A difference in terms that only a restore or `accept-loss` explains.
pub const SKIPPED_TERMS_MIN: u64 = protocol::leader::TAKEOVER_STEP_MIN;
/// The base of elected leaders' epoch numbers. It exceeds all other epoch numbers, because a
/// master-slave pair can be converted to a replica group.
const ELECTION: u64 = 1 << 40;
/// The number of epochs that are kept after retention has deleted their records. They show that a replica
/// which was absent since then has the same history.
const EXPIRED_MAX: usize = 100;

/// A range of the log that one process wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Epoch {
    /// The epoch number, which increases with each epoch.
    pub number: u64,
    /// A random id of the writing process, generated when the epoch started.
    pub writer: u64,
    /// The offset of the epoch's first byte.
    pub start: u64,
}

impl Epoch {
    /// Returns the key that resolves a split brain. The later epoch wins, and the writer id breaks
    /// ties identically on both brokers.
    pub fn rank(&self) -> (u64, u64) {
        (self.number, self.writer)
    }
}

/// The epochs of a log, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Epochs(Vec<Epoch>);

impl Epochs {
    /// Returns the last epoch, or `None` if the log was never replicated.
    pub fn last(&self) -> Option<Epoch> {
        self.0.last().copied()
    }

    /// Returns the epochs, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Epoch> {
        self.0.iter()
    }

    /// Returns true if the log was never replicated.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Starts an epoch at `start`, the log end offset. Drops the epochs whose data was lost beyond
    /// `start`, and the oldest of those that end before `first`, the log start offset.
    ///
    /// If `promoted` is true, the epoch number jumps far ahead. The replaced master may restart
    /// several times before the two brokers make contact, and it must still lose.
    pub fn begin(&mut self, writer: u64, (first, start): (u64, u64), promoted: bool) -> Epoch {
        // The number increases even if the last epoch was lost, because it must never be reused.
        self.begin_numbered(self.next_number(promoted), writer, (first, start))
    }

    /// Adopts the epochs of a slave that contains this whole log, before the missing tail is
    /// fetched from that slave. The tail does not belong to an epoch that started here and was
    /// lost, but that epoch's number is still not reused.
    ///
    /// The slave may know later epochs, for example when this store was restored from a backup.
    /// The next epoch outranks them, so a [replaced](Self::lacks_promotion_of) master must neither
    /// adopt them nor fetch the tail.
    pub fn adopt(&mut self, theirs: &Epochs) {
        let Some(last) = theirs.last() else { return };
        let lost = self.last().filter(|own| own.rank() > last.rank());
        self.replace_with(theirs, 0);
        self.0.extend(lost.map(|own| Epoch { start: u64::MAX, ..own }));
    }

    /// Returns true if the last epoch of `other` follows a later promotion than the last epoch here.
    pub fn lacks_promotion_of(&self, other: &Epochs) -> bool {
        let promotions = |epochs: &Epochs| epochs.last().map_or(0, |last| last.number / PROMOTION);
        promotions(self) < promotions(other)
    }

    /// Replaces these epochs with `theirs`, but keeps the earlier epochs of a log that starts at
    /// `first`. The other replica has dropped those if its retention has deleted more segments.
    pub fn replace_with(&mut self, theirs: &Epochs, first: u64) {
        let oldest = self.0.iter().position(|epoch| Some(epoch) == theirs.0.first());
        let earlier = self.0.windows(2).take(oldest.unwrap_or(0));
        let kept = earlier.skip_while(|pair| pair[1].start <= first).map(|pair| pair[0]);
        self.0 = kept.chain(theirs.0.iter().copied()).collect();
    }

    /// Returns true if one process has written an epoch of both logs.
    pub fn shares_epoch(&self, other: &Epochs) -> bool {
        let own: BTreeSet<_> = self.0.iter().map(Epoch::rank).collect();
        other.0.iter().any(|epoch| own.contains(&epoch.rank()))
    }

    /// Returns the epochs whose number is at most `number`.
    #[must_use]
    pub fn through(&self, number: u64) -> Epochs {
        Epochs(self.0.iter().copied().filter(|epoch| epoch.number <= number).collect())
    }

    /// Makes the next epoch of a master outrank the epoch `number`, which this log does not contain.
    pub fn reserve_through(&mut self, number: u64) {
        if self.last().is_none_or(|last| last.number < number) {
            self.0.push(Epoch { number, writer: 0, start: u64::MAX });
        }
    }

    /// Returns true if the newest epochs here are exactly those of `other`.
    pub fn ends_with(&self, other: &Epochs) -> bool {
        self.0.ends_with(&other.0)
    }

    /// Returns true if the last epoch of `other` has the number of an epoch here, but another
    /// writer.
    pub fn conflicts_with(&self, other: &Epochs) -> bool {
        other.last().is_some_and(|last| {
            self.0.iter().any(|own| own.number == last.number && own.writer != last.writer)
        })
    }

    /// Returns true if the last epoch here is older than the last epoch of `other`. A follower
    /// neither replicates from a leader with older epochs nor truncates its log for that leader.
    pub fn is_older_than(&self, other: &Epochs) -> bool {
        self.last().map(|epoch| epoch.rank()) < other.last().map(|epoch| epoch.rank())
    }

    /// Returns the offset at which a log that ends at `end` must be truncated to become a prefix of
    /// the leader's log. Returns `None` if it already is a prefix, or if the logs share no epoch.
    pub fn truncation_point(&self, end: u64, leader: &Epochs, leader_end: u64) -> Option<u64> {
        self.common(end, leader, leader_end).filter(|common| *common < end)
    }

    /// Starts the epoch of the leader that was elected in `term`.
    ///
    /// The log of a converted single broker becomes epoch 0. A replica with only a part of that log
    /// therefore does not outrank a backup of the single broker.
    pub fn begin_term(&mut self, term: u64, writer: u64, log: (u64, u64)) {
        if self.0.is_empty() && log.1 > 0 {
            self.0.push(Epoch { number: 0, writer, start: 0 });
        }
        self.begin_numbered(Self::of_term(term), writer, log);
    }

    /// Returns the epoch number that the leader of `term` uses.
    pub fn of_term(term: u64) -> u64 {
        ELECTION + term
    }

    /// Returns the highest term that has an epoch here, or 0. It is not the last epoch's if an older
    /// version has restored the whole group.
    pub fn highest_term(&self) -> u64 {
        self.0.iter().map(|epoch| epoch.number.saturating_sub(ELECTION)).max().unwrap_or(0)
    }

    /// Like [`Epochs::highest_term`], for the epochs that `other` has too.
    pub fn highest_term_shared_with(&self, other: &Self) -> u64 {
        let shared = self.0.iter().filter(|epoch| other.0.contains(epoch));
        shared.map(|epoch| epoch.number.saturating_sub(ELECTION)).max().unwrap_or(0)
    }

    /// Returns the start offset of the epoch with this number.
    pub fn start_of(&self, number: u64) -> Option<u64> {
        self.0.iter().find(|epoch| epoch.number == number).map(|epoch| epoch.start)
    }

    /// Returns the newest epoch that a log ending at `end` reaches. A slave learns its master's
    /// epochs before it has replicated them, so the result may be older than the last epoch.
    pub fn reached(&self, end: u64) -> Option<Epoch> {
        self.0.iter().rev().find(|epoch| epoch.start <= end).copied()
    }

    /// Returns the number of the epoch that [`Epochs::reached`] returns, or 0 if there is none.
    pub fn number_at(&self, end: u64) -> u64 {
        self.reached(end).map_or(0, |epoch| epoch.number)
    }

    fn begin_numbered(&mut self, number: u64, writer: u64, (first, start): (u64, u64)) -> Epoch {
        let oldest = self.0.first().copied();
        self.0.retain(|epoch| epoch.start < start);
        if self.0.is_empty() {
            // A master can lose its whole log in a power loss while its slave keeps part of it.
            // Keep the oldest epoch as evidence that the two logs share a history.
            self.0.extend(oldest.filter(|epoch| epoch.start == start));
        }
        let is_gone = |pair: &&[Epoch]| first > 0 && pair[1].start <= first;
        let gone = self.0.windows(2).take_while(is_gone).count();
        self.0.drain(..gone.saturating_sub(EXPIRED_MAX));
        // Data written before replication was enabled belongs to the first epoch.
        let start = if self.0.is_empty() { 0 } else { start };
        let epoch = Epoch { number, writer, start };
        self.0.push(epoch);
        epoch
    }

    fn next_number(&self, promoted: bool) -> u64 {
        let last = self.0.last().map_or(0, |last| last.number);
        if promoted { (last / PROMOTION + 1) * PROMOTION } else { last + 1 }
    }

    /// Returns the epoch that a promoted broker is about to start. Its writer id is not known yet,
    /// and is 0.
    pub fn upcoming(&self, start: u64) -> Epoch {
        Epoch { number: self.next_number(true), writer: 0, start }
    }

    /// Returns the offset up to which two logs with these end offsets are identical, or `None` if
    /// they share no epoch.
    pub fn common(&self, end: u64, other: &Epochs, other_end: u64) -> Option<u64> {
        let shared = |epoch: &Epoch| other.0.iter().position(|it| it.rank() == epoch.rank());
        let ours = self.0.iter().enumerate().rev();
        ours.filter(|(_, epoch)| epoch.start <= end && epoch.start <= other_end)
            .find_map(|(at, epoch)| Some((at, shared(epoch)?)))
            .map(|(at, other_at)| self.end_of(at, end).min(other.end_of(other_at, other_end)))
    }

    fn end_of(&self, at: usize, end: u64) -> u64 {
        self.0.get(at + 1).map_or(end, |next| next.start.min(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an epoch list from `(writer, start)` pairs, numbered from 1.
    fn epochs(of: &[(u64, u64)]) -> Epochs {
        let number = |(at, (writer, start)): (usize, &(u64, u64))| Epoch {
            number: at as u64 + 1,
            writer: *writer,
            start: *start,
        };
        Epochs(of.iter().enumerate().map(number).collect())
    }

    #[test]
    fn a_recovered_tail_keeps_its_original_epoch() {
        let (slave, other_slave) = (epochs(&[(7, 0)]), epochs(&[(7, 0), (8, 100)]));
        // The master has twice lost everything after offset 100, and recovers the first version up
        // to 150.
        let mut master = other_slave.clone();
        master.adopt(&slave);
        assert_eq!(master.begin(9, (0, 150), false).number, 3);
        assert_eq!(master.common(150, &slave, 150), Some(150));
        assert_eq!(master.common(150, &other_slave, 130), Some(100));
    }

    #[test]
    fn a_restored_master_continues_after_its_later_epochs_but_not_after_a_promotion() {
        let slave = epochs(&[(7, 0), (8, 100), (9, 200)]);
        let mut restored = epochs(&[(7, 0)]);
        restored.adopt(&slave);
        assert_eq!(restored.begin(5, (0, 250), false).number, 4);
        assert_eq!(restored.common(250, &slave, 250), Some(250));
        assert!(!slave.lacks_promotion_of(&restored));
        let mut promoted = slave.clone();
        promoted.begin(6, (0, 250), true);
        assert!(restored.lacks_promotion_of(&promoted) && !promoted.lacks_promotion_of(&restored));
    }

    #[test]
    fn a_promoted_slave_adopts_the_epochs_of_a_promotion_that_it_has_missed() {
        let first_master = epochs(&[(7, 0)]);
        let mut slave = first_master.clone();
        slave.begin(8, (0, 100), true);
        for mut promoted in [first_master.clone(), Epochs::default()] {
            promoted.adopt(&slave);
            assert_eq!(promoted.begin(9, (0, 200), true).number, 2 * PROMOTION);
            assert_eq!(promoted.common(200, &slave, 200), Some(200));
            assert_eq!(promoted.common(200, &first_master, 150), Some(100));
        }
    }

    #[test]
    fn a_part_of_a_converted_log_does_not_reach_the_first_elected_epoch() {
        let mut epochs = Epochs::default();
        epochs.begin_term(2, 7, (0, 100));
        assert_eq!((epochs.number_at(99), epochs.number_at(100)), (0, Epochs::of_term(2)));
        assert_eq!(epochs.common(100, &epochs, 40), Some(40));
    }

    #[test]
    fn an_epoch_with_a_second_writer_is_a_conflict() {
        let own = epochs(&[(7, 0), (8, 100)]);
        assert!(own.conflicts_with(&epochs(&[(7, 0), (9, 40)])));
        assert!(!own.conflicts_with(&own));
        assert!(!own.conflicts_with(&epochs(&[(7, 0), (9, 40), (5, 60)])));
    }

    #[test]
    fn a_log_reaches_only_the_epochs_that_start_within_it() {
        let known = epochs(&[(7, 0), (8, 100)]);
        let reached = |end| known.reached(end).map(|epoch| epoch.number);
        assert_eq!((reached(99), reached(100)), (Some(1), Some(2)));
    }

    #[test]
    fn logs_match_up_to_the_end_of_their_newest_shared_epoch() {
        let master = epochs(&[(7, 0), (8, 100), (9, 200)]);
        let common = |slave: &Epochs, end| master.common(300, slave, end);
        assert_eq!(common(&master, 250), Some(250));
        assert_eq!(common(&epochs(&[(7, 0), (8, 100)]), 250), Some(200), "lost in a power failure");
        assert_eq!(
            common(&epochs(&[(7, 0), (5, 150)]), 170),
            Some(100),
            "written by another master"
        );
        assert_eq!(common(&epochs(&[(7, 0)]), 60), Some(60));
        assert_eq!(common(&epochs(&[(6, 0)]), 60), None, "unrelated history");
        assert_eq!(common(&Epochs::default(), 60), None, "unknown history");
    }

    #[test]
    fn an_epoch_that_a_log_does_not_reach_is_not_shared() {
        let master = epochs(&[(7, 0), (8, 100)]);
        // The slave knows both epochs but has not replicated that far.
        assert_eq!(master.common(300, &master, 40), Some(40));
        assert_eq!(master.common(300, &master, 100), Some(100));
    }

    #[test]
    fn an_absent_slave_shares_an_expired_epoch_with_its_master() {
        let (slave, mut master) = (epochs(&[(7, 0)]), epochs(&[(7, 0), (8, 100)]));
        master.begin(9, (150, 200), false);
        assert_eq!(master.common(200, &slave, 70), Some(70));
    }

    #[test]
    fn a_new_epoch_drops_lost_and_expired_epochs() {
        let mut epochs = epochs(&[(7, 0), (8, 100), (9, 200)]);
        assert_eq!(epochs.begin(5, (0, 150), false), Epoch { number: 4, writer: 5, start: 150 });
        assert_eq!(epochs.0.len(), 3);
        epochs.begin(6, (160, 400), true);
        assert_eq!(epochs.0.iter().map(|epoch| epoch.writer).collect::<Vec<_>>(), [7, 8, 5, 6]);
        assert_eq!(epochs.last().map(|last| last.number), Some(PROMOTION));
        for end in 500..1_000 {
            epochs.begin(end, (end, end), false);
        }
        assert_eq!(epochs.0.len(), EXPIRED_MAX + 2);
        let mut emptied = self::epochs(&[(7, 0)]);
        let slave = emptied.clone();
        emptied.begin(8, (0, 0), false);
        assert_eq!(emptied.common(0, &slave, 90), Some(0), "the slave is truncated, not rejected");
        emptied.begin(9, (0, 0), false);
        emptied.begin(10, (0, 500), false);
        assert_eq!(emptied.common(500, &slave, 90), Some(0));
        let mut first = Epochs::default();
        assert_eq!(
            first.begin(3, (0, 90), false).start,
            0,
            "existing data belongs to the first epoch"
        );
    }

    #[test]
    fn a_follower_keeps_the_epochs_of_segments_that_its_leader_has_deleted() {
        let mut leader = Epochs::default();
        for term in 1..=3 {
            leader.begin_term(term, term, (0, (term - 1) * 100));
        }
        let mut follower = leader.clone();
        leader.begin_term(4, 4, (250, 300));
        // An older version keeps no expired epoch.
        leader.0.drain(..2);
        follower.replace_with(&leader, 150);
        assert!(follower.ends_with(&leader));
        assert_eq!((follower.number_at(50), follower.number_at(150)), (0, Epochs::of_term(2)));
        // A new replica that has copied only the start of the follower's log can reconnect.
        assert_eq!(follower.common(300, &follower, 180), Some(180));
        follower.replace_with(&leader, 200);
        assert_eq!(follower, leader);
    }
}
