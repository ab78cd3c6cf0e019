//! Recovery: brings a store directory into a consistent state at startup. It is idempotent, so if
//! it is killed at any write, the next run starts over and produces the same log.
//!
//! *Invariant:* data covered by the checkpoint is not changed. Later records are validated one by
//! one, and the first invalid one after the committed offset ends the log.

mod log;
mod lost_offsets;
mod missing;
mod plan;
mod progress;
mod queues;
mod reappeared;
mod short;
mod torn;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use message::record::{Checksum, View};
use message::topic;
use runtime::{Clock, Disk};

use crate::checkpoint::{Checkpoint, IndexMark, Times};
use crate::clock_steps::ClockSteps;
use crate::commit_log::{CommitLog, Opened, has_queue_offset, record_at};
use crate::config::{ReplicationMode, StoreConfig};
use crate::consume_queue::{EndsStamp, Queues};
use crate::delay::{self, EverDelayed, Saver};
use crate::deleted::{Deleted, Deleter};
use crate::dispatch::{Dispatcher, Snapshot};
use crate::error::OpenError;
use crate::expired::{ExpiredOffsets, ExpiredTable};
use crate::guard;
use crate::index::{self, Index};
use crate::layout::{Layout, parent};
use crate::newest_messages::{self, NewestMessage};
use crate::quarantine::Quarantine;
use crate::removal::Removal;
use crate::restore;
use crate::segment_set::SegmentSet;
use crate::set_aside::{SetAside, SetAsideReason};

use log::LogFiles;
use lost_offsets::Checkpointed;
pub(crate) use missing::{read, refuse_missing_log};
use missing::{read_checkpoint, refuse_empty_log};
pub(crate) use plan::Plan;
use progress::Progress;

/// The checkpoint's entry count while the queues are rebuilt. It matches no real count.
const REBUILDING: u64 = u64::MAX;

/// The inputs of recovery.
pub(crate) struct RecoveryContext {
    pub(crate) disk: Disk,
    pub(crate) clock: Clock,
    pub(crate) layout: Layout,
    pub(crate) config: Arc<StoreConfig>,
}

/// The result of recovery: a truncated log, queues that know their next offsets, and a dispatcher
/// that must still process the records after the checkpoint.
pub(crate) struct Recovered {
    pub(crate) log: Arc<CommitLog>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) index: Arc<Index>,
    pub(crate) delays: Arc<Saver>,
    pub(crate) deleter: Arc<Deleter>,
    pub(crate) expired: Arc<ExpiredTable>,
    pub(crate) dispatcher: Dispatcher,
    /// The log offset up to which the log and the queues are checkpointed.
    pub(crate) checkpointed: u64,
    /// See [`Checkpoint::committed_to`].
    pub(crate) committed_to: u64,
    /// The messages that the checkpoint lists.
    pub(crate) newest: Vec<NewestMessage>,
}

