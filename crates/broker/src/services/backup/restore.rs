//! Rebuilds an empty store from the bucket, as a follower would from its leader.
//!
//! The restored log ends with a record that sets a new store id, so that no replica of the restored
//! store ever writes under the id of its source. A marker file prevents startup until then.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::Duration;

use runtime::{Boxed, Disk, Runtime};
use state::{Change, change};
use store::{
    AppendError, Busy, ExpiredOffsets, FlushMode, Part, ReplicateError, ReplicationMode, Store,
    StoreConfig, StoreHandles,
};
use tier::{Bucket, ChunkKey, StoreId, TierError};
use tokio::sync::oneshot;

use super::error::RestoreError;
use super::policy::new_store_id;
use super::replay::Replay;
use super::source::{Backup, Source};
use crate::base::{BrokerConfig, StartError};
use crate::commit::state_log::NO_HOST;
use crate::log::last_run::LastRun;
use crate::log::tier::RESTORE_MARKER;
use crate::snapshot::received::Received;

/// The number of chunks that are downloaded at the same time.
const DOWNLOADS: usize = 6;
/// The maximum number of missing objects that a restore logs.
const MISSING_LOGGED_MAX: usize = 10;
/// The backoff while the store flushes its backlog.
const BACKOFF_WHILE_BUSY: Duration = Duration::from_millis(10);

/// The options of [`restore`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// The store to restore. By default, it is the only store that is not superseded.
    pub store_id: Option<StoreId>,
    /// Whether the restored store fences its source, and deletes the source's objects when they
    /// expire. Otherwise it only reads them.
    pub take_over: bool,
    /// Ends the restore before the first record after this time, in ms since the Unix epoch.
    pub until_ms: Option<u64>,
}

/// The result of [`restore`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Restored {
    /// The id of the store whose backup was restored.
    pub source: StoreId,
    /// The id of the new store.
    pub store_id: StoreId,
    /// The offset of the first segment.
    pub log_start: u64,
    /// The end of the restored records. The record with the new store id follows.
    pub log_end: u64,
    /// The store time of the last restored record, in ms since the Unix epoch.
    pub last_record_ms: Option<u64>,
    /// The end of the backup, if a missing chunk has ended the restore earlier.
    pub end_after_gap: Option<u64>,
    /// The number of indexes and packs that the store needs but the bucket lacks.
    pub missing_objects: u64,
}

fn failed(error: impl ToString) -> RestoreError {
    RestoreError::Store(error.to_string())
}

/// Restores the backup of `config`'s broker name into its empty store. `progress` receives the
/// number of restored log bytes and their total. Only `take_over` writes to the bucket.
///
/// # Errors
/// Returns a [`RestoreError`]. A broker refuses to start on a partly restored store, and the store
/// must be emptied before the next attempt.
pub async fn restore(
    runtime: &Runtime,
    config: &BrokerConfig,
    options: RestoreOptions,
    mut progress: impl FnMut(u64, u64) + Send,
) -> Result<Restored, RestoreError> {
    restore_boxed(runtime, config, options, &mut progress).await
}

/// Boxes the future, so that a calling crate does not compile it again.
fn restore_boxed<'a>(
    runtime: &'a Runtime,
    config: &'a BrokerConfig,
    options: RestoreOptions,
    progress: &'a mut (dyn FnMut(u64, u64) + Send),
) -> Boxed<'a, Result<Restored, RestoreError>> {
    Box::pin(restore_store(runtime, config, options, progress))
}

