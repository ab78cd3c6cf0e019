//! The metrics of the backup and of tiered storage.

use crate::handlers::context::Context;
use crate::node::metrics::page::{Page, node_labels};
use crate::services::backup::status;
use crate::services::tier::pack_summary;

/// Adds the metrics of a broker with `tierUrl`. A follower reports only its own errors.
pub(super) fn collect(cx: &Context, page: &mut Page) {
    let Some(tier) = &cx.tier else { return };
    let labels = node_labels(cx);
    page.put("hotfire_tier_errors_total", &labels, tier.bucket.errors() as f64);
    if !cx.is_leader() {
        return;
    }
    let report = status::report(cx);
    page.put("hotfire_tier_backup_lag_bytes", &labels, status::backup_lag(&report) as f64);
    page.put("hotfire_tier_unpacked_bytes", &labels, pack_summary(cx).unpacked_bytes as f64);
    page.put("hotfire_tier_fenced", &labels, f64::from(u8::from(report.fenced)));
    if let Some(stores) = &report.other_histories {
        page.put("hotfire_tier_other_histories", &labels, stores.len() as f64);
    }
    if let Some(bytes) = report.bytes {
        page.put("hotfire_tier_stored_bytes", &labels, bytes as f64);
    }
}
