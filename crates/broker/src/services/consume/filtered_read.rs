//! Reads the messages that match a filter, with a limit on the work per read.
//!
//! The cost of an SQL92 filter is the product of its length, the length of the properties and the
//! number of scanned messages. Each factor has a limit, but their product could still occupy a
//! worker thread for many seconds. A read therefore ends early when it has used [`WORK_MAX`], and
//! the consumer continues at the first message that was not evaluated.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use bytes::Bytes;
use filter::Expression;
use message::property;
use message::record::{View, views};
use runtime::sync::yield_now;
use store::{GetRequest, GetResult, GetStatus, OnLoss};

use crate::base::Refusal;
use crate::log::history::History;
use crate::services::subscription::Filter;

/// The work after which a read stops evaluating messages, in bytes of property values.
const WORK_MAX: usize = 16 << 20;
/// The fixed cost of one property lookup, in the unit of [`WORK_MAX`].
const LOOKUP_COST: usize = 32;
/// The number of lookups after which a message's properties are indexed instead of scanned.
const SCANS_MAX: usize = 8;

/// Reads the messages that match both the request's tags code filter and `filter`.
pub(crate) async fn read(
    history: History<'_>,
    request: &GetRequest<'_>,
    filter: &Filter,
    on_loss: OnLoss,
) -> Result<GetResult, Refusal> {
    match filter {
        Filter::Properties(_) | Filter::Any(_) => {
            read_by_properties(history, request, filter, on_loss).await
        }
        Filter::Tags(tags) if tags.needs_record() => {
            history.get(request, Some(&|record| tags.matches_record(record)), on_loss).await
        }
        Filter::Tags(_) => history.get(request, None, on_loss).await,
    }
}

async fn read_by_properties(
    history: History<'_>,
    request: &GetRequest<'_>,
    filter: &Filter,
    on_loss: OnLoss,
) -> Result<GetResult, Refusal> {
    let (work, first_skipped) = (AtomicUsize::new(0), AtomicU64::new(u64::MAX));
    let matches = |record: &View<'_>| {
        if work.load(Relaxed) >= WORK_MAX {
            // The record has not been verified yet, so its offset may be corrupt.
            if record.queue_offset >= request.from {
                first_skipped.fetch_min(record.queue_offset.0, Relaxed);
            }
            return false;
        }
        let (is_match, cost) = match_with_cost(filter, record);
        work.fetch_add(cost, Relaxed);
        is_match
    };
    let mut result = history.get(request, Some(&matches), on_loss).await?;
    if work.into_inner() >= WORK_MAX {
        if result.status != GetStatus::OffsetTooSmall {
            result.next_begin.0 = result.next_begin.0.min(first_skipped.into_inner());
        }
        // A long poll or a pop reads again immediately, so let other tasks run first.
        yield_now().await;
    }
    Ok(result)
}

/// Returns true if `filter` matches the record.
pub(crate) fn matches(filter: &Filter, record: &View<'_>) -> bool {
    match_with_cost(filter, record).0
}

fn match_with_cost(filter: &Filter, record: &View<'_>) -> (bool, usize) {
    match filter {
        Filter::Tags(tags) => {
            let code = record.property(property::TAGS).map_or(0, message::tags_code_of);
            (tags.matches_code(code) && tags.matches_record(record), LOOKUP_COST)
        }
        Filter::Properties(sql) => evaluate(&sql.expression, record.properties),
        // The caller evaluates every filter again, so the cost includes all of them.
        Filter::Any(all) => {
            let results = all.iter().map(|filter| match_with_cost(filter, record));
            results
                .fold((false, 0), |(any, total), (is_match, cost)| (any || is_match, total + cost))
        }
    }
}

/// Returns the records of a read one by one.
pub(crate) fn records(runs: &[Bytes]) -> Vec<(View<'_>, Bytes)> {
    let mut records = Vec::new();
    for run in runs {
        let mut at = 0;
        for (view, _) in views(run).map_while(Result::ok) {
            let end = at + view.store_size as usize;
            records.push((view, run.slice(at..end)));
            at = end;
        }
    }
    records
}

/// Returns whether the encoded properties match the expression, and the cost of the evaluation.
fn evaluate(expression: &Expression, properties: &[u8]) -> (bool, usize) {
    let (lookups, cost) = (Cell::new(0), Cell::new(0));
    let index: OnceCell<BTreeMap<&[u8], &[u8]>> = OnceCell::new();
    let is_match = expression.matches(|name| {
        lookups.set(lookups.get() + 1);
        let value = if lookups.get() <= SCANS_MAX {
            property::find(properties, name)
        } else {
            index.get_or_init(|| property::iter(properties).collect()).get(name.as_bytes()).copied()
        };
        cost.set(cost.get() + LOOKUP_COST + value.map_or(0, <[u8]>::len));
        std::str::from_utf8(value?).ok()
    });
    (is_match, cost.get() + properties.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indexed_and_scanned_lookups_agree() {
        let properties = b"a\x011\x02b\x01\x02a\x012\x02a\x01\x02c\x01\xff";
        for padding in [0, SCANS_MAX] {
            let matches = |condition: &str| {
                let text = format!("{}{condition}", "x IS NULL AND ".repeat(padding));
                evaluate(&Expression::parse(&text).unwrap(), properties).0
            };
            assert!(matches("a = 2 AND b IS NULL AND c IS NULL") && !matches("a = 1"));
        }
    }
}
