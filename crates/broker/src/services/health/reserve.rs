//! Keeps disk space for the elections of a replica group whose disks are full. Only a leader can
//! release segments, and a member must save its vote before there is a leader.
//!
//! Half of the reserve is released only at startup, because whatever has filled the disk may also
//! take the half that a running member releases.

use std::io::ErrorKind;
use std::time::Duration;

use runtime::Disk;

use crate::base::BrokerConfig;
use crate::log::Replica;

const WHILE_RUNNING: &str = "reserve-0";
const AT_STARTUP: &str = "reserve-1";

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The free space, as a multiple of one file, from which the files are created.
const SPARE_FACTOR: u64 = 8;

/// Returns the length of one file and the free space, if the disk reports its size.
fn measure(disk: &Disk, config: &BrokerConfig) -> Option<(u64, u64)> {
    let space = disk.space_at(&config.store.root).ok()?;
    let len = config.disk_reserve_len().min(space.total / 100) / 2;
    Some((len.min(config.store.segment_size), space.available))
}

/// Releases the whole reserve if the disk is full or the reserve is disabled.
pub(crate) async fn release_at_startup(disk: &Disk, config: &BrokerConfig) {
    if measure(disk, config).is_some_and(|(len, available)| len == 0 || available < len) {
        release(disk, config, WHILE_RUNNING).await;
        release(disk, config, AT_STARTUP).await;
    }
}

/// Creates and releases the reserve until the role ends.
pub(super) async fn maintain(replica: &Replica) {
    let config = replica.config.load_full();
    let mut is_complete = false;
    while replica.sleep(CHECK_INTERVAL).await {
        let Some((len @ 1.., available)) = measure(&replica.disk, &config) else { continue };
        if available < len {
            release(&replica.disk, &config, WHILE_RUNNING).await;
            is_complete = false;
        } else if !is_complete
            && available >= SPARE_FACTOR * len
            && replica.store.disk_full().is_none()
        {
            is_complete = true;
            for name in [AT_STARTUP, WHILE_RUNNING] {
                let created = replica.disk.create_segment(&config.root_path(name), len).await;
                is_complete &=
                    created.err().is_none_or(|error| error.kind() == ErrorKind::AlreadyExists);
            }
        }
    }
}

async fn release(disk: &Disk, config: &BrokerConfig, name: &str) {
    if disk.remove_file(&config.root_path(name)).await.is_ok() {
        runtime::sometimes!("broker: the disk reserve was released");
        let synced = disk.sync_dir(&config.store.root).await;
        tracing::warn!(name, ?synced, "released a disk reserve; free some disk space");
    }
}
