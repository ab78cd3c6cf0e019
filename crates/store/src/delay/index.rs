//! The index of pending delayed messages, ordered by due time.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use runtime::sync::{Mutex, Watermark};
use runtime::{Monotonic, SegmentFile};

use super::entry::{Entry, Event, KIND_RECALL, KIND_TIMER};
use super::manifest::{Manifest, RunMark};
use super::router::Router;
use super::run::{PAGE_ENTRIES, Reader, Run};

/// The backoff after the first failed delivery of a message. It doubles with each further failure.
const RETRY_FIRST: Duration = Duration::from_secs(1);
/// The maximum backoff. A message that would exceed it is set aside until the next startup.
const RETRY_LAST: Duration = Duration::from_secs(300);
/// A save creates a run only if there are more than `in_memory_max / LOOSE_PART` entries in memory.
/// Fewer entries are written into the manifest instead.
const LOOSE_PART: usize = 256;
/// The lower bound on the number of runs allowed before a merge. It applies when `in_memory_max` is
/// small.
const RUNS_LEAST: usize = 4;
/// The upper bound on the number of runs allowed before a merge.
const RUNS_MOST: usize = 64;

/// The pending delayed messages. Dispatch updates the index from visible records, and the delivery
/// task takes due messages from it.
///
/// *Invariant:* a message is removed only when dispatch reaches the record derived from it. A crash
/// before that point therefore loses nothing. It also duplicates nothing, because recovery
/// dispatches the derived record again.
pub(crate) struct DelayIndex {
    state: Mutex<State>,
    /// Advances when the earliest due time may have changed.
    changed: Watermark,
    /// Advances when there are more than `in_memory_max` entries in memory.
    over_limit: Watermark,
    /// The maximum number of entries kept in memory before they are written to a run.
    in_memory_max: usize,
    /// The log offset from which dispatch must apply records to this index.
    from: u64,
    /// The end offset of the log at startup or at the last role change.
    recovered_end: AtomicU64,
    router: Router,
    is_truncated: bool,
}

#[derive(Default)]
struct State {
    /// The entries added since the last run was created.
    waiting: BTreeSet<Entry>,
    runs: Vec<Run>,
    next_run: u64,
    /// Entries handed to the delivery task, by log offset. Their delivery records may be appended
    /// already, but have not been dispatched.
    taken: BTreeMap<u64, Entry>,
    /// The log offsets of entries that are done but still in `waiting` or in a run. They are
    /// dropped when they become due.
    done: BTreeSet<u64>,
    /// RocketMQ 5's recall records. They are kept while they are in the log, because RocketMQ may
    /// roll a recalled message again.
    recalls: BTreeSet<Entry>,
    /// Entries whose delivery has failed, by log offset.
    failing: BTreeMap<u64, Failing>,
    /// The log offsets of messages that are being recalled or copied to another segment. They are
    /// not delivered meanwhile.
    held: BTreeSet<u64>,
    /// No message below this log offset is pending, because its segment was deleted and its pending
    /// messages were copied. The segment can also be missing; its return then rebuilds the index.
    floor: u64,
    /// For each kind, the log offset below which RocketMQ has delivered all messages.
    delivered: BTreeMap<u16, u64>,
    /// A due time in ms and a log offset. RocketMQ has delivered the timer messages that are below
    /// both.
    timers_delivered: (u64, u64),
    /// The end offset of the last record applied to the index.
    position: u64,
    /// The log offset of the first delayed message that this process has seen, if any.
    first_parked: Option<u64>,
    /// The number of merges so far.
    merges: u64,
    /// Whether the index contains all pending messages. For a store taken over from RocketMQ, this
    /// is false until the log has been read and RocketMQ's deliveries are excluded.
    is_complete: bool,
    /// Whether a page of a run is corrupt. The next startup then rebuilds the index from the log.
    is_corrupt: bool,
    /// Whether the last attempt to read the first entry of some run failed with an I/O error.
    is_unread: bool,
    /// The quarantined ranges whose records dispatch has not applied.
    skipped: Vec<Range<u64>>,
}