/// Recovers the store so that it can accept messages. The caller must hold the store's lock.
///
/// The steps are:
///
/// 1. Detect an unclean shutdown. Only then can the kernel have clean pages that are not on disk.
/// 2. Read the checkpoint, which gives the durable part of the log and the queues. Resolve any
///    segments that have reappeared before the start of the log.
/// 3. Restore the queues' offsets from the `queues` file after a graceful shutdown. Otherwise
///    truncate the queues to the checkpoint. Exclude the messages of deleted topics.
/// 4. Scan the log from the checkpoint to find its end. Each record advances its queue's next
///    offset, so that no queue offset is assigned twice. Empty queues continue after their expired
///    messages. A single broker stops if those offsets are lost.
/// 5. Truncate and zero the log after its end, and fsync the rest.
/// 6. Keep the IndexFiles that can be trusted.
/// 7. Durably create the abort file before the first append.
///
/// The scanned records, and any that the index lacks, are dispatched in the background by the
/// regular dispatch task. Until it catches up, the queues know that they have more messages than
/// are visible.
pub(crate) async fn recover(context: &RecoveryContext) -> Result<Recovered, OpenError> {
    let RecoveryContext { disk, clock, layout, config } = context;
    let shutdown = detect_shutdown(disk, layout).await?;
    let (start, files, newest, (expired, is_rebuilt)) = loop {
        let (start, files, newest) = open_log(context, shutdown).await?;
        let expired = ExpiredTable::read(disk, &layout.expired(), start.first).await;
        let expired = expired.map_err(|error| OpenError::disk(&layout.expired(), error))?;
        if !Box::pin(reappeared::resolve(disk, clock, layout, &files, &expired)).await? {
            break (start, files, newest, expired);
        }
    };
    let Start { checkpoint, times, is_truncated, first, checkpointed, committed_to, .. } = start;
    let restored = restore_queues(context, &start, &files, &expired).await?;
    let end = scan_log(context, shutdown, &files, &restored).await?;
    let has_lost_offsets = match checkpoint {
        // The sum in a truncated checkpoint includes the removed records.
        Some(page) if !is_truncated && page.queue_entries != REBUILDING => {
            let covered = Checkpointed { log: first..checkpointed, offset_sum: page.queue_entries };
            let queues = (&restored.queues, restored.queue_entries);
            lost_offsets::detect(covered, &files, queues, &expired, end.offset)?
        }
        _ => false,
    };
    if has_lost_offsets {
        lost_offsets::require_replicas(config, layout)?;
    }
    if has_lost_offsets && !is_rebuilt {
        lost_offsets::record(disk, layout, &expired).await?;
    }
    let expired = (expired, is_rebuilt || has_lost_offsets);
    let expired = Arc::new(ExpiredTable::open(disk, layout.expired(), &restored.queues, expired));
    let (mut opened, has_plan) = truncate_log(context, shutdown, files, &end).await?;
    let end = end.offset;
    opened.shown = committed_to.min(end);
    newest_messages::reserve_offsets(&newest, &restored.queues, &opened.quarantine, first);
    let Indexes { index, indexed, delays, from } =
        open_indexes(context, &start, &opened, &restored, end).await?;
    let unclean = shutdown.unclean;
    tracing::info!(unclean, checkpointed, from, end, "recovered the CommitLog; resuming dispatch");

    let log = Arc::new(CommitLog::new(disk.clone(), clock.clone(), config.clone(), opened));
    *log.queues_start.lock() = first;
    log.note_scanned_from(restored.filled_to);
    check_recovered(&log, &restored.queues, &start, from..end);
    let store_timestamp = times.physic.min(times.logics);
    update_checkpoint(context, &start, (&restored, &index), store_timestamp, &newest).await?;
    let RestoredQueues { queues, deleted, queue_entries, filled_to, .. } = restored;
    let queues = Arc::new(queues);
    let index = Arc::new(index);
    // The previous record's store time is known only if dispatch resumes exactly at the checkpoint.
    let is_known = checkpoint.is_some_and(|checkpoint| checkpoint.durable_to == from);
    let store_timestamp = if is_known { store_timestamp } else { 0 };
    let at = Snapshot { position: from, queue_entries, index: index.mark(), store_timestamp };
    let index_of_delays = Arc::new(delays.index.of_log_ending_at(end));
    let delay = index_of_delays.clone();
    let delays = Arc::new(Saver::new(
        disk.clone(),
        layout.delays(),
        (log.flushed.clone(), log.flush_wanted.clone()),
        index_of_delays,
        delays.has_manifest,
    ));
    let deleter = Arc::new(Deleter::new(disk.clone(), layout.deleted(), deleted));
    let shared = (queues.clone(), index.clone(), deleter.clone());
    let dispatcher = Dispatcher::new(log.clone(), shared, delay, at);

    create_abort_file(disk, layout).await?;
    if has_plan {
        Plan::done(disk, layout).await?;
    }
    // Subtract 1 to force a checkpoint, so that a rebuilt index becomes durable even if nothing is
    // appended.
    let checkpointed = filled_to.saturating_sub(u64::from(is_truncated || indexed < filled_to));
    Ok(Recovered {
        log,
        queues,
        index,
        delays,
        deleter,
        expired,
        dispatcher,
        checkpointed,
        committed_to,
        newest,
    })
}

