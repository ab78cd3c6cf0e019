//! Opens the store, starts its background tasks, and shuts it down.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use runtime::sync::{Mutex, Stop, Watermark};
use runtime::{Boxed, Disk, DiskLock, Task, Tasks};

use super::{Running, Shared, Store, StoreHandles};
use crate::checkpointer::{CheckpointError, Checkpointer};
use crate::clean::{Cleaner, CleanerState};
use crate::commit_log::{keep_allocated, keep_committing, keep_flushing, keep_prepared, keep_warm};
use crate::config::StoreConfig;
use crate::consume_queue::{EndsStamp, encode_ends};
use crate::delay::SaveError;
use crate::error::{OpenError, ShutdownError};
use crate::layout::{Layout, parent};
use crate::recovery::{Plan, Recovered, RecoveryContext, read, recover, refuse_missing_log};

/// How long a shutdown waits for dispatch, which may stall on a full disk.
const DISPATCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// A locked and recovered store without background tasks. It has neither dispatched nor checkpointed
/// the records after its checkpoint.
pub struct RecoveredStore {
    context: RecoveryContext,
    recovered: Recovered,
    tasks: Tasks,
    locks: Vec<DiskLock>,
}

impl RecoveredStore {
    /// Returns the values of [`Store::min_offset`] and [`Store::replicated_to`].
    pub fn log_bounds(&self) -> (u64, u64) {
        (self.recovered.log.min_offset(), self.recovered.log.replicated_to())
    }

    /// Starts the background tasks.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if a file cannot be read.
    pub fn start(self) -> Boxed<'static, Result<Store, OpenError>> {
        Box::pin(Store::start_tasks(self))
    }
}

impl Store {
    /// Opens the store: acquires its lock, runs recovery and starts the background tasks. Nothing
    /// is read before the lock is held.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the configuration is invalid, the store is locked, or recovery
    /// fails.
    pub async fn open(handles: StoreHandles, config: StoreConfig) -> Result<Store, OpenError> {
        let starting = Self::recover(handles, config).await?.start();
        starting.await
    }

