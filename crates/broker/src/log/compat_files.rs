//! RocketMQ's consumer filters and timer checkpoint, which let a store move between RocketMQ and this
//! broker. The filters are preserved unchanged, because consumers send theirs with every heartbeat.

use std::io;

use message::QueueOffset;
use runtime::Disk;
use state::Delays;
use store::DelayProgress;

use crate::base::{BrokerConfig, StartError, table_file};
use crate::log::consumer_filters::ConsumerFilters;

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
        let filters = table_file::load(disk, &filters, ConsumerFilters::from_json).await;
        let filters = match filters {
            Err(StartError::Table { path, cause }) => {
                tracing::warn!(
                    path,
                    cause,
                    "ignoring a corrupt file; consumers resend their filters"
                );
                None
            }
            filters => filters?,
        };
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

    /// Durably rewrites the filters, which repairs a corrupt file and creates a missing one.
    pub(crate) async fn write(&self, disk: &Disk, config: &BrokerConfig) -> io::Result<()> {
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