/// A message whose delivery has failed.
#[derive(Clone, Copy)]
struct Failing {
    entry: Entry,
    /// The backoff after the next failure.
    pause: Duration,
    /// The time of the next attempt. `None` if an attempt is in flight or the message is set aside.
    retry_at: Option<Monotonic>,
    is_aside: bool,
}

/// The result of trying to suspend the delivery of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    /// The caller now holds the message.
    Held,
    /// The message is being delivered, is held by another caller, or cannot be looked up right now.
    Busy,
    /// The message is no longer pending.
    Gone,
}

/// The next deadlines for the delivery task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Next {
    /// The due time of the next message, in ms of the wall clock.
    pub(crate) due_ms: Option<u64>,
    /// The time of the next retry of a failed delivery.
    pub(crate) retry_at: Option<Monotonic>,
    /// Whether a run could not be read, so that earlier messages may exist.
    pub(crate) is_unsure: bool,
}

impl DelayIndex {
    /// Creates an empty index to which records are applied starting at log offset `position`.
    pub(crate) fn new(in_memory_max: u64, position: u64, is_complete: bool) -> Self {
        let state = State { position, is_complete, ..State::default() };
        Self {
            state: Mutex::new(state),
            changed: Watermark::default(),
            over_limit: Watermark::default(),
            in_memory_max: usize::try_from(in_memory_max).unwrap_or(usize::MAX),
            from: position,
            recovered_end: AtomicU64::new(0),
            router: Router::default(),
            is_truncated: false,
        }
    }

    /// Returns this index with [`DelayIndex::is_truncated`] set to `is_truncated`.
    pub(super) fn of_truncated_log(self, is_truncated: bool) -> Self {
        Self { is_truncated, ..self }
    }

    /// Returns this index without the records of the `quarantined` ranges before its position.
    pub(super) fn skipping(self, quarantined: &[Range<u64>]) -> Self {
        let mut state = self.state.lock();
        state.skipped = quarantined.to_vec();
        state.skipped = state.skipped_before(self.from);
        drop(state);
        self
    }

    /// Returns this index for a log that ended at `recovered_end` at startup.
    pub(crate) fn of_log_ending_at(self, recovered_end: u64) -> Self {
        Self { recovered_end: AtomicU64::new(recovered_end), ..self }
    }

    /// Treats the records before `end` as recovered, before a replica starts to accept messages.
    pub(crate) fn catch_up_to(&self, end: u64) {
        self.recovered_end.store(end, Ordering::Release);
    }

    /// Makes all taken and held messages pending again, because the log was truncated at `to`. If a
    /// derived record survived, dispatching that record marks its message as done.
    pub(crate) fn truncate(&self, to: u64) {
        self.recovered_end.fetch_min(to, Ordering::AcqRel);
        let taken: Vec<Entry> = self.state.lock().taken.values().copied().collect();
        taken.iter().for_each(|entry| self.put_back(entry));
        self.state.lock().held.clear();
        self.changed.raise_to(self.changed.reached() + 1);
    }

    /// Checks that delivery waits for the records before `end`.
    pub(crate) fn check_recovers_to(&self, end: u64) {
        runtime::sim_assert!(
            self.is_catching_up() == (self.position() < end),
            "a new leader's delay index does not wait for exactly the records before {end}"
        );
    }

    /// Returns the log offsets in `range` of the pending messages that are not in a run.
    pub(crate) fn pending_in_memory(&self, range: Range<u64>) -> Vec<u64> {
        let state = self.state.lock();
        let failing = state.failing.values().map(|failing| &failing.entry);
        let all = state.waiting.iter().chain(state.taken.values()).chain(failing);
        let offsets = all.filter(|entry| !state.is_below(entry)).map(|entry| entry.physical);
        offsets.filter(|at| range.contains(at) && !state.done.contains(at)).collect()
    }

    /// Returns the router that selects the destinations of the messages.
    pub(crate) fn router(&self) -> &Router {
        &self.router
    }

