//! Keeps the segment size of a log that is replicated or backed up.
//!
//! A follower and a restore recreate the segments with one size. They cannot copy a log in which even
//! one segment has another size.

use runtime::Disk;

use crate::base::BrokerConfig;

const SETTING: &str = "mappedFileSizeCommitLog";

/// Returns `config` with the size of the existing segments, unless the log may change its size.
pub(super) async fn keep(disk: &Disk, mut config: BrokerConfig) -> BrokerConfig {
    let configured = config.store.segment_size;
    let recorded = current_size(disk, &config).await;
    let Some(size) = recorded.filter(|size| *size != configured) else { return config };
    // A log has epochs once it has been replicated or backed up.
    let state = config.local_files(disk).load_state().await;
    if state.is_ok_and(|state| state.is_none_or(|state| state.epochs.is_empty())) {
        return config;
    }
    tracing::warn!(
        "{SETTING}={configured} has no effect, because this log is replicated or backed up with \
         segments of {size} bytes; set {SETTING}={size}"
    );
    config.store.segment_size = size;
    for (_, value) in config.properties.iter_mut().filter(|(key, _)| key == SETTING) {
        *value = size.to_string();
    }
    config
}

/// Returns the length of the last two segments if they agree. A log with records has at least two,
/// because the next segment is created in advance. Recovery reports an unreadable directory.
async fn current_size(disk: &Disk, config: &BrokerConfig) -> Option<u64> {
    let directory =
        config.store.paths.commit_log.clone().unwrap_or_else(|| config.root_path("commitlog"));
    let files = disk.list(&directory).await.ok()?.into_iter().filter(|file| file.len > 0);
    let mut segments =
        Vec::from_iter(files.filter_map(|file| Some((file.name.parse::<u64>().ok()?, file.len))));
    segments.sort_unstable();
    let [.., (base, size), last] = segments[..] else { return None };
    (Some(last) == base.checked_add(size).map(|end| (end, size))).then_some(size)
}