async fn restore_store(
    runtime: &Runtime,
    config: &BrokerConfig,
    options: RestoreOptions,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<Restored, RestoreError> {
    let refuse =
        |setting, value: String, cause: String| StartError::Config { setting, value, cause };
    let unset = || refuse("tierUrl", String::new(), "a restore needs the backup's URL".into());
    let (tier, disk) = (config.tier()?.ok_or_else(unset)?, &runtime.disk);
    let bucket = Bucket::open(runtime, &tier, &config.cluster, &config.name).await;
    let bucket = bucket.map_err(|error| config.tier_error(error))?;
    let kept = [Some(&tier.credentials_file), tier.ca_file.as_ref(), config.acl_file.as_ref()];
    check_empty(disk, config, &kept).await?;
    let configured = bucket.directory();
    let source = Source { bucket, clock: runtime.clock.clone() };
    let (source, newest) = source.find(options.store_id).await?;
    let backup = source.plan(newest, options.until_ms).await?;
    let Backup { key, head, .. } = &backup;
    if head.segment_size != config.store.segment_size {
        let cause = format!("the backup has segments of {} bytes", head.segment_size);
        let value = config.store.segment_size.to_string();
        return Err(refuse("mappedFileSizeCommitLog", value, cause).into());
    }
    let snapshot = Received::from_whole(&head.snapshot).await;
    let snapshot =
        snapshot.map_err(|cause| source.bucket.corrupt(&key.to_string(), cause.to_string()))?;
    let manifest = snapshot.state().tier.clone();

    let marker = config.root_path(RESTORE_MARKER);
    if !config.store.root.is_empty() {
        disk.create_dir(&config.store.root).await.map_err(failed)?;
    }
    // Another restore or a broker may have used the directory while the bucket was read.
    let _lock = disk.lock(&config.store.root).await.map_err(failed)?;
    check_empty(disk, config, &kept).await?;
    disk.replace(&marker, key.to_string().as_bytes()).await.map_err(failed)?;
    if head.log_start > 0 {
        let store = open(runtime, config, ReplicationMode::Followed).await?;
        close(&store, store.begin_at_next_open(head.log_start).await.map_err(failed)).await?;
    }
    let store = open(runtime, config, ReplicationMode::Followed).await?;
    let mut replay = Replay::new(manifest, head.log_start, key.position, options.until_ms);
    let copied = copy_log(runtime, &source, &backup, &store, &mut replay, progress).await;
    let log_end = close(&store, copied).await?;
    let missing = source.missing(replay.needed_objects()).await?;
    for url in missing.iter().take(MISSING_LOGGED_MAX).map(|key| source.bucket.url(key)) {
        tracing::error!(url, "an object is missing; its messages cannot be read");
    }

    let store_id = new_store_id(&runtime.rng, &runtime.clock);
    let start =
        Change::TierStart { store_id: store_id.0, url: tier.url, takes_over: options.take_over };
    let mut changes = vec![start];
    // The objects may have been copied to another directory.
    let directory = source.bucket.directory();
    if replay.directory().unwrap_or(&configured) != directory {
        changes.push(Change::TierDirectory { directory });
    }
    let store = open(runtime, config, ReplicationMode::Ignored).await?;
    close(&store, append_changes(&store, &changes).await).await?;
    disk.create_dir(&config.table_dir()).await.map_err(failed)?;
    LastRun::mark_restored(disk, config).await.map_err(failed)?;
    snapshot.write(disk, config).await.map_err(failed)?;
    disk.sync_dir(&config.store.root).await.map_err(failed)?;
    if options.take_over {
        source.supersede(key.store, store_id, log_end).await?;
    }
    disk.remove_file(&marker).await.map_err(failed)?;
    disk.sync_dir(&config.store.root).await.map_err(failed)?;
    runtime::sometimes!("tier: a store was restored");
    Ok(Restored {
        source: key.store,
        store_id,
        log_start: head.log_start,
        log_end,
        last_record_ms: replay.last_record_ms,
        end_after_gap: backup.end_after_gap.filter(|_| replay.stopped_at.is_none()),
        missing_objects: missing.len() as u64,
    })
}

/// Fails if a directory of the store contains anything except the files in `kept`.
async fn check_empty(
    disk: &Disk,
    config: &BrokerConfig,
    kept: &[Option<&String>],
) -> Result<(), RestoreError> {
    let paths = &config.store.paths;
    let elsewhere = [&paths.commit_log, &paths.queues, &paths.index].into_iter().flatten();
    let directories: Vec<&String> = elsewhere.chain([&config.store.root]).collect();
    let names = kept.iter().flatten().filter_map(|path| path.rsplit('/').next());
    // A volume that is mounted inside the root is checked as a directory of its own.
    let mount = paths
        .commit_log
        .as_deref()
        .filter(|path| path.ends_with("/commitlog"))
        .map(|_| "commitlog");
    let names: Vec<&str> = names.chain(mount).chain(["lost+found", "log-volume"]).collect();
    for directory in directories {
        let entries = match disk.list(directory).await {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            entries => entries.map_err(failed)?,
        };
        if let Some(entry) = entries.iter().find(|entry| !names.contains(&entry.name.as_str())) {
            let separator = if directory.is_empty() { "" } else { "/" };
            let path = format!("{directory}{separator}{}", entry.name);
            return Err(RestoreError::NotEmpty { path });
        }
    }
    Ok(())
}

/// Opens the store without retention.
async fn open(
    runtime: &Runtime,
    config: &BrokerConfig,
    copies: ReplicationMode,
) -> Result<Store, RestoreError> {
    let Runtime { disk, clock, tasks, .. } = runtime.clone();
    let config =
        StoreConfig { copies, flush: FlushMode::Async, pool: None, ..config.store.clone() };
    let store = Box::pin(Store::open(StoreHandles { disk, clock, tasks }, config)).await;
    let store = store.map_err(failed)?;
    store.retain_from(0);
    store.set_awaits_releases(true);
    Ok(store)
}

/// Shuts the store down, and returns the first error.
async fn close<T>(store: &Store, result: Result<T, RestoreError>) -> Result<T, RestoreError> {
    let closed = store.shutdown().await;
    result.and_then(|value| closed.map(|()| value).map_err(failed))
}

/// Appends the chunks, and returns the end of the log.
async fn copy_log(
    runtime: &Runtime,
    source: &Source,
    Backup { head, chunks, end, .. }: &Backup,
    store: &Store,
    replay: &mut Replay,
    progress: &mut (dyn FnMut(u64, u64) + Send),
) -> Result<u64, RestoreError> {
    let offsets = ExpiredOffsets::new(head.log_start, head.queue_offsets.clone());
    store.adopt_expired_offsets(&offsets).await.map_err(failed)?;
    store.clear_rebuilt_expired_offsets().await.map_err(failed)?;
    let (mut waiting, mut downloads) = (chunks.iter(), VecDeque::new());
    progress(0, end - head.log_start);
    while replay.stopped_at.is_none() {
        for key in waiting.by_ref().take(DOWNLOADS - downloads.len()) {
            downloads.push_back(download(runtime, source.clone(), *key));
        }
        let Some(next) = downloads.pop_front() else { break };
        let part = replay.accept(next.await.map_err(failed)??.behind(store.replicated_to()));
        if part.next() > store.replicated_to() {
            append(runtime, store, part).await?;
        }
        store.advance_commit_point(store.replicated_to());
        progress(store.replicated_to() - head.log_start, end - head.log_start);
    }
    let end = replay.stopped_at.unwrap_or(*end);
    if store.replicated_to() != end {
        return Err(failed(format!("the log ends at {} instead of {end}", store.replicated_to())));
    }
    Ok(end)
}

/// Starts a download, which ends when its receiver is dropped.
fn download(
    runtime: &Runtime,
    source: Source,
    key: ChunkKey,
) -> oneshot::Receiver<Result<Part, TierError>> {
    let (mut sender, receiver) = oneshot::channel();
    runtime.tasks.detach("broker.restore", async move {
        let part = tokio::select! {
            biased;
            () = sender.closed() => return,
            part = source.part(key) => part,
        };
        let _ = sender.send(part);
    });
    receiver
}

/// Appends the rest of a part, which can overlap the log.
async fn append(runtime: &Runtime, store: &Store, mut part: Part) -> Result<(), RestoreError> {
    loop {
        part = match part.behind(store.replicated_to()) {
            Part::Damaged { to, .. } => Part::Damaged { from: store.replicated_to(), to },
            records => records,
        };
        match store.append_replicated(&part).await {
            Err(ReplicateError::Append(AppendError::Busy { cause, .. })) if cause != Busy::Disk => {
                runtime.clock.sleep(BACKOFF_WHILE_BUSY).await;
            }
            appended => return appended.map_err(failed),
        }
    }
}

async fn append_changes(store: &Store, changes: &[Change]) -> Result<(), RestoreError> {
    let (body, _) = change::encode(changes, usize::MAX);
    loop {
        let appended = store.state_appender().append_state(&body, NO_HOST);
        match appended {
            Err(AppendError::SegmentNotReady) => store.segment_ready().await.map_err(failed)?,
            appended => return appended.map(drop).map_err(failed),
        }
    }
}
