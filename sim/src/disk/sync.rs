//! Simulates fsync: when pages reach the device, and what remains after a failure.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::file::Inode;
use super::machine::NodeDisk;
use super::page::PAGE;
use crate::incident::IncidentKind;
use crate::journal::FileOperation;

/// Makes all earlier writes to `range` of the file durable.
///
/// This models four behaviors:
/// - Some pages are written at the start and the rest at the end, so a crash in between leaves
///   unacknowledged data partly durable.
/// - A write after the call to a page that was already flushed makes the page dirty again and is
///   not covered.
/// - After a failure, each pending page may or may not be written but is *clean* either way, so the
///   next fsync succeeds silently.
/// - The next fsync reports an earlier background writeback error once, even if its own writes
///   succeed.
pub(crate) async fn sync(
    disk: &NodeDisk,
    file: &Arc<Inode>,
    path: &str,
    range: Range<u64>,
) -> io::Result<()> {
    let pages = file.content().dirty_in(&range);
    let (id, started) = (file.id, disk.shared().env.now());
    disk.shared().record("sync", [id, pages.len() as u64], format_args!("{path}"));
    let fails = disk.sync_fails();
    let writeback_failed = file.content().take_writeback_error();
    let (before, after) = disk.draw_latency(path);
    if !fails && !pages.is_empty() && disk.misdirects(path) {
        misdirect(disk, file, path, &pages);
    }
    let mut late = Vec::new();
    for page in pages {
        if !fails && disk.coin() {
            file.content().flush(page);
        } else {
            late.push(page);
        }
    }
    disk.wait(before).await;
    if !fails {
        let mut content = file.content();
        late.into_iter().for_each(|page| content.flush(page));
        content.flush_len();
    } else {
        let spared = disk.coin();
        for page in late {
            if spared && disk.coin() {
                file.content().flush(page);
            } else {
                file.content().forget(page);
            }
        }
    }
    disk.record_snapshot("sync", path);
    // Also report a writeback error that occurred during this fsync.
    let writeback_failed = file.content().take_writeback_error() || writeback_failed;
    // Record the incident as soon as the pages are lost, because the process may die before it sees
    // the error.
    let is_copy_on_write = disk.state().settings.copy_on_write;
    let kind = if is_copy_on_write { IncidentKind::SyncNoSpace } else { IncidentKind::Sync };
    let error = (fails || writeback_failed).then(|| disk.shared().injected(kind, path));
    if error.is_none() {
        disk.shared().journal(path, || FileOperation::Sync(range, started));
    }
    disk.wait(after).await;
    disk.shared().record(
        "synced",
        [id, u64::from(fails || writeback_failed)],
        format_args!("{path}"),
    );
    if error.is_some() && is_copy_on_write {
        return Err(super::error::full(path, PAGE, 0));
    }
    error.map_or(Ok(()), Err)
}

/// Makes all earlier writes and directory changes durable. After a failure, each pending page may
/// or may not be written but is clean either way. Unlike an fsync of one file, this also reports
/// writeback errors of files that have since been closed.
pub(crate) async fn sync_all(disk: &NodeDisk) -> io::Result<()> {
    let files: Vec<_> = disk.state().tree.files().into_values().collect();
    let in_flight: Vec<(Arc<Inode>, Vec<u64>)> = files
        .into_iter()
        .map(|file| {
            let dirty = file.content().dirty().collect();
            (file, dirty)
        })
        .collect();
    let pages = in_flight.iter().map(|(_, dirty)| dirty.len() as u64).sum();
    disk.shared().record("sync-all", [in_flight.len() as u64, pages], format_args!(""));
    let mut fails = disk.sync_fails();
    fails |= std::mem::take(&mut disk.state().has_writeback_error);
    for (file, _) in &in_flight {
        fails |= file.content().take_writeback_error();
    }
    let (before, after) = disk.draw_latency("");
    disk.wait(before).await;
    for (file, dirty) in in_flight {
        let mut content = file.content();
        for page in dirty {
            if !fails || disk.coin() {
                content.flush(page);
            } else {
                content.forget(page);
            }
        }
        content.flush_len();
    }
    let error = fails.then(|| disk.shared().injected(IncidentKind::Sync, "all"));
    if !fails {
        disk.state().tree.commit();
    }
    disk.record_snapshot("sync-all", "");
    disk.wait(after).await;
    error.map_or(Ok(()), Err)
}

/// Writes one of `pages` over another page of the same file. Does nothing if the file has only one
/// page.
fn misdirect(disk: &NodeDisk, file: &Arc<Inode>, path: &str, pages: &[u64]) {
    let evicts = disk.state().settings.misdirections_evict;
    let mut content = file.content();
    let page = pages[disk.pick(pages.len() as u64) as usize];
    let count = content.len().div_ceil(PAGE);
    if count < 2 {
        return;
    }
    let onto = (page + 1 + disk.pick(count - 1)) % count;
    content.misdirect(page, onto);
    if evicts {
        content.reload(page);
        content.reload(onto);
    }
    drop(content);
    for (kind, wrong) in [(IncidentKind::Misdirected, page), (IncidentKind::Overwritten, onto)] {
        disk.shared().note_at(kind, path, Some(wrong * PAGE..(wrong + 1) * PAGE));
    }
    disk.shared().record("misdirected", [page, onto], format_args!("page, onto"));
}