/// The way in which the last process ended.
#[derive(Clone, Copy)]
struct Shutdown {
    plan: Option<Plan>,
    note: Option<SetAside>,
    unclean: bool,
}

impl Shutdown {
    fn doubt(self, layout: &Layout) -> Option<Removal<'_>> {
        self.note.map(|note| Removal::Doubtful(note, layout))
    }

    /// Returns the offset after which no record may remain.
    fn limit(self) -> u64 {
        if let Some(Plan::TruncateTo(to)) = self.plan { to } else { u64::MAX }
    }
}

/// The durable part of the store.
#[derive(Clone, Copy)]
struct Start {
    shutdown: Shutdown,
    /// The checkpoint on disk.
    saved: Option<Checkpoint>,
    /// The checkpoint without the records that the plan removes, in which case `is_truncated` is true.
    checkpoint: Option<Checkpoint>,
    is_truncated: bool,
    times: Times,
    first: u64,
    checkpointed: u64,
    committed_to: u64,
}

struct RestoredQueues {
    queues: Queues,
    deleted: Deleted,
    queue_entries: u64,
    /// The log offset up to which the queues have all entries.
    filled_to: u64,
    /// A log offset that the entries prove to have been committed.
    dispatched: Option<u64>,
}

struct Indexes {
    index: Index,
    /// The log offset up to which the key index is complete.
    indexed: u64,
    delays: delay::Found,
    /// The log offset at which dispatch resumes.
    from: u64,
}

/// Performs step 1 of [`recover`].
async fn detect_shutdown(disk: &Disk, layout: &Layout) -> Result<Shutdown, OpenError> {
    // Also check the default abort path, which RocketMQ 4.9 uses regardless of configuration.
    let (plan, note) = Plan::read(disk, layout).await?.unzip();
    let unclean = plan.is_some()
        || read(disk, &layout.abort()).await?.is_some()
        || read(disk, &layout.default_abort()).await?.is_some();
    if let Some(Plan::BeginAt(at)) = plan {
        plan::remove_derived(disk, layout, at).await?;
    }
    Ok(Shutdown { plan, note: note.flatten(), unclean })
}

/// Performs step 2 of [`recover`].
async fn open_log(
    context: &RecoveryContext,
    shutdown: Shutdown,
) -> Result<(Start, LogFiles, Vec<NewestMessage>), OpenError> {
    let RecoveryContext { disk, clock, layout, config } = context;
    let Shutdown { plan, unclean, .. } = shutdown;
    let (_, mut checkpoint, mut times, file) = read_checkpoint(disk, layout).await?;
    let saved = checkpoint;
    let mut is_truncated = false;
    if let (Some(Plan::TruncateTo(to)), Some(page)) = (plan, &mut checkpoint)
        && page.durable_to > to
    {
        // Discard the checkpoint's timestamps and index state, because they cover truncated
        // records.
        (page.durable_to, page.index, times) = (to, IndexMark::default(), Times::default());
        is_truncated = true;
    }
    if let Some(page) = &mut checkpoint {
        page.committed_to = page.committed_to.min(shutdown.limit());
    }
    let durable_to = checkpoint.map_or(0, |checkpoint| checkpoint.committed_to);
    let newest = newest_messages::decode(&file, durable_to).unwrap_or_default();
    let mut segments = log::open(disk, &layout.commit_log()).await?;
    if let Some(Plan::BeginAt(at)) = plan {
        plan::begin_at(
            disk,
            config,
            &segments,
            at,
            shutdown.doubt(layout).unwrap_or(Removal::Released),
        )
        .await?;
    }
    let known_end = match checkpoint {
        Some(_) => durable_to,
        None => log::known_end_without_checkpoint(&segments, unclean)?,
    };
    let durability = log::Durability { durable_to, known_end, unclean };
    let quarantine = Quarantine::open(disk, clock.clone(), layout.quarantine()).await;
    let quarantine = quarantine.map_err(|error| OpenError::disk(&layout.quarantine(), error))?;
    if config.is_in_group() {
        let padded =
            short::pad_truncated(disk, segments, &quarantine, config.segment_size, known_end).await;
        segments = padded.map_err(|error| OpenError::disk(&layout.commit_log(), error))?;
    }
    let first = segments.first().map_or(0, |first| first.base);
    let checkpointed = checkpoint.map_or(0, |page| page.durable_to).max(first);
    let committed_to = durable_to.max(first);
    let start = Start {
        shutdown,
        saved,
        checkpoint,
        is_truncated,
        times,
        first,
        checkpointed,
        committed_to,
    };
    Ok((start, LogFiles { segments, durability, quarantine }, newest))
}

