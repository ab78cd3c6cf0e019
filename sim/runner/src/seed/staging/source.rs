//! The preconditions of the actions that use a broker's configuration or files.

use invariants::ledger::Fault;

use crate::seed::operator::Operator;

/// The time in which a restarted broker rebuilds its lost queues and indexes, in ms.
const REBUILD_MS: u64 = 3_000;

/// Returns true if all replicas of the target are part of the cluster.
pub(crate) fn is_configured(operator: &Operator<'_>) -> bool {
    operator.replicas(&operator.node).iter().all(|replica| operator.config(replica).is_some())
}

/// Returns true if no replica is known to lack data.
pub(crate) fn is_whole(operator: &Operator<'_>) -> bool {
    is_configured(operator) && operator.director().observer.is_budget_unused()
}

/// Returns true if the target is running, and no fault has left its files damaged.
pub(crate) fn has_valid_files(operator: &Operator<'_>) -> bool {
    if !is_whole(operator) {
        return false;
    }
    let mut director = operator.director();
    director.observer.catch_up();
    let ledger = director.observer.watch().ledger();
    let is_rebuilding = ledger.of(operator.node.name()).any(|entry| {
        matches!(entry.fault, Fault::Started | Fault::Stall { .. })
            && entry.ends_ms() > operator.control.now_true_ms() - REBUILD_MS
    });
    // A replica can receive corrupt bytes from another broker.
    let has_disk_fault = ledger.entries().iter().any(|entry| {
        let is_of_disk = entry.fault.is_disk_error() || entry.fault.damage().is_some();
        is_of_disk && ledger.excused_until_ms(entry) == u64::MAX
    });
    // A broker writes a lost table again only at its next change.
    let files = operator.control.disk_image(&operator.node).cache;
    let mut backed_up = files.keys().filter_map(|path| path.strip_suffix(".bak"));
    let lacks_table = backed_up.any(|path| !files.contains_key(path));
    director.is_up(&operator.node) && !is_rebuilding && !has_disk_fault && !lacks_table
}
