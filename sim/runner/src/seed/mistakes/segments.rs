//! Moves the oldest segments out of a stopped replica, and later returns them.

use invariants::disk::{DiskImage, LogScan};
use sim::Node;
use sim::fault::lost_files;

use super::operator::{Operator, Step};

const LOG: &str = "store/commitlog/";
/// The age from which a segment has no pending delayed message, in ms.
const SETTLED_MS: u64 = 86_400_000;

/// Checks that the other replicas keep the segments. Does nothing with a bucket, where segments are
/// released within seconds.
pub(super) async fn remove_oldest(operator: &mut Operator<'_>, node: &Node) -> Step {
    let mut others = operator.site.replicas(node);
    others.retain(|other| other != node);
    let removed = choose(operator, node);
    if removed.is_empty() || others.is_empty() || operator.site.bucket.is_some() {
        return Ok(());
    }
    operator.report(node, "missing_segments", &format!("it lacks the oldest {}", removed.len()));
    operator.stop(node);
    lost_files::remove(&operator.control, node, |path| removed.contains_key(path));
    operator.start(node);
    operator.endure(node).await;
    for other in others {
        let files = operator.control.disk_image(&other).cache;
        if let Some(path) = removed.keys().find(|path| !files.contains_key(*path)) {
            return Err(format!("{other} removed {path}, which was missing only on {node}"));
        }
    }
    operator.stop(node);
    for (path, bytes) in &removed {
        operator.control.lay_file(node, path, bytes).expect("the path is from this disk");
    }
    operator.correct(std::slice::from_ref(node));
    operator.await_recovery().await
}

/// Returns up to two of the oldest closed segments.
fn choose(operator: &Operator<'_>, node: &Node) -> DiskImage {
    let mut segments = operator.control.disk_image(node).cache;
    segments.retain(|path, _| path.starts_with(LOG));
    // The last two files can be the active segment and a prepared one.
    let count = segments.len().saturating_sub(2).min(operator.pick(&[1, 2]));
    let cutoff_ms = operator.control.now_true_ms() - SETTLED_MS;
    let settled = segments.into_iter().take(count).take_while(|segment| {
        let log = LogScan::of(&[segment.clone()].into());
        log.records.iter().all(|record| record.store_timestamp < cutoff_ms)
    });
    settled.collect()
}