/// Performs step 3 of [`recover`].
async fn restore_queues(
    RecoveryContext { disk, layout, config, .. }: &RecoveryContext,
    start: &Start,
    LogFiles { segments, quarantine, .. }: &LogFiles,
    expired: &ExpiredOffsets,
) -> Result<RestoredQueues, OpenError> {
    let Start { shutdown, saved, checkpoint, is_truncated, times, first, checkpointed, .. } =
        *start;
    let Shutdown { plan, unclean, .. } = shutdown;
    let queues = queues::open(disk, layout, config).await?;
    if unclean {
        queues.require_full_sync();
    }
    let emptied = restore::empty_listed(&queues, disk, layout).await;
    let emptied = emptied.map_err(|error| OpenError::disk(&layout.rebuild_queues(), error))?;
    let was_rebuilding = checkpoint.is_some_and(|page| page.queue_entries == REBUILDING);
    if was_rebuilding {
        queues::remove_torn(&queues).await?;
    }
    let emptied = emptied || was_rebuilding;
    let deleted = Deleted::read(disk, &layout.deleted()).await;
    let deleted = deleted.map_err(|error| OpenError::disk(&layout.deleted(), error))?;
    if was_rebuilding {
        let log_view = queues::LogView::new(segments, quarantine, checkpointed);
        let removed = queues::remove_headless(&queues, &deleted, &log_view).await;
        removed.map_err(|error| OpenError::disk(&layout.queues(), error))?;
    }
    queues::remove_deleted(&queues, &deleted, |queue| queue.has_no_files()).await?;
    if checkpoint.is_none() {
        refuse_empty_log(disk, layout, (segments, &queues, &times)).await?;
    }
    let stamp = checkpoint.filter(|_| !unclean && !emptied).map(|checkpointed| EndsStamp {
        durable_to: checkpointed.durable_to,
        queue_entries: checkpointed.queue_entries,
        log_first: first,
    });
    let mut log_view = queues::LogView::new(segments, quarantine, checkpointed);
    let is_proof = config.entries_prove_commits() && plan.is_none();
    log_view.dispatched = is_proof.then(Default::default);
    log_view.unclean = unclean;
    log_view.starts = Some((expired, &deleted));
    // The checkpoint's entry count includes the records that a truncation removes.
    let untruncated_entries = match saved.filter(|_| is_truncated) {
        Some(page) => Some(queues::count_entries(&queues, &deleted, page.durable_to).await?),
        None => None,
    };
    let whole = queues::restore_offsets(disk, layout, &queues, stamp).await?
        || queues::truncate(&queues, &log_view).await?;
    // Repeat this for all queues, including those whose files reappeared after a power loss and
    // have just been truncated.
    queues::remove_deleted(&queues, &deleted, |_| true).await?;
    let mut queue_entries = 0;
    for queue in queues.all() {
        queue_entries += queue.end();
        queue.assign_from(queue.end());
    }
    let found_entries = untruncated_entries.unwrap_or(queue_entries);
    let is_whole = |page: Checkpoint| page.queue_entries == found_entries;
    let whole = whole && !emptied && checkpoint.is_some_and(is_whole);
    let filled_to = if whole { checkpointed } else { first };
    let dispatched = log_view.dispatched.take().map(|offset| offset.into_inner());
    Ok(RestoredQueues { queues, deleted, queue_entries, filled_to, dispatched })
}

