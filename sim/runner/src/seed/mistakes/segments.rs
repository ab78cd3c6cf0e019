//! Moves the oldest segment out of a stopped replica, and later returns it. E6 checks that the other
//! replicas keep the segment.

use std::slice;

use bytes::Bytes;
use sim::fault::lost_files;

use super::steps;
use crate::seed::operator::{Operator, Step};

const LOG: &str = "store/commitlog/";

/// Returns true if the target has a closed segment and another replica. A single broker treats a
/// removed segment as deleted, as RocketMQ does.
pub(crate) fn is_possible(operator: &Operator<'_>) -> bool {
    steps::is_running(operator)
        && !steps::peers(operator).is_empty()
        && oldest_segment(operator).is_some()
}

pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let node = &operator.node;
    let (path, bytes) = oldest_segment(operator).expect("the precondition is true");
    operator.report(node, "missing_segments", &path);
    operator.director().switch_off(node);
    lost_files::remove(&operator.control, node, |other| other == path);
    operator.director().observer.lost_file(node.name(), &path);
    operator.director().switch_on(node, None);
    steps::endure(operator).await;

    operator.director().switch_off(node);
    if !operator.control.disk_image(node).cache.contains_key(&path) {
        operator.control.lay_file(node, &path, &bytes).expect("the path is from this disk");
    }
    steps::correct(operator, slice::from_ref(node)).await;
    Ok(())
}

/// Returns the oldest segment if a closed, an active and a prepared segment follow it.
fn oldest_segment(operator: &Operator<'_>) -> Option<(String, Bytes)> {
    let mut segments = operator.control.disk_image(&operator.node).cache;
    segments.retain(|path, _| path.starts_with(LOG));
    segments.pop_first().filter(|_| segments.len() >= 3)
}
