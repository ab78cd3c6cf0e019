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

use std::io;

use message::QueueOffset;
use runtime::Disk;
use state::Delays;
use store::DelayProgress;

use crate::base::{BrokerConfig, StartError, table_file};
use crate::log::consumer_filters::ConsumerFilters;

pub(crate) const DELAYS_FILE: &str = "delayOffset.json";

/// RocketMQ 5's timer checkpoint. This broker reads it but never writes it.
const TIMERS_FILE: &str = "timercheck";
const FILTERS_FILE: &str = "consumerFilter.json";

/// The contents of the RocketMQ compatibility files.
#[derive(Default)]
pub(crate) struct CompatFiles {
    filters: ConsumerFilters,
    /// RocketMQ 5's timer progress, as a time in ms and a queue offset. RocketMQ has delivered the
    /// timer messages that were due before that time and precede that offset.
    timers: (u64, QueueOffset),
}

impl CompatFiles {
    /// Reads the files. A missing file is treated as empty, and an unreadable file is an error.
    pub(crate) async fn read(disk: &Disk, config: &BrokerConfig) -> Result<Self, StartError> {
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
        Ok(Self { filters: filters.unwrap_or_default(), timers })
    }

    /// Rewrites both files, which repairs corrupt files and creates missing ones. The files are
    /// durable when this returns.
    pub(crate) async fn write(
        &self,
        disk: &Disk,
        config: &BrokerConfig,
        delays: &Delays,
    ) -> io::Result<()> {
        table_file::replace(disk, &config.table_path(DELAYS_FILE), &delays.to_json()).await?;
        let filters = self.filters.to_json();
        table_file::replace(disk, &config.table_path(FILTERS_FILE), &filters).await
    }

    /// Returns the delivery progress that RocketMQ made while it owned the store.
    pub(crate) fn delivered(&self, delays: &Delays) -> DelayProgress {
        let (timers_ms, timers_read_to) = self.timers;
        DelayProgress { levels: delays.progress(), timers_ms, timers_read_to }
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
    use crate::log::files::Source;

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
            let files = Source::Disk(&disk, &config).read_all().await;
            let (files, compat_files) = match (files, CompatFiles::read(&disk, &config).await) {
                (Ok(files), Ok(compat_files)) => (files, compat_files),
                (Err(error), _) | (_, Err(error)) => {
                    return (Err(error.to_string()), String::new());
                }
            };
            compat_files
                .write(&disk, &config, &files.state.delays)
                .await
                .expect("the disk has space");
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
