//! Decides whether a saved `namesrvAddr` applies to this broker.
//!
//! The list is saved with the configured list that it overrides. A configuration that names none of
//! those name servers belongs to another cluster, such as the rehearsal of a restore.

use protocol::body::KvTable;

pub(super) const SETTING: &str = "namesrvAddr";
/// The key of the overridden list in the saved settings.
pub(crate) const OVERRIDDEN: &str = "overriddenNamesrvAddr";

/// Adds the overridden list if an older version has saved the name servers without it.
/// The `configured` list of a store that `has_moved` is not the overridden list.
pub(super) async fn upgrade(
    saved: &mut KvTable,
    configured: &[String],
    has_moved: impl Future<Output = bool>,
) {
    let Some(list) = saved.table.get(SETTING) else { return };
    if saved.table.contains_key(OVERRIDDEN) {
        return;
    }
    let overridden = if has_moved.await { list.clone() } else { configured.join(";") };
    saved.table.insert(OVERRIDDEN.to_owned(), overridden);
}

/// Removes the saved name servers if they are those of another cluster.
pub(super) fn remove_foreign(saved: &mut KvTable, configured: &[String]) {
    let overridden = saved.table.remove(OVERRIDDEN).unwrap_or_default();
    let Some(list) = saved.table.get(SETTING) else { return };
    let is_configured = |address: &str| configured.iter().any(|own| own == address.trim());
    let is_own = overridden == configured.join(";")
        || list.split(';').chain(overridden.split(';')).any(is_configured);
    if !is_own {
        tracing::warn!(
            list,
            "ignoring the saved namesrvAddr, because the configuration now names other name servers"
        );
        saved.table.remove(SETTING);
    }
}
