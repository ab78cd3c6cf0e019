//! The model of a whole run, and the queries that the checks of responses share.

use std::collections::{BTreeMap, BTreeSet};

use super::log::Log;
use super::tree::LogTree;
use crate::disk::NodeDisk;
use crate::disk::Record;
use crate::history::{Seen, Sent, What};
use crate::outcome::Class;
use crate::world::World;

/// The complete history of a run within the fault budget, with the complete log of each broker.
#[non_exhaustive]
pub struct Model<'a> {
    world: World<'a>,
    pub(crate) logs: Vec<Log<'a>>,
    /// When all groups had drained, in ms of true time, or `u64::MAX` if that never happened.
    pub(crate) drained_ms: u64,
}

/// The losses that the model observed in a run.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Losses {
    /// The number of log tails that were written and later replaced.
    pub truncations: u64,
    /// The number of messages that were acknowledged with `OK` and are not in the complete log.
    pub acknowledged: u64,
}

impl<'a> std::ops::Deref for Model<'a> {
    type Target = World<'a>;

    fn deref(&self) -> &World<'a> {
        &self.world
    }
}

impl<'a> Model<'a> {
    pub(crate) fn new(
        world: World<'a>,
        trees: &'a BTreeMap<String, LogTree>,
        disks: &'a [NodeDisk],
    ) -> Self {
        let logs = (world.cluster.iter())
            .map(|(name, broker)| Log::new((name, broker), &trees[name], world.ledger, disks))
            .collect();
        let drained = world.history.events().iter().find(|it| matches!(it.what, What::Drained));
        Self { logs, drained_ms: drained.map_or(u64::MAX, |event| event.at_ms), world }
    }

    /// Returns the log of a broker name. A write name such as `broker#1` is an alias of its group.
    pub(crate) fn log(&self, broker_name: &str) -> &Log<'a> {
        let log = self.logs.iter().find(|log| Some(log.name) == broker_name.split('#').next());
        log.unwrap_or_else(|| panic!("a response names the unknown broker {broker_name:?}"))
    }

    /// Returns each send that a broker reported as stored, with that broker's log and the true time
    /// of the request and of the response.
    pub(crate) fn stored(&self) -> impl Iterator<Item = (&Sent, &Log<'a>, (u64, u64))> {
        self.history.all_sent().filter_map(|sent| {
            let request = (sent.started_ms, sent.ended.as_ref()?.at_ms);
            Some((sent, self.log(&sent.placed()?.queue.broker_name), request))
        })
    }

    /// Returns true if the record in the response to `sent` is in the final log, and retention had
    /// not deleted it by `at_ms`.
    pub(crate) fn contains(&self, sent: &Sent, at_ms: u64) -> bool {
        let Some(placed) = sent.placed() else { return false };
        let log = self.log(&placed.queue.broker_name);
        log.sent(sent).is_some_and(|it| log.is_kept(it) && !log.is_trimmed(it, at_ms))
    }

    /// Like [`Model::contains`], but also requires that the master at `at_ms` had the record. A later
    /// promotion can bring back records that this master lacked.
    pub(crate) fn serves(&self, sent: &Sent, at_ms: u64) -> bool {
        let Some(placed) = sent.placed() else { return false };
        let log = self.log(&placed.queue.broker_name);
        let master = &log.broker.served_by(at_ms, self.ledger).node;
        let mut copies = log.sent(sent).into_iter().flat_map(|written| &written.copies);
        self.contains(sent, at_ms)
            && copies.any(|copy| {
                log.broker.copies[copy.replica].node == *master && copy.written_ms <= at_ms
            })
    }

    /// Returns true if a decommission copied `record` to the log of `broker_name`.
    pub(crate) fn is_moved(&self, broker_name: &str, record: &Record) -> bool {
        let mut sources = self
            .logs
            .iter()
            .filter(|log| log.name != broker_name && self.history.is_decommissioned(log.name));
        sources.any(|log| {
            let mut originals = record.id.into_iter().flat_map(|id| log.records_of(id));
            originals.any(|original| record.is_copy_of(&original.record))
        })
    }

    /// Returns true if a client read a record that was later truncated. D6 checks that this is legal.
    pub(crate) fn is_truncated(&self, seen: &Seen) -> bool {
        let log = self.log(&seen.queue.broker_name);
        log.seen(seen).is_some_and(|it| !log.is_kept(it))
    }

    /// Returns true if no legal truncation removed a change that was acknowledged during `period`.
    pub(crate) fn keeps_changes(&self, broker_name: &str, period: (u64, u64)) -> bool {
        let log = self.log(broker_name);
        log.losses(log.acknowledged(), period).next().is_none()
    }

    /// Returns true if no legal truncation removed what a broker showed or leased during `period`.
    pub(crate) fn keeps_reads(&self, broker_name: &str, period: (u64, u64)) -> bool {
        let log = self.log(broker_name);
        log.losses(log.visible(), period).next().is_none()
    }

    pub(crate) fn losses(&self) -> Losses {
        let lost =
            self.stored().filter(|(sent, ..)| sent.class() == Class::Ok && !self.contains(sent, 0));
        let truncations = self.logs.iter().map(Log::count_truncations).sum::<usize>() as u64;
        Losses { truncations, acknowledged: lost.count() as u64 }
    }

    /// Describes the guarantee of a message, the fate of each of its records, and the state records
    /// that name their queues, for a failure report. Times are in seconds since `epoch_ms`.
    pub(crate) fn explain(&self, sent: &Sent, epoch_ms: u64) -> Vec<String> {
        let time = |at_ms: u64| match at_ms {
            u64::MAX => "never".to_owned(),
            _ => format!("at {:.3} s", at_ms.saturating_sub(epoch_ms) as f64 / 1_000.0),
        };
        let mut lines =
            vec![format!("the outcome of the send of {} was {:?}", sent.id, sent.class())];
        for log in &self.logs {
            for written in log.records_of(sent.id) {
                let fate = match log.truncation_of(written) {
                    Some(it) => format!(
                        "was truncated ({:?}), which is legal up to {:?}",
                        it.cause, it.permits
                    ),
                    None if !log.is_kept(written) => "was lost without a legal cause".to_owned(),
                    None if log.is_trimmed(written, u64::MAX) => {
                        "was deleted by retention".to_owned()
                    }
                    None => "is in the final log".to_owned(),
                };
                let (record, mode) = (&written.record, log.broker.replication);
                lines.push(format!(
                    "its record at {} in {} of {} ({mode:?}) {fate}",
                    record.address, record.topic, log.name
                ));
                lines.extend(written.copies.iter().map(|copy| {
                    let replica = &log.broker.copies[copy.replica];
                    let (written, flushed) = (time(copy.written_ms), time(copy.flushed_ms));
                    format!(
                        "  {} ({:?} flush): written {written}, fsynced {flushed}",
                        replica.node, replica.flush
                    )
                }));
            }
            let queues = log.records_of(sent.id).map(|it| (&it.record.topic, it.record.queue_id));
            for (topic, queue_id) in BTreeSet::from_iter(queues) {
                for written in &log.tree.records {
                    let fate = if log.is_kept(written) { "" } else { ", truncated" };
                    let (address, at) = (written.record.address, time(written.at_ms()));
                    let changes = written.record.changes_of_queue(topic, queue_id).into_iter();
                    lines.extend(changes.map(|change| {
                        format!("state record at {address}, written {at}{fate}: {change}")
                    }));
                }
            }
        }
        lines
    }
}