    /// Returns true if some recovered records have not been applied yet. The index may then contain
    /// messages that those records deliver or recall.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.position() < self.recovered_end.load(Ordering::Acquire)
    }

    /// Returns true if the log was truncated below the position that an earlier process had saved.
    /// Messages that only an external offset table marks as delivered may then need redelivery.
    pub(crate) fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Restores the state from `manifest`. `runs` are the opened runs that it lists.
    pub(super) fn restore(&self, manifest: Manifest, runs: Vec<Run>, floor: u64) {
        let mut state = self.state.lock();
        state.position = manifest.position.max(floor);
        state.next_run = manifest.next_run;
        (state.recalls, state.waiting) =
            manifest.loose.into_iter().partition(|entry| entry.kind == KIND_RECALL);
        state.recalls.retain(|recall| recall.physical >= floor);
        state.done = manifest.done.into_iter().collect();
        state.skipped = manifest.skipped;
        state.skipped.retain(|range| range.end > floor);
        state.runs = runs;
        state.floor = floor;
        state.is_complete = true;
    }

    /// Applies the `events` that dispatch collected, in log order, from records between
    /// [`DelayIndex::from`] and `position`.
    pub(crate) fn apply(&self, events: &mut Vec<Event>, position: u64) {
        let mut state = self.state.lock();
        state.position = state.position.max(position);
        self.apply_locked(state, events);
    }

    /// Applies the `events` of the skipped records in the `repaired` range.
    pub(crate) fn apply_repaired(&self, events: &mut Vec<Event>, repaired: Range<u64>) {
        let mut state = self.state.lock();
        let remainders = state.skipped.iter().flat_map(|range| {
            [range.start..range.end.min(repaired.start), range.start.max(repaired.end)..range.end]
        });
        state.skipped = remainders.filter(|range| !range.is_empty()).collect();
        self.apply_locked(state, events);
    }

    fn apply_locked(&self, mut state: MutexGuard<'_, State>, events: &mut Vec<Event>) {
        if events.is_empty() {
            return;
        }
        let earliest = state.waiting.first().copied();
        for event in events.drain(..) {
            match event {
                Event::Parked(entry) => {
                    state.first_parked.get_or_insert(entry.physical);
                    state.waiting.insert(entry);
                }
                Event::Done(physical) => state.finish(physical),
                Event::Recalled(recall) => {
                    state.recalls.insert(recall);
                }
            }
        }
        let is_earlier = state.waiting.first().copied() != earliest;
        let is_over_limit = state.waiting.len() > self.in_memory_max;
        drop(state);
        if is_earlier {
            self.changed.raise_to(self.changed.reached() + 1);
        }
        if is_over_limit {
            self.over_limit.raise_to(self.over_limit.reached() + 1);
        }
    }

    /// Records that dispatch has passed the quarantined `range`.
    pub(crate) fn note_skipped(&self, range: Range<u64>) {
        if range.end > self.from {
            self.state.lock().skipped.push(range.start.max(self.from)..range.end);
        }
    }

    /// Returns the quarantined ranges before `end` whose records have not been applied.
    pub(crate) fn skipped_before(&self, end: u64) -> Vec<Range<u64>> {
        self.state.lock().skipped_before(end)
    }

    /// Returns the log offset from which dispatch must apply records to this index.
    pub(crate) fn from(&self) -> u64 {
        self.from
    }

    /// Returns the end offset of the last record applied to the index.
    pub(super) fn position(&self) -> u64 {
        self.state.lock().position
    }

    /// Returns the log offset of the first delayed message that this process has seen, if any.
    pub(super) fn first_parked(&self) -> Option<u64> {
        self.state.lock().first_parked
    }

    /// Marks the index as complete, after RocketMQ's deliveries have been excluded.
    pub(crate) fn complete(&self) {
        self.state.lock().is_complete = true;
    }

    /// Returns true if the index contains all pending messages.
    pub(crate) fn is_complete(&self) -> bool {
        self.state.lock().is_complete
    }

    /// Drops the messages that were delivered before the restart. Call this before delivery starts.
    ///
    /// Also excludes the messages that RocketMQ has delivered. `delivered` maps each kind to the
    /// log offset below which it is delivered. `timers` is a due time and a log offset, and timer
    /// messages below both are delivered.
    pub(crate) fn drop_done(&self, delivered: BTreeMap<u16, u64>, timers: (u64, u64)) {
        let mut state = self.state.lock();
        (state.delivered, state.timers_delivered) = (delivered, timers);
        let State { waiting, done, .. } = &mut *state;
        waiting.retain(|entry| !done.remove(&entry.physical));
    }

    /// Drops all entries below log offset `floor`, at which the log now starts.
    pub(crate) fn forget_below(&self, floor: u64) {
        let mut state = self.state.lock();
        state.floor = state.floor.max(floor);
        state.done = state.done.split_off(&floor);
        state.skipped.retain(|range| range.end > floor);
        state.waiting.retain(|entry| entry.physical >= floor);
        state.recalls.retain(|recall| recall.physical >= floor);
        state.failing = state.failing.split_off(&floor);
    }

    /// Returns the log offset below which the index has no messages.
    pub(super) fn floor(&self) -> u64 {
        self.state.lock().floor
    }

    /// Drops a taken message if its segment has been deleted, and returns true if it did. Retention
    /// does not copy a message whose topic was deleted.
    pub(crate) fn drop_if_deleted(&self, entry: &Entry) -> bool {
        let State { taken, floor, .. } = &mut *self.state.lock();
        let is_deleted = entry.physical < *floor;
        if is_deleted {
            taken.remove(&entry.physical);
        }
        is_deleted
    }

    /// Returns a watermark that advances when the earliest due time may have changed.
    pub(crate) fn changed(&self) -> &Watermark {
        &self.changed
    }

    /// Returns a watermark that advances when there are too many entries in memory.
    pub(super) fn over_limit(&self) -> &Watermark {
        &self.over_limit
    }

    /// Loads the pages that [`DelayIndex::take_due`] will read while it holds the lock.
    pub(crate) async fn load_due(&self, now_ms: u64, max: usize) {
        let due_pages = |run: &Run| run.due_pages(now_ms, max as u64);
        let needed = Vec::from_iter(self.state.lock().runs.iter().filter_map(due_pages));
        for (file, range) in needed {
            // `take_due` reports an unreadable page.
            let _ = file.read(range.start, range.end - range.start).await;
        }
    }

    /// Takes up to `max` messages for delivery: first those whose retry is due at `now`, then those
    /// that are due at `now_ms`, earliest first.
    pub(crate) fn take_due(&self, now_ms: u64, now: Monotonic, max: usize) -> Vec<Entry> {
        let state = &mut *self.state.lock();
        let mut due = Vec::new();
        for (physical, again) in &mut state.failing {
            let may_go = due.len() < max && !state.held.contains(physical);
            if may_go && again.retry_at.take_if(|at| *at <= now).is_some() {
                state.taken.insert(again.entry.physical, again.entry);
                due.push(again.entry);
            }
        }
        while due.len() < max
            && let Some(first) = state.first()
            && first.entry.due_ms <= now_ms
        {
            state.pop(&first);
            if !state.drop_if_done(&first.entry) {
                state.taken.insert(first.entry.physical, first.entry);
                if !state.held.contains(&first.entry.physical) {
                    due.push(first.entry);
                }
            }
        }
        runtime::sim_check!(state.check_deliverable(&due));
        due
    }

    /// Returns a taken message to the index without counting a failure, for example because the
    /// store was busy.
    pub(crate) fn put_back(&self, entry: &Entry) {
        let State { waiting, taken, failing, .. } = &mut *self.state.lock();
        if taken.remove(&entry.physical).is_none() {
            return;
        }
        match failing.get_mut(&entry.physical) {
            // Keep the entry in only one collection, or it would be delivered twice after a
            // restart.
            Some(failing) => failing.retry_at = Some(Monotonic::default()),
            None => {
                waiting.insert(*entry);
            }
        }
    }

    /// Records a failed delivery. Returns the backoff until the next attempt, or `None` if the
    /// retries are exhausted and the message is set aside until the next startup.
    pub(crate) fn fail(&self, entry: &Entry, now: Monotonic) -> Option<Duration> {
        let State { taken, failing, .. } = &mut *self.state.lock();
        taken.remove(&entry.physical);
        let failing = failing.entry(entry.physical).or_insert(Failing {
            entry: *entry,
            pause: RETRY_FIRST,
            retry_at: None,
            is_aside: false,
        });
        if failing.pause > RETRY_LAST {
            failing.is_aside = true;
            return None;
        }
        let pause = failing.pause;
        failing.retry_at = Some(now + pause);
        failing.pause = pause * 2;
        Some(pause)
    }

    /// Makes the next failed delivery of a message count as its first.
    pub(crate) fn reset_backoff(&self, entry: &Entry) {
        if let Some(failing) = self.state.lock().failing.get_mut(&entry.physical) {
            failing.pause = RETRY_FIRST;
        }
    }

    /// Suspends the delivery of a pending message while it is recalled or copied. The hold ends
    /// when the record derived from the message is dispatched. If the caller appends no such
    /// record, it must call [`DelayIndex::release`].
    pub(crate) fn hold(&self, entry: &Entry) -> Hold {
        let state = &mut *self.state.lock();
        let physical = entry.physical;
        if state.done.contains(&physical) || state.is_below(entry) {
            return Hold::Gone;
        }
        if state.taken.contains_key(&physical) || state.held.contains(&physical) {
            return Hold::Busy;
        }
        let mut is_unread = false;
        let waits = state.failing.contains_key(&physical)
            || state.waiting.contains(entry)
            || state.runs.iter_mut().any(|run| match run.holds(entry) {
                Ok(holds) => holds,
                Err(_) => {
                    is_unread = true;
                    false
                }
            });
        if !waits {
            // After a read error the message may still be pending, so it must not be reported as
            // gone.
            return if is_unread { Hold::Busy } else { Hold::Gone };
        }
        state.held.insert(physical);
        Hold::Held
    }

    /// Releases a hold, so that the message is delivered when it is due.
    pub(crate) fn release(&self, entry: &Entry) {
        let mut state = self.state.lock();
        state.held.remove(&entry.physical);
        if state.taken.remove(&entry.physical).is_some() {
            state.waiting.insert(*entry);
        }
        drop(state);
        self.changed.raise_to(self.changed.reached() + 1);
    }

    /// Returns the next deadlines for the delivery task.
    pub(crate) fn next(&self) -> Next {
        let state = &mut *self.state.lock();
        let due_ms = state.first().map(|first| first.entry.due_ms);
        let retries = state.failing.iter().filter(|(physical, _)| !state.held.contains(physical));
        Next {
            due_ms,
            retry_at: retries.filter_map(|(_, failing)| failing.retry_at).min(),
            is_unsure: state.is_unread,
        }
    }

    /// Returns true if it is certain that no message is pending.
    pub(crate) fn is_empty(&self) -> bool {
        let mut state = self.state.lock();
        let has_none = state.taken.is_empty() && state.failing.is_empty();
        has_none && state.first().is_none() && state.is_known()
    }

    /// Records a failed page read. If the page is corrupt, the next startup rebuilds the index from
    /// the log.
    pub(crate) fn unreadable(&self, error: &io::Error) {
        self.state.lock().is_corrupt |= is_corruption(error);
    }

    /// Returns the approximate number of pending messages, for display. Done markers for messages
    /// that the index no longer contains make the result too low, and entries in deleted segments make
    /// it too high.
    pub(crate) fn len(&self) -> u64 {
        let state = self.state.lock();
        let in_runs: u64 = state.runs.iter().map(Run::left).sum();
        let in_memory = state.waiting.len() + state.taken.len() + state.failing.len();
        (in_runs + in_memory as u64).saturating_sub(state.done.len() as u64)
    }

    /// Returns the number of messages that were set aside after failed deliveries.
    pub(crate) fn aside_count(&self) -> usize {
        self.state.lock().failing.values().filter(|failing| failing.is_aside).count()
    }

    /// Returns true if `entry`, which is still in the index, has already been delivered or
    /// recalled.
    pub(crate) fn is_done(&self, entry: &Entry) -> bool {
        let state = self.state.lock();
        state.done.contains(&entry.physical) || state.is_below(entry)
    }

    /// Returns the sorted log offsets, from `from` onward, of the pending timer messages that are
    /// due at `due_ms`. Omits messages whose delivery has started.
    ///
    /// # Errors
    /// Returns an error if a run cannot be read. A corrupt page is skipped, because its messages
    /// are not delivered until the index is rebuilt.
    pub(super) fn timers_due_at(&self, due_ms: u64, from: u64) -> io::Result<Vec<u64>> {
        let state = &mut *self.state.lock();
        let range = due_at(due_ms, from);
        let mut found: Vec<Entry> = state.waiting.range(range.clone()).copied().collect();
        for run in &mut state.runs {
            let read = run.reader_from(range.start()).and_then(|mut reader| {
                while let Some(entry) = reader.next()?.filter(|entry| range.contains(entry)) {
                    found.push(entry);
                }
                Ok(())
            });
            match read {
                Err(error) if is_corruption(&error) => state.is_corrupt = true,
                other => other?,
            }
        }
        found.retain(|entry| entry.kind == KIND_TIMER && !state.done.contains(&entry.physical));
        found.sort_unstable();
        Ok(found.into_iter().map(|entry| entry.physical).collect())
    }

    /// Returns the sorted log offsets, from `from` onward, of RocketMQ's recall records for
    /// messages that are due at `due_ms`.
    pub(super) fn recalls_due_at(&self, due_ms: u64, from: u64) -> Vec<u64> {
        self.state
            .lock()
            .recalls
            .range(due_at(due_ms, from))
            .map(|recall| recall.physical)
            .collect()
    }

    /// Returns an iterator over the entries that are not marked as done now, ordered by due time.
    pub(crate) fn scan(&self) -> Scan {
        let state = self.state.lock();
        let mut in_memory: Vec<Entry> = state.waiting.iter().copied().collect();
        in_memory.extend(state.taken.values());
        in_memory.extend(state.failing.values().map(|failing| failing.entry));
        in_memory.sort_unstable();
        in_memory.dedup();
        let mut readers: Vec<Reader> = state.runs.iter().map(Run::reader).collect();
        readers.push(Run::in_memory(0, in_memory).reader());
        // A merge or a delivery can remove a done marker while the scan still reads its entry.
        Scan { readers, done: state.done.clone() }
    }

    /// Returns true if a corrupt page has been found.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.state.lock().is_corrupt
    }

    /// Returns the number of merges so far.
    #[cfg(test)]
    pub(super) fn merges(&self) -> u64 {
        self.state.lock().merges
    }

    /// Returns the runs that have not been written to a file yet.
    pub(super) fn unwritten(&self) -> Vec<(u64, Arc<Vec<Entry>>)> {
        let state = self.state.lock();
        let runs = state.runs.iter();
        runs.filter_map(|run| Some((run.number, run.unwritten()?))).collect()
    }

    /// Records that run `number` is now stored in `file`.
    pub(super) fn written(&self, number: u64, file: SegmentFile) {
        if let Some(run) = self.state.lock().runs.iter_mut().find(|run| run.number == number) {
            run.written(file);
        }
    }

    /// If there are too many runs, returns a number for the merged run and the smaller half of the
    /// runs as its inputs.
    pub(super) fn to_merge(&self) -> Option<(u64, Vec<(u64, Reader)>)> {
        let state = &mut *self.state.lock();
        // Each run keeps one page in memory, so the memory limit determines the number of runs.
        let max = (self.in_memory_max / PAGE_ENTRIES as usize).clamp(RUNS_LEAST, RUNS_MOST);
        if state.runs.len() <= max || state.is_corrupt {
            return None;
        }
        let mut runs: Vec<&Run> = state.runs.iter().collect();
        runs.sort_by_key(|run| (run.left(), run.number));
        let inputs = runs.iter().take(max / 2).map(|run| (run.number, run.reader())).collect();
        state.next_run += 1;
        Some((state.next_run - 1, inputs))
    }

    /// Removes the done entries from `entries` and returns their log offsets.
    pub(super) fn split_done(&self, entries: &mut Vec<Entry>) -> Vec<u64> {
        let state = self.state.lock();
        let is_done = |entry: &Entry| state.done.contains(&entry.physical) || state.is_below(entry);
        let done = entries.iter().filter(|entry| is_done(entry)).map(|entry| entry.physical);
        let done = done.collect();
        entries.retain(|entry| !is_done(entry));
        done
    }

    /// Replaces the runs `inputs` with the merged `run`. Entries are always taken in order, so any
    /// that were taken during the merge form a prefix of the merged run and are skipped.
    pub(super) fn merged(&self, inputs: &[u64], mut run: Run, dropped: &[u64]) -> io::Result<()> {
        let state = &mut *self.state.lock();
        let mut first_left = None;
        for input in state.runs.iter_mut().filter(|run| inputs.contains(&run.number)) {
            first_left = first_left.into_iter().chain(input.first()?).min();
        }
        run.skip_to(first_left)?;
        state.runs.retain(|run| !inputs.contains(&run.number));
        state.runs.push(run);
        state.merges += 1;
        dropped.iter().for_each(|physical| {
            state.done.remove(physical);
        });
        Ok(())
    }

    /// Takes a snapshot of the index for saving, and moves the in-memory entries into a new run if
    /// there are enough. Returns `None` if the index is incomplete, corrupt or unreadable.
    pub(super) fn freeze(&self) -> Option<IndexSnapshot> {
        let state = &mut *self.state.lock();
        let first_due_ms = state.first().map(|first| first.entry.due_ms);
        if !state.is_known() {
            return None;
        }
        if state.waiting.len() > self.in_memory_max / LOOSE_PART {
            let entries = std::mem::take(&mut state.waiting).into_iter().collect();
            state.runs.push(Run::in_memory(state.next_run, entries));
            state.next_run += 1;
        }
        let (used_up, left) =
            std::mem::take(&mut state.runs).into_iter().partition(|run: &Run| run.left() == 0);
        state.runs = left;
        let used_up: Vec<Run> = used_up;
        let mut loose: BTreeSet<Entry> = state.waiting.clone();
        loose.extend(&state.recalls);
        loose.extend(state.taken.values());
        loose.extend(state.failing.values().map(|failing| failing.entry));
        let mark = |run: &Run| RunMark { number: run.number, len: run.len(), head: run.head };
        let manifest = Manifest {
            position: state.position,
            next_run: state.next_run,
            runs: state.runs.iter().map(mark).collect(),
            loose: loose.into_iter().collect(),
            done: state.done.iter().copied().collect(),
            skipped: state.skipped_before(state.position),
        };
        // Include the messages that were set aside. If they counted as delivered, they would never
        // be retried.
        let failing = state.failing.values().map(|failing| &failing.entry);
        let unfinished = failing.chain(state.taken.values());
        let unfinished = unfinished.map(|entry| entry.due_ms).min();
        Some(IndexSnapshot {
            manifest,
            first_due_ms: [first_due_ms, unfinished].into_iter().flatten().min(),
            used_up: used_up.iter().map(|run| run.number).collect(),
        })
    }
}

