//! `delayOffset.json` and `consumerFilter.json`, which let a store move between RocketMQ and this
//! broker.
//!
//! `delayOffset.json` records the delivery progress of each delay level. This broker has its own
//! delay index. It reads the file to learn what RocketMQ has delivered, and keeps it up to date in
//! case the store returns to RocketMQ. The consumer filters are preserved unchanged, because
//! consumers send their filters with every heartbeat.
//!
//! Both files are read before either is written. Otherwise a periodic flush could overwrite the
//! progress with an empty table, and the next startup would redeliver days of delayed messages
//! (RocketMQ #6881).

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use message::QueueOffset;
use protocol::body::{BodyError, DelayOffsetSerializeWrapper};
use runtime::Disk;
use runtime::sync::Mutex;
use store::DelayProgress;

use crate::config::BrokerConfig;
use crate::consume::consumer_filters::ConsumerFilters;
use crate::error::StartError;
use crate::metadata::table_file;

/// The name of the file with the progress of the delay levels.
pub(crate) const DELAYS_FILE: &str = "delayOffset.json";
/// RocketMQ 5's timer checkpoint. This broker reads it but never writes it.
const TIMERS_FILE: &str = "timercheck";
const FILTERS_FILE: &str = "consumerFilter.json";

/// The contents of the RocketMQ compatibility files.
#[derive(Default)]
pub(crate) struct CompatFiles {
    /// The contents of `delayOffset.json`.
    delays: Mutex<DelayOffsetSerializeWrapper>,
    /// Incremented whenever the delay progress is set.
    changes: AtomicU64,
    filters: ConsumerFilters,
    /// RocketMQ 5's timer progress, as a time in ms and a queue offset. RocketMQ has delivered the
    /// timer messages that were due before that time and precede that offset.
    timers: (u64, QueueOffset),
}

impl CompatFiles {
    /// Reads the files. A missing file is treated as empty, and an unreadable file is an error.
    pub(crate) async fn read(disk: &Disk, config: &BrokerConfig) -> Result<Self, StartError> {
        let delays = config.table_path(DELAYS_FILE);
        let delays = table_file::load(disk, &delays, DelayOffsetSerializeWrapper::decode).await?;
        let filters = config.table_path(FILTERS_FILE);
        let filters = table_file::load(disk, &filters, ConsumerFilters::from_json).await?;
        let timers = match disk.read(&config.table_path(TIMERS_FILE)).await {
            Ok(page) => {
                let word = |at: usize| page.get(8 * at..)?.first_chunk().copied();
                let word = |at| word(at).map_or(0, u64::from_be_bytes);
                (word(0), QueueOffset(word(2)))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => (0, QueueOffset(0)),
            Err(source) => {
                return Err(StartError::Disk { path: config.table_path(TIMERS_FILE), source });
            }
        };
        let delays = Mutex::new(delays.unwrap_or_default());
        Ok(Self { delays, filters: filters.unwrap_or_default(), timers, ..Self::default() })
    }

    /// Clamps the progress of each delay level to the end of its queue.
    ///
    /// The file may come from another store, or a crash may have truncated the queue. Without
    /// clamping, new messages below the stale offset would be treated as delivered after the next
    /// restart.
    pub(crate) fn lower_to(&self, end_of: impl Fn(u32) -> u64) {
        let mut delays = self.delays.lock();
        for (level, at) in &mut delays.offset_table {
            let end = u32::try_from(*level).map_or(0, &end_of);
            *at = (*at).min(i64::try_from(end).unwrap_or(i64::MAX));
        }
    }

    /// Rewrites both files, which repairs corrupt files and creates missing ones. The files are
    /// durable when this returns.
    pub(crate) async fn write(&self, disk: &Disk, config: &BrokerConfig) -> io::Result<()> {
        let delays = self.delays().encode();
        table_file::replace(disk, &config.table_path(DELAYS_FILE), &delays).await?;
        let filters = self.filters.to_json();
        table_file::replace(disk, &config.table_path(FILTERS_FILE), &filters).await
    }

    /// Returns the progress of the delay levels in the file's format.
    pub(crate) fn delays(&self) -> DelayOffsetSerializeWrapper {
        self.delays.lock().clone()
    }

    /// Sets the first undelivered offset of these delay levels.
    pub(crate) fn set_progress(&self, progress: &BTreeMap<u32, u64>) {
        let mut delays = self.delays.lock();
        delays.offset_table.extend(progress.iter().map(|(level, at)| (*level as i32, *at as i64)));
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a counter that increases whenever the delay progress is set.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Relaxed)
    }