/// Performs step 4 of [`recover`].
async fn scan_log(
    context: &RecoveryContext,
    shutdown: Shutdown,
    LogFiles { segments, durability, quarantine }: &LogFiles,
    RestoredQueues { queues, filled_to, dispatched, .. }: &RestoredQueues,
) -> Result<log::End, OpenError> {
    let range = *filled_to..shutdown.limit();
    let end = walk(context, segments, (durability, quarantine), range, queues).await?;
    if *dispatched > Some(end.offset) {
        torn::note_lost_tail(&context.disk, &context.layout, end.offset).await?;
    }
    reserve_corrupt_offsets(segments, quarantine, queues, end.offset);
    Ok(end)
}

/// Performs step 5 of [`recover`]. Also returns true if the plan's file exists.
async fn truncate_log(
    RecoveryContext { disk, clock, layout, config }: &RecoveryContext,
    shutdown: Shutdown,
    LogFiles { segments, durability, quarantine }: LogFiles,
    end: &log::End,
) -> Result<(Opened, bool), OpenError> {
    let plan = shutdown.plan;
    let reason = match plan {
        Some(Plan::TruncateTo(_)) => shutdown.doubt(layout).unwrap_or(Removal::Uncommitted),
        _ if torn::is_doubtful_end(&segments, end.offset) => {
            let note = SetAside::new(SetAsideReason::CorruptTail, end.offset, clock.now_ms());
            // With a plan, an interrupted recovery continues in the same directory.
            let text = Plan::TruncateTo(end.offset).encode_with(Some(note));
            let saved = disk.replace(&layout.plan(), &text).await;
            saved.map_err(|error| OpenError::disk(&layout.plan(), error))?;
            Removal::Doubtful(note, layout)
        }
        _ => Removal::Uncommitted,
    };
    let mut opened =
        log::truncate_and_sync(disk, config, segments, (&durability, end), quarantine, reason)
            .await?;
    let clock_steps = ClockSteps::open(disk, layout.clock_steps()).await;
    opened.clock_steps =
        clock_steps.map_err(|error| OpenError::disk(&layout.clock_steps(), error))?;
    Ok((opened, plan.is_some() || matches!(reason, Removal::Doubtful(..))))
}

/// Performs step 6 of [`recover`], for a log that ends at `end`.
async fn open_indexes(
    RecoveryContext { disk, clock, layout, config }: &RecoveryContext,
    start: &Start,
    opened: &Opened,
    restored: &RestoredQueues,
    end: u64,
) -> Result<Indexes, OpenError> {
    let Start {
        shutdown: Shutdown { unclean, .. }, checkpoint, is_truncated, times, first, ..
    } = *start;
    let filled_to = restored.filled_to;
    let info = index::RecoveryInfo {
        checkpoint: checkpoint.as_ref(),
        index_timestamp: times.index,
        is_truncated,
        unclean,
        log: &opened.segments,
        end,
    };
    let found = index::open((disk, clock), layout.index(), config, &info).await;
    let (index, indexed) = found.map_err(|error| OpenError::disk(&layout.index(), error))?;
    let from = filled_to.min(indexed);
    let directory = layout.delays();
    if config.copies == ReplicationMode::Followed {
        let begun = delay::prepare_follower(disk, &directory).await;
        begun.map_err(|error| OpenError::disk(&directory, error))?;
    }
    let quarantined =
        Vec::from_iter(opened.quarantine.all().iter().map(|range| range.from..range.to));
    let delays = delay::open(
        disk,
        &directory,
        config.delays_in_memory_max,
        first..end,
        (from, ever_delayed(&restored.queues)),
        &quarantined,
    );
    let delays = delays.await.map_err(|error| OpenError::disk(&directory, error))?;
    let from = from.min(delays.index.from());
    Ok(Indexes { index, indexed, delays, from })
}