/// A snapshot of the index for saving.
pub(super) struct IndexSnapshot {
    pub(super) manifest: Manifest,
    /// All messages due before this time have been delivered. `None` if no message is pending.
    pub(super) first_due_ms: Option<u64>,
    /// The numbers of the runs that have no entries left.
    pub(super) used_up: Vec<u64>,
}

/// The earliest entry and its location.
struct First {
    entry: Entry,
    /// The index of the entry's run in `runs`, or `None` if the entry is in `waiting`.
    run: Option<usize>,
}

impl State {
    /// Marks the message at `physical` as done, because a record derived from it was dispatched.
    fn finish(&mut self, physical: u64) {
        self.held.remove(&physical);
        let was_taken = self.taken.remove(&physical).is_some();
        let has_failed = self.failing.remove(&physical).is_some();
        if !was_taken && !has_failed && physical >= self.floor {
            self.done.insert(physical);
        }
    }

    fn skipped_before(&self, end: u64) -> Vec<Range<u64>> {
        let clipped = self.skipped.iter().map(|range| range.start..range.end.min(end));
        clipped.filter(|range| !range.is_empty()).collect()
    }

    /// Checks the entries that are about to be delivered.
    fn check_deliverable(&self, due: &[Entry]) {
        for entry in due {
            let at = entry.physical;
            runtime::sim_assert!(
                self.taken.contains_key(&at),
                "a save would omit the delayed message at {at}"
            );
            runtime::sim_assert!(
                !self.held.contains(&at),
                "the delayed message at {at} is being recalled or copied"
            );
            runtime::sim_assert!(
                !self.done.contains(&at),
                "the delayed message at {at} was already delivered"
            );
            runtime::sim_assert!(
                !self.waiting.contains(entry),
                "the delayed message at {at} is scheduled twice"
            );
        }
    }