    /// Replaces the delay progress with the leader's.
    pub(crate) fn replace_delays(&self, text: &[u8]) -> Result<(), BodyError> {
        let delays = DelayOffsetSerializeWrapper::decode(text)?;
        *self.delays.lock() = delays;
        Ok(())
    }

    /// Returns the offset of the first undelivered message of each delay level.
    pub(crate) fn progress(&self) -> BTreeMap<u32, QueueOffset> {
        let delays = self.delays();
        let offsets = delays.offset_table.iter();
        let known = offsets.filter_map(|(level, offset)| {
            Some((u32::try_from(*level).ok()?, QueueOffset(u64::try_from(*offset).ok()?)))
        });
        known.collect()
    }

    /// Returns the delivery progress that RocketMQ made while it owned the store.
    pub(crate) fn delivered(&self) -> DelayProgress {
        let (timers_ms, timers_read_to) = self.timers;
        DelayProgress { levels: self.progress(), timers_ms, timers_read_to }
    }

    /// Logs that the consumer filters inherited from RocketMQ are preserved but not used.
    pub(crate) fn log_unused_filters(&self) {
        let filters = self.filters.count();
        if filters > 0 {
            tracing::info!(
                filters,
                "ignoring the SQL92 filters saved by RocketMQ, because consumers resend their \
                 filters"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAYS: &str = "{\n\t\"offsetTable\":{1:4,18:7\n\t}\n}";

    /// Simulates a startup on a disk with these files. Returns the resulting `delayOffset.json` or
    /// the error, and the names of the remaining files.
    fn started(files: &[(&str, &str)]) -> (Result<String, String>, String) {
        let world = sim::World::new(1);
        let node = world.node("broker");
        world.block_on(async {
            let disk = world.runtime(&node).disk;
            let config = BrokerConfig::new("broker", store::StoreConfig::default());
            disk.create_dir(&config.table_dir()).await.expect("the disk has space");
            for (name, text) in files {
                let path = config.table_path(name);
                disk.write(&path, text.as_bytes()).await.expect("the disk has space");
            }
            let compat_files = match CompatFiles::read(&disk, &config).await {
                Ok(compat_files) => compat_files,
                Err(error) => return (Err(error.to_string()), String::new()),
            };
            compat_files.write(&disk, &config).await.expect("the disk has space");
            let text = disk.read(&config.table_path(DELAYS_FILE)).await.expect("it was written");
            let names = disk.list(&config.table_dir()).await.expect("it is there");
            let names: Vec<String> = names.into_iter().map(|entry| entry.name).collect();
            (Ok(String::from_utf8_lossy(&text).into_owned()), names.join(" "))
        })
    }

    #[test]
    fn startup_preserves_or_creates_both_files() {
        let (text, names) = started(&[(DELAYS_FILE, DELAYS)]);
        assert_eq!(text.as_deref(), Ok("{\"offsetTable\":{1:4,18:7}}"));
        assert_eq!(names, "consumerFilter.json delayOffset.json delayOffset.json.bak");
        assert_eq!(started(&[]).0.as_deref(), Ok("{\"offsetTable\":{}}"));
    }

    #[test]
    fn corrupt_file_falls_back_to_backup_or_fails_startup() {
        let backup = ("delayOffset.json.bak", DELAYS);
        let (text, names) = started(&[(DELAYS_FILE, "{\"offsetTable\":{1:"), backup]);
        assert_eq!(text.as_deref(), Ok("{\"offsetTable\":{1:4,18:7}}"));
        assert!(names.contains("delayOffset.json.damaged"), "{names}");
        assert_eq!(started(&[backup]).0.as_deref(), Ok("{\"offsetTable\":{1:4,18:7}}"));
        for name in [DELAYS_FILE, FILTERS_FILE] {
            let error = started(&[(name, "\0\0\0")]).0.expect_err("a corrupt table is an error");
            assert!(error.contains(name), "{error}");
        }
    }
}