/// Checks a recovered log whose records in `undispatched` are not in the queues yet.
fn check_recovered(log: &CommitLog, queues: &Queues, start: &Start, undispatched: Range<u64>) {
    let Start { shutdown: Shutdown { unclean, .. }, checkpointed, .. } = *start;
    let Range { start: from, end } = undispatched;
    let limit = start.shutdown.limit();
    let config = &log.config;
    runtime::sim_check!(log.check_role_start(queues, from));
    runtime::sim_check!(log.check_queue_ends(queues, from));
    guard!(end <= limit, "recovery kept records after the truncation offset {limit}");
    guard!(from <= checkpointed, "dispatch would skip the records after {checkpointed}");
    runtime::sim_assert!(
        log.is_on_device(start.committed_to..log.flushed.reached()),
        "recovered records are marked as flushed but are not durable"
    );
    runtime::sim_assert!(
        config.shows_found
            || config.copies == ReplicationMode::Ignored
            || log.visible().reached() <= start.committed_to,
        "recovery made records visible that may not be committed"
    );
    guard!(
        log.segments.last().is_some_and(|last| last.base <= end),
        "recovery kept a segment after the log's end {end}"
    );
    if unclean {
        runtime::sim_check!(log.check_tail_is_zeroed());
    }
}

/// Replaces a checkpoint that is missing, or that covers data that recovery has removed.
async fn update_checkpoint(
    RecoveryContext { disk, layout, .. }: &RecoveryContext,
    start: &Start,
    (restored, index): (&RestoredQueues, &Index),
    store_timestamp: u64,
    newest: &[NewestMessage],
) -> Result<(), OpenError> {
    let Start { checkpoint, is_truncated, times, checkpointed, .. } = *start;
    let RestoredQueues { queue_entries, filled_to, .. } = *restored;
    create_parent(disk, layout, &layout.checkpoint()).await?;
    if let Some(page) = checkpoint.filter(|_| !is_truncated && checkpoint != start.saved) {
        // The truncation has lowered only the committed offset.
        write_initial_checkpoint(disk, layout, &page, newest).await?;
    }
    if checkpoint.is_none() || is_truncated {
        let mark = Checkpoint {
            durable_to: checkpointed,
            committed_to: checkpointed,
            queue_entries: if filled_to < checkpointed { REBUILDING } else { queue_entries },
            index: index.remaining(IndexMark { timestamp: times.index, ..IndexMark::default() }),
            store_timestamp,
        };
        write_initial_checkpoint(disk, layout, &mark, newest).await?;
    } else if let Some(page) = checkpoint {
        let queue_entries = if filled_to < checkpointed { REBUILDING } else { page.queue_entries };
        let marked = Checkpoint { queue_entries, index: index.remaining(page.index), ..page };
        if marked != page {
            mark_rebuild(disk, layout, &marked, newest).await?;
        }
    }
    Ok(())
}

/// Returns the kinds of delayed messages that the store has ever contained.
fn ever_delayed(queues: &Queues) -> EverDelayed {
    let queues = queues.all();
    let mut levels = queues.iter().filter(|queue| queue.topic() == topic::SCHEDULE);
    EverDelayed {
        by_level: levels.any(|queue| queue.min_offset() < queue.next_offset()),
        by_time: queues.iter().any(|queue| queue.topic() == topic::TIMER),
    }
}

/// Scans `range` of the log, or up to the log's end, and records each message's offset in its
/// queue. Corrupt ranges are persisted before anything is truncated or checkpointed.
async fn walk(
    context: &RecoveryContext,
    segments: &SegmentSet,
    (durability, quarantine): (&log::Durability, &Quarantine),
    range: Range<u64>,
    queues: &Queues,
) -> Result<log::End, OpenError> {
    let files_end = segments.last().map_or(0, |last| last.end());
    let mut progress =
        Progress::begin(&context.clock, &context.config.recovery, range.start..files_end);
    let on_record = |record: &View<'_>| {
        progress.at(record.physical_offset.0);
        note_queue_offset(queues, record);
    };
    let limit = range.end;
    if context.config.is_in_group() {
        let tail = durability.known_end..limit;
        torn::release_uncommitted(&context.disk, &context.layout, quarantine, tail).await?;
    }
    let end = log::find_end(segments, durability, quarantine, range, on_record)?;
    if context.config.is_in_group() && end.offset < limit {
        torn::note_if_corrupt(&context.disk, &context.layout, segments, end.offset).await?;
    }
    let noted = quarantine.write(&context.disk).await;
    noted.map_err(|error| OpenError::disk(&context.layout.quarantine(), error))?;
    Ok(end)
}