    /// Returns true if the index is complete, is not corrupt, and was readable at the last attempt.
    fn is_known(&self) -> bool {
        self.is_complete && !self.is_corrupt && !self.is_unread
    }

    /// Returns the earliest entry, even if it is already done.
    fn first(&mut self) -> Option<First> {
        self.is_unread = false;
        let mut first = self.waiting.first().map(|entry| First { entry: *entry, run: None });
        for (at, run) in self.runs.iter_mut().enumerate() {
            let of_run = loop {
                match run.first() {
                    Ok(entry) => break entry,
                    Err(error) if !is_corruption(&error) => {
                        tracing::warn!(
                            run = run.number,
                            %error,
                            "failed to read the delay index; retrying"
                        );
                        self.is_unread = true;
                        break None;
                    }
                    Err(error) => {
                        tracing::error!(
                            run = run.number,
                            %error,
                            "a page of the delay index is corrupt; up to 255 messages stay \
                             undelivered until a restart rebuilds the index from the CommitLog"
                        );
                        self.is_corrupt = true;
                        run.skip_page();
                    }
                }
            };
            if let Some(entry) = of_run
                && first.as_ref().is_none_or(|first| entry < first.entry)
            {
                first = Some(First { entry, run: Some(at) });
            }
        }
        first
    }

