//! A metadata table whose changes take effect only once they are durable, with group commit.
//!
//! ```text
//! change ──► next version ──► one write of the whole table ──► current version ──► responses
//!              ▲ further changes accumulate while a write is in flight
//! ```
//!
//! When a service starts, 1,000 consumer groups may send their first heartbeat at once. If each
//! rewrote and fsynced the table in turn, the last response would take about 15 s, and clients time
//! out after 3 s. Changes that arrive during a write therefore share the next write.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use protocol::ResponseCode;
use runtime::Disk;
use runtime::sync::Watermark;

use crate::metadata::table_file;
use crate::response::Refusal;

/// A metadata table that can be persisted.
pub(crate) trait Table: Clone {
    /// Encodes the table as the contents of its file.
    fn encode(&self) -> Bytes;
}

/// A table and its file.
pub(crate) struct DurableTable<T> {
    disk: Disk,
    path: String,
    current: Mutex<Arc<T>>,
    next: Mutex<Next<T>>,
    /// Held during a write. A caller that acquires it checks whether its change has already been
    /// written.
    written: tokio::sync::Mutex<Written>,
    /// Advances whenever a new version becomes current.
    versions: Watermark,
}

/// The current version plus all pending changes.
struct Next<T> {
    table: Arc<T>,
    /// The sequence number of the last change.
    change: u64,
    /// The number of failed writes. Each failure rolls back the pending changes.
    failures: u64,
}

#[derive(Default)]
struct Written {
    /// The sequence number of the last change that was written or rolled back.
    to: u64,
    failed: Option<Failed>,
}

/// The most recent failed write.
struct Failed {
    /// The value of [`Next::failures`] before this failure.
    failures: u64,
    /// The last change that was durable at the time of the failure.
    written_to: u64,
    refusal: Refusal,
}

impl<T: Table> DurableTable<T> {
    /// Makes `table` the current version, without reading or writing the file at `path`.
    pub(crate) fn new(disk: &Disk, path: String, table: T) -> Self {
        let table = Arc::new(table);
        Self {
            disk: disk.clone(),
            path,
            current: Mutex::new(table.clone()),
            next: Mutex::new(Next { table, change: 0, failures: 0 }),
            written: tokio::sync::Mutex::default(),
            versions: Watermark::new(1),
        }
    }

    /// Returns the current version.
    pub(crate) fn current(&self) -> Arc<T> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a watermark that advances whenever a new version becomes current.
    pub(crate) fn versions(&self) -> &Watermark {
        &self.versions
    }

    /// Applies `change`, which returns a result and whether it modified the table. When this
    /// returns, the version that `change` saw is current and durable. If the future is cancelled,
    /// the next caller writes the change.
    ///
    /// # Errors
    /// Returns an error if the table cannot be written. The previous version then remains current.
    pub(crate) async fn change<R>(
        &self,
        change: impl FnOnce(&mut Arc<T>) -> (R, bool),
    ) -> Result<R, Refusal> {
        let (result, number, failures) = {
            let mut next = self.next();
            let (result, changed) = change(&mut next.table);
            next.change += u64::from(changed);
            (result, next.change, next.failures)
        };
        let mut written = self.written.lock().await;
        if self.next().failures != failures {
            let on_disk = written.failed.as_ref().filter(|failed| failed.failures == failures);
            return match (on_disk, &written.failed) {
                (Some(failed), _) if number <= failed.written_to => Ok(result),
                (_, Some(failed)) => Err(failed.refusal.clone()),
                (_, None) => Err(self.refusal("an earlier write failed")),
            };
        }
        if written.to < number {
            self.write(&mut written).await?;
        }
        Ok(result)
    }

    /// Writes the current version to disk.
    pub(crate) async fn persist(&self) -> std::io::Result<()> {
        let _one_at_a_time = self.written.lock().await;
        table_file::replace(&self.disk, &self.path, &self.current().encode()).await
    }