/// Reserves the queue offsets of corrupt records, so that they are not assigned again. This matters
/// if the last message of a queue is corrupted before its entry is written and the broker is then
/// killed. A consumer that had consumed that message would skip the next one if it got the same
/// offset.
fn reserve_corrupt_offsets(
    segments: &SegmentSet,
    quarantine: &Quarantine,
    queues: &Queues,
    end: u64,
) {
    for range in quarantine.all().into_iter().filter(|range| range.from < end) {
        let record = segments.find(range.from).map(|segment| record_at(&segment, range.from));
        let Some(Ok(record)) = record else { continue };
        let Ok(view) = View::parse(&record) else { continue };
        // If the corruption is outside the body, the fields must at least continue a known queue.
        let queue = queues.find(view.topic, view.queue_id);
        let is_next = queue.is_some_and(|queue| queue.next_offset() == view.queue_offset.0);
        if is_next || view.checksum(&record) != Checksum::Mismatch {
            note_queue_offset(queues, &view);
        }
    }
}

/// Writes a hotfire checkpoint to a store that has no usable one. From then on, a missing
/// checkpoint means that it was lost, not that the store is new.
async fn write_initial_checkpoint(
    disk: &Disk,
    layout: &Layout,
    mark: &Checkpoint,
    newest: &[NewestMessage],
) -> Result<(), OpenError> {
    let path = layout.checkpoint();
    let left = disk.replace(&path, &newest_messages::encode(mark, newest)).await;
    left.map_err(|error| OpenError::disk(&path, error))
}

/// Records that dispatch is about to write queue or index entries below the checkpoint, which a power
/// loss can tear.
async fn mark_rebuild(
    disk: &Disk,
    layout: &Layout,
    page: &Checkpoint,
    newest: &[NewestMessage],
) -> Result<(), OpenError> {
    let path = layout.checkpoint();
    match disk.replace(&path, &newest_messages::encode(page, newest)).await {
        // A full disk must not keep consumers from reading.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            tracing::error!(%error, "failed to record the rebuild of the queues or the index; after a power loss, run `store check`");
            Ok(())
        }
        written => written.map_err(|error| OpenError::disk(&path, error)),
    }
}

/// Advances the next offset of the record's queue past the record.
fn note_queue_offset(queues: &Queues, record: &View<'_>) {
    if !has_queue_offset(record.sys_flag) {
        return;
    }
    let queue = queues.get(record.topic, record.queue_id);
    if queue.is_storable() {
        queue.found(record.queue_offset.0);
    }
}

/// Creates the directory of a file that was configured to be elsewhere.
async fn create_parent(disk: &Disk, layout: &Layout, path: &str) -> Result<(), OpenError> {
    let directory = parent(path);
    if directory == layout.root() {
        return Ok(());
    }
    disk.create_dir(directory).await.map_err(|error| OpenError::disk(directory, error))
}

async fn create_abort_file(disk: &Disk, layout: &Layout) -> Result<(), OpenError> {
    let path = layout.abort();
    create_parent(disk, layout, &path).await?;
    let raise = async {
        disk.write(&path, &[]).await?;
        disk.sync_file(&path).await?;
        disk.sync_dir(parent(&path)).await?;
        let other = layout.default_abort();
        if other == path || disk.read(&other).await.is_err() {
            return Ok(());
        }
        // The configured abort file now exists, so the default one is redundant.
        disk.remove_file(&other).await?;
        disk.sync_dir(parent(&other)).await
    };
    raise.await.map_err(|error: io::Error| OpenError::disk(&path, error))
}