    fn pop(&mut self, first: &First) {
        match first.run {
            Some(at) => self.runs[at].head += 1,
            None => {
                self.waiting.remove(&first.entry);
            }
        }
    }

    fn is_below(&self, entry: &Entry) -> bool {
        let delivered = self.delivered.get(&entry.kind).copied().unwrap_or(0);
        let (due_ms, read_to) = self.timers_delivered;
        let is_delivered =
            entry.kind == KIND_TIMER && entry.due_ms < due_ms && entry.physical < read_to;
        is_delivered || entry.physical < self.floor.max(delivered)
    }

    /// Returns true if `entry`, which was just popped, is done. Also removes its done marker.
    fn drop_if_done(&mut self, entry: &Entry) -> bool {
        self.done.remove(&entry.physical) || self.is_below(entry)
    }
}

/// Returns the range of the entries that are due at `due_ms` and at or after log offset `from`.
fn due_at(due_ms: u64, from: u64) -> RangeInclusive<Entry> {
    Entry { due_ms, physical: from, kind: 0 }..=Entry { due_ms, physical: u64::MAX, kind: u16::MAX }
}

/// Returns true if `error` reports a corrupt page, so that a retry would not help.
fn is_corruption(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// Merges several runs into one sequence ordered by due time.
pub(crate) struct Scan {
    readers: Vec<Reader>,
    /// The log offsets of the entries to skip.
    done: BTreeSet<u64>,
}

impl Scan {
    pub(super) fn of(readers: Vec<Reader>) -> Self {
        Self { readers, done: BTreeSet::new() }
    }

    /// Returns the next entry.
    ///
    /// # Errors
    /// Returns an error if a page is corrupt or cannot be read.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Entry>> {
        loop {
            match self.next_of_any_run().await? {
                Some(entry) if self.done.contains(&entry.physical) => {}
                next => return Ok(next),
            }
        }
    }

    async fn next_of_any_run(&mut self) -> io::Result<Option<Entry>> {
        let mut first: Option<(usize, Entry)> = None;
        for (at, reader) in self.readers.iter_mut().enumerate() {
            reader.load_page().await?;
            if let Some(entry) = reader.peek()?
                && first.is_none_or(|(_, first)| entry < first)
            {
                first = Some((at, entry));
            }
        }
        let Some((at, entry)) = first else { return Ok(None) };
        self.readers[at].next()?;
        Ok(Some(entry))
    }
}