    /// Writes all pending changes and makes them current.
    async fn write(&self, written: &mut Written) -> Result<(), Refusal> {
        let (table, change) = {
            let next = self.next();
            (next.table.clone(), next.change)
        };
        runtime::sometimes!("broker: one write of a table took several changes", {
            change > written.to + 1
        });
        let Err(error) = table_file::replace(&self.disk, &self.path, &table.encode()).await else {
            *self.current.lock().unwrap_or_else(PoisonError::into_inner) = table;
            written.to = change;
            self.versions.raise_to(self.versions.reached() + 1);
            return Ok(());
        };
        tracing::error!(path = self.path, %error, "failed to write a metadata file");
        let refusal = self.refusal(&error.to_string());
        let mut next = self.next();
        let failures = next.failures;
        written.failed =
            Some(Failed { failures, written_to: written.to, refusal: refusal.clone() });
        written.to = next.change;
        next.failures += 1;
        next.table = self.current();
        Err(refusal)
    }

    fn refusal(&self, cause: &str) -> Refusal {
        let file = self.path.rsplit('/').next().unwrap_or(&self.path);
        let remark = format!("failed to write {file}: {cause}; check the broker's disk");
        Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
    }

    fn next(&self) -> MutexGuard<'_, Next<T>> {
        self.next.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use sim::fault::{full_disk, slow_disk};

    use super::*;

    #[derive(Clone, Default)]
    struct Names(BTreeSet<u32>);

    impl Table for Names {
        fn encode(&self) -> Bytes {
            format!("{:?}", self.0).into()
        }
    }

    async fn add(table: &DurableTable<Names>, name: u32) -> Result<(), Refusal> {
        table.change(|names| ((), Arc::make_mut(names).0.insert(name))).await
    }

    /// Runs a scenario with a table on a simulated disk.
    fn with_table<F: Future<Output = ()>>(
        scenario: impl FnOnce(sim::Control, sim::Node, Arc<DurableTable<Names>>) -> F,
    ) {
        let world = sim::World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            let disk = world.runtime(&node).disk;
            disk.create_dir("config").await.expect("the disk has space");
            let table = DurableTable::new(&disk, "config/n.json".to_owned(), Names::default());
            scenario(world.control(), node, Arc::new(table)).await;
        });
    }

    #[test]
    fn concurrent_changes_share_writes_and_are_durable_on_return() {
        with_table(async |control, node, table| {
            let done = Arc::new(Mutex::new(0));
            for name in 0..1_000 {
                let (table, control, done) = (table.clone(), control.clone(), done.clone());
                let (here, disk) = (node.clone(), control.runtime(&node).disk);
                control.spawn_on(&here, async move {
                    add(&table, name).await.expect("the disk has space");
                    let text = disk.read("config/n.json").await.expect("it is written");
                    let text = String::from_utf8_lossy(&text).into_owned();
                    let listed = text.trim_matches(['{', '}']).split(", ");
                    assert!(listed.into_iter().any(|it| it == name.to_string()), "{name}");
                    *done.lock().expect("the lock is not poisoned") += 1;
                });
            }
            control.sleep(Duration::from_secs(60)).await;
            assert_eq!(*done.lock().expect("the lock is not poisoned"), 1_000);
            let writes = table.versions().reached() - 1;
            assert!(writes <= 10, "{writes} writes for 1,000 changes");
        });
    }

    #[test]
    fn failed_write_rolls_back_its_changes() {
        with_table(async |control, node, table| {
            add(&table, 1).await.expect("the disk has space");
            full_disk::capacity(&control, &node, 0);
            let (second, third) = tokio::join!(add(&table, 2), add(&table, 3));
            for refused in [second, third] {
                let refused = refused.expect_err("the disk is full");
                assert!(refused.remark.starts_with("failed to write n.json"), "{refused:?}");
            }
            assert_eq!(table.current().0, [1].into());
            full_disk::capacity(&control, &node, u64::MAX);
            add(&table, 4).await.expect("the disk has space again");
            assert_eq!(table.current().0, [1, 4].into());
        });
    }

    #[test]
    fn change_takes_effect_only_once_durable() {
        with_table(async |control, node, table| {
            slow_disk::stall(&control, &node);
            let clock = control.runtime(&node).clock;
            let added = clock.timeout(Duration::from_secs(1), add(&table, 1)).await;
            assert!(added.is_err(), "the disk is stalled");
            assert_eq!(table.current().0, [].into());
            slow_disk::release(&control, &node);
            add(&table, 2).await.expect("the disk has space");
            assert_eq!(table.current().0, [1, 2].into());
        });
    }
}