    /// Like [`Store::open`], but does not start the background tasks yet. The future's type is erased,
    /// so that only this crate compiles its code.
    ///
    /// # Errors
    /// See [`Store::open`].
    pub fn recover(
        handles: StoreHandles,
        config: StoreConfig,
    ) -> Boxed<'static, Result<RecoveredStore, OpenError>> {
        Box::pin(Self::lock_and_recover(handles, config))
    }

    async fn lock_and_recover(
        handles: StoreHandles,
        config: StoreConfig,
    ) -> Result<RecoveredStore, OpenError> {
        config.check()?;
        let StoreHandles { disk, clock, tasks } = handles;
        let layout = Layout::with(&config.root, &config.paths);
        let config = Arc::new(config);
        if !layout.root().is_empty() {
            let made = disk.create_dir(layout.root()).await;
            made.map_err(|error| OpenError::disk(layout.root(), error))?;
        }
        let mut locks = vec![lock(&disk, layout.lock()).await?];
        refuse_missing_log(&disk, &layout, Plan::begins_log(&disk, &layout).await?).await?;
        if layout.has_log_elsewhere() {
            // Lock the log's directory as well, because a store with another root may be configured
            // to use it.
            let directory = layout.commit_log();
            let made = disk.create_dir(&directory).await;
            made.map_err(|error| OpenError::disk(&directory, error))?;
            locks.push(lock(&disk, directory).await?);
        }
        let log_token = crate::log_volume::check(&disk, &clock, &layout).await?;
        // Open the ring even without direct I/O, because the previous process may have left data in
        // it.
        let ring = disk.open_ring(&layout.ring(), &layout.commit_log(), config.ring_len).await;
        // Put the ring first, so that it is closed before another process can open the store.
        locks.insert(0, ring.map_err(|error| OpenError::disk(&layout.ring(), error))?);
        let context = RecoveryContext { disk, clock, layout, config };
        let recovered = recover(&context).await?;
        if let Some(token) = log_token {
            crate::log_volume::bind(&context.disk, &context.layout, token).await?;
        }
        Ok(RecoveredStore { context, recovered, tasks, locks })
    }

    async fn start_tasks(store: RecoveredStore) -> Result<Store, OpenError> {
        let RecoveredStore { context, recovered, tasks, locks } = store;
        let RecoveryContext { disk, clock, layout, config } = context;
        let Recovered { log, queues, index, delays, deleter, expired, dispatcher, .. } = recovered;
        let has_lost_tail = read(&disk, &layout.lost_tail()).await?.is_some();
        let progress = dispatcher.progress.clone();
        let tenure = log.tenure().clone();
        let checkpointer = Arc::new(Checkpointer {
            disk: disk.clone(),
            clock: clock.clone(),
            layout: layout.clone(),
            log: log.clone(),
            queues: queues.clone(),
            index: index.clone(),
            progress: progress.clone(),
            interval: Duration::from_millis(config.queue_flush_interval_ms),
            checkpointed: Watermark::new(recovered.checkpointed),
            committed_to: Watermark::new(recovered.committed_to),
            saved: Mutex::default(),
            recovered: Mutex::new(recovered.newest),
            failed: OnceLock::new(),
        });
        let cleaner = Arc::new(Cleaner {
            disk: disk.clone(),
            layout: layout.clone(),
            clock: clock.clone(),
            log: log.clone(),
            queues: queues.clone(),
            index: index.clone(),
            delays: delays.clone(),
            expired,
            published: progress.published.clone(),
            checkpointer: checkpointer.clone(),
            policy: Mutex::new(config.retention.clone()),
            state: CleanerState::default(),
        });
        cleaner.load_log_start().await;
        cleaner.state.losses.load(&disk, &layout).await;
        let listed = cleaner.state.set_aside.refresh(&disk, &layout).await;
        listed.map_err(|error| OpenError::disk(&layout.set_aside(), error))?;
        let running = Running {
            committing: config.pool_in_use().cloned().map(|pool| {
                start(&tasks, "store.commit", |stop| keep_committing(log.clone(), pool, stop))
            }),
            flushing: start(&tasks.syncing(), "store.flush", |stop| {
                keep_flushing(log.clone(), stop)
            }),
            preparing: start(&tasks, "store.prepare", |stop| keep_prepared(log.clone(), stop)),
            allocating: start(&tasks, "store.allocate", |stop| keep_allocated(log.clone(), stop)),
            reading_ahead: start(&tasks, "store.read_ahead", |stop| {
                log.clone().keep_reading_ahead(stop)
            }),
            warming: config
                .warm
                .then(|| start(&tasks, "store.warm", |stop| keep_warm(log.clone(), stop))),
            dispatching: start(&tasks.grouped(), "store.dispatch", |stop| {
                dispatcher.keep_dispatching(clock.clone(), stop)
            }),
            checkpointing: start(&tasks, "store.vouch", |stop| {
                checkpointer.clone().keep_checkpointing(stop)
            }),
            saving_delays: start(&tasks, "store.delay", |stop| {
                delays.clone().keep_saving(progress.position.clone(), stop)
            }),
            cleaning: start(&tasks, "store.clean", |stop| cleaner.clone().keep_cleaning(stop)),
        };
        let locks = Mutex::new(locks);
        Ok(Store(
            Arc::new(Shared {
                truncation_pending: AtomicBool::new(false),
                has_lost_tail: AtomicBool::new(has_lost_tail),
                scrubbed: Default::default(),
                disk,
                clock,
                layout,
                log,
                queues,
                index,
                delays,
                deleter,
                progress,
                tasks,
                role_change: tokio::sync::Mutex::default(),
                advancing_commit_point: OnceLock::new(),
                truncate_to: Mutex::default(),
                checkpointer,
                cleaner,
                running,
                locks,
            }),
            tenure,
        ))
    }

    /// Shuts the store down gracefully. Rejects new appends, flushes and dispatches the accepted
    /// ones, writes the checkpoint, removes the abort file and releases the lock. Further calls do
    /// nothing.
    ///
    /// # Errors
    /// Returns a [`ShutdownError`] if a step fails. The next startup then runs crash recovery.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        self.close(true).await
    }

    /// Like [`Store::shutdown`], for a process that opens the store again at once. Keeps the abort
    /// file, so that a crash in between is still reported as a crash.
    ///
    /// # Errors
    /// See [`Store::shutdown`].
    pub async fn close_for_reopening(&self) -> Result<(), ShutdownError> {
        self.close(false).await
    }

    async fn close(&self, is_final: bool) -> Result<(), ShutdownError> {
        let held_to_the_end = std::mem::take(&mut *self.0.locks.lock());
        if held_to_the_end.is_empty() {
            return Ok(());
        }
        let Shared { running, log, .. } = &*self.0;
        let reason = "the store is shutting down";
        let closed = log.refuse(reason);
        end(&running.cleaning).await;
        if let Some(committing) = &running.committing {
            end(committing).await;
        }
        end(&running.flushing).await;
        end(&running.preparing).await;
        end(&running.allocating).await;
        end(&running.reading_ahead).await;
        if let Some(warming) = &running.warming {
            end(warming).await;
        }
        let is_healthy = &*closed.reason == reason;
        let ended = match is_healthy {
            true => self.finish(is_final).await,
            false => Err(ShutdownError::Poisoned(closed)),
        };
        end(&running.saving_delays).await;
        end(&running.dispatching).await;
        end(&running.checkpointing).await;
        log.close(reason);
        if let Some(advancing_commit_point) = self.0.advancing_commit_point.get() {
            advancing_commit_point.join().await;
        }
        ended
    }

    /// Runs the final shutdown steps of a store that has not failed. Each step relies on the
    /// previous one being durable.
    async fn finish(&self, is_final: bool) -> Result<(), ShutdownError> {
        let Shared { disk, clock, layout, log, index, progress, checkpointer, running, .. } =
            &*self.0;
        log.commit().await.map_err(ShutdownError::Poisoned)?;
        log.flush().await.map_err(ShutdownError::Poisoned)?;
        if log.config.shows_found {
            // No consumer reads from here on, and the next startup would make these records visible
            // anyway.
            log.advance_commit_point(u64::MAX);
        }
        self.expedite_dispatch(log.visible().reached());
        let dispatched = progress.position.wait(log.visible().reached());
        if clock.timeout(DISPATCH_WAIT_MAX, dispatched).await.is_err() {
            tracing::warn!("dispatch is stalled; the next startup will finish it");
        }
        end(&running.dispatching).await;
        end(&running.checkpointing).await;
        match self.0.delays.save().await {
            Ok(_) => {}
            Err(SaveError::Closed(closed)) => return Err(ShutdownError::Poisoned(closed)),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "failed to save the delay index; the next startup reads more of the log"
                )
            }
        }
        // Write the index slots only if dispatch is complete. Otherwise the next startup rebuilds
        // them anyway, and a newly elected follower should not wait for a 20 MB write.
        if progress.position.reached() >= log.appended.reached() {
            index.write_back().map_err(|error| failed(&layout.index(), error))?;
        }
        let checkpointed = checkpointer.write_checkpoint().await.map_err(|error| match error {
            CheckpointError::Index(error) => failed(&layout.index(), error),
            CheckpointError::Closed(closed) => ShutdownError::Poisoned(closed),
            CheckpointError::Checkpoint(error) => failed(&layout.checkpoint(), error),
        })?;
        if checkpointed < log.appended.reached() {
            // Keep the abort file, because without it RocketMQ would assume that the queues are
            // complete.
            tracing::warn!(
                checkpointed,
                "some records are not dispatched; the next startup will run recovery"
            );
            return Ok(());
        }
        if !is_final {
            return Ok(());
        }
        let stamp = EndsStamp {
            durable_to: checkpointed,
            queue_entries: progress.snapshot().queue_entries,
            log_first: log.min_offset(),
        };
        let ends = encode_ends(&self.0.queues, &stamp);
        if let Err(error) = disk.replace(&layout.queue_ends(), &ends).await {
            tracing::warn!(
                %error,
                "failed to save the queue offsets; the next startup reads every ConsumeQueue"
            );
        }
        let abort = layout.abort();
        disk.remove_file(&abort).await.map_err(|error| failed(&abort, error))?;
        let directory = parent(&abort);
        disk.sync_dir(directory).await.map_err(|error| failed(directory, error))
    }
}

/// Locks a file or directory of the store.
async fn lock(disk: &Disk, path: String) -> Result<DiskLock, OpenError> {
    disk.lock(&path).await.map_err(|source| match source.kind() {
        std::io::ErrorKind::WouldBlock => OpenError::Locked { path, source },
        _ => OpenError::disk(&path, source),
    })
}

fn failed(what: &str, source: std::io::Error) -> ShutdownError {
    ShutdownError::Disk { what: what.into(), source }
}

/// Spawns a task with a stop flag. The task checks the flag at its wait points, never during an
/// fsync.
fn start<F>(tasks: &Tasks, name: &'static str, task: impl FnOnce(Stop) -> F) -> (Stop, Task)
where
    F: Future<Output = ()> + Send + 'static,
{
    let stop = Stop::new();
    let task = tasks.spawn(name, task(stop.clone()));
    (stop, task)
}

/// Stops a task and waits for it to finish.
async fn end((stop, task): &(Stop, Task)) {
    stop.stop();
    task.join().await;
}
