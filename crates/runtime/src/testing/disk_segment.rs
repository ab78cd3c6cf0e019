//! Conformance tests for [`SegmentFile`].

use std::io::ErrorKind;

use super::disk::error_kind;
use crate::{Disk, SegmentFile};

const LEN: u64 = 64 * 1024;

pub(super) async fn suite(disk: &Disk) {
    disk.create_dir("segments").await.expect("create a directory");
    creation(disk).await;
    let segment = disk.create_segment("segments/one", LEN).await.expect("create a segment");
    parts_are_written_contiguously(&segment);
    access_past_the_end_is_rejected(&segment).await;
    ranges_sync(&segment).await;
    a_second_handle_sees_the_same_data(disk, &segment).await;
    slices_outlive_the_file(disk, segment).await;
    advice_changes_nothing(disk).await;
    unreadable_pages_return_an_error(disk).await;
    a_growing_segment_is_writable_only_where_allocated(disk).await;
    holes_stay_holes(disk).await;
    everything_is_walked(disk).await;
    for ring_len in [0, 6 << 20] {
        appends_read_the_same_with_a_ring_and_without(disk, ring_len).await;
        an_fsync_after_each_short_append_preserves_all_appends(disk, ring_len).await;
    }
}

async fn creation(disk: &Disk) {
    let nowhere = disk.create_segment("no/segment", LEN).await.map(|_| "a segment");
    assert_eq!(error_kind(nowhere, "create in a missing directory"), ErrorKind::NotFound);
    let missing = disk.open_segment("segments/none").await.map(|_| "a segment");
    assert_eq!(error_kind(missing, "open a missing segment"), ErrorKind::NotFound);

    let segment = disk.create_segment("segments/new", LEN).await.expect("create a segment");
    assert_eq!(segment.len(), LEN);
    let zeroes = segment.slice(0, LEN).expect("read all of it");
    assert!(zeroes.iter().all(|byte| *byte == 0), "a new segment is not zero");
    let again = disk.create_segment("segments/new", LEN).await.map(|_| "a segment");
    assert_eq!(error_kind(again, "create it again"), ErrorKind::AlreadyExists);
    assert_eq!(disk.list("segments").await.expect("list")[0].len, LEN);
    disk.sync_dir("segments").await.expect("sync the directory");
    disk.remove_file("segments/new").await.expect("remove");
}

fn parts_are_written_contiguously(segment: &SegmentFile) {
    segment.write_at(100, &[b"one", b"", b" two", b" three"]).expect("write");
    assert_eq!(segment.slice(100, 13).expect("read"), "one two three");
    assert_eq!(segment.slice(99, 2).expect("read")[..], [0, b'o']);
    assert_eq!(segment.slice(112, 2).expect("read")[..], [b'e', 0]);
    let slice = segment.slice(104, 9).expect("read");
    segment.write_at(113, &[b" four"]).expect("write after the slice");
    assert_eq!(slice, "two three", "a later write changed an existing slice");
    segment.write_at(200, &[]).expect("write nothing");
}

async fn access_past_the_end_is_rejected(segment: &SegmentFile) {
    segment.write_at(LEN - 4, &[b"last"]).expect("write up to the end");
    let over = segment.write_at(LEN - 4, &[b"LAS", b"T!"]);
    assert_eq!(error_kind(over, "write past the end"), ErrorKind::InvalidInput);
    assert_eq!(segment.slice(LEN - 4, 4).expect("read"), "last", "a refused write left a part");
    for (offset, len) in [(LEN - 4, 5), (LEN + 1, 0), (u64::MAX, 1), (0, u64::MAX)] {
        let result = segment.slice(offset, len);
        assert_eq!(error_kind(result, "read past the end"), ErrorKind::InvalidInput);
    }
    assert_eq!(segment.slice(LEN, 0).expect("read nothing at the end"), "");
    let over = segment.sync(0..LEN + 1).await;
    assert_eq!(error_kind(over, "sync past the end"), ErrorKind::InvalidInput);
}

async fn ranges_sync(segment: &SegmentFile) {
    for range in [0..LEN, 5000..5001, 4095..4097, LEN - 1..LEN, 10..10] {
        segment.sync(range.clone()).await.unwrap_or_else(|error| panic!("{range:?}: {error}"));
    }
}

async fn a_second_handle_sees_the_same_data(disk: &Disk, segment: &SegmentFile) {
    let second = disk.open_segment("segments/one").await.expect("open");
    assert_eq!(second.len(), LEN);
    assert_eq!(second.slice(100, 13).expect("read"), "one two three");
    segment.clone().write_at(300, &[b"shared"]).expect("write through a clone");
    assert_eq!(second.slice(300, 6).expect("read"), "shared");
    disk.rename("segments/one", "segments/two").await.expect("rename an open segment");
    segment.write_at(400, &[b"renamed"]).expect("write under the new name");
    let moved = disk.open_segment("segments/two").await.expect("open the new name");
    assert_eq!(moved.slice(400, 7).expect("read"), "renamed");
}

async fn slices_outlive_the_file(disk: &Disk, segment: SegmentFile) {
    let slice = segment.slice(100, 13).expect("read");
    disk.remove_file("segments/two").await.expect("remove an open segment");
    drop(segment);
    assert_eq!(slice, "one two three");
    assert_eq!(disk.list("segments").await.expect("list"), []);
    let gone = disk.open_segment("segments/two").await.map(|_| "a segment");
    assert_eq!(error_kind(gone, "open a removed segment"), ErrorKind::NotFound);
}

async fn advice_changes_nothing(disk: &Disk) {
    let segment = disk.create_segment("segments/advised", LEN).await.expect("create a segment");
    segment.write_at(5000, &[b"advised"]).expect("write");
    let slice = segment.slice(5000, 7).expect("read");
    segment.prefetch(5000, 7);
    segment.prefetch(LEN, u64::MAX);
    segment.populate(0..LEN).await;
    segment.load(4096..LEN).await;
    segment.release(0..LEN);
    let _ = segment.is_loaded(0..LEN);
    // Pinning may not be permitted for this user, which must not affect the result.
    let _ = segment.pin(true).and_then(|()| segment.pin(false));
    assert_eq!(segment.slice(5000, 7).expect("read"), "advised");
    assert_eq!(slice, "advised", "a held slice changed");
    let end = segment.data_end().expect("query the end of the data");
    assert!((5007..=LEN).contains(&end), "data ends at {end}");
    disk.remove_file("segments/advised").await.expect("remove");
}

/// Truncates an open segment, because a mapped page past the end of its file faults like a bad
/// sector.
async fn unreadable_pages_return_an_error(disk: &Disk) {
    // This is a multiple of every supported page size.
    const KEPT: u64 = 64 << 10;
    let mapped = disk.create_segment("segments/short", 4 * KEPT).await.expect("create a segment");
    let sparse = disk.open_sparse("segments/short").await.expect("open it as a sparse file");
    disk.write("segments/short", &vec![7; KEPT as usize]).await.expect("truncate the file");
    for segment in [mapped, sparse] {
        segment.prefetch(KEPT, 1);
        segment.load(0..4 * KEPT).await;
        for (offset, len) in [(KEPT, 1), (KEPT - 1, 2), (1, KEPT), (0, 4 * KEPT)] {
            assert!(segment.slice(offset, len).is_err(), "{len} bytes at {offset} were read");
        }
        assert!(segment.slice(0, KEPT).expect("read the rest").iter().all(|byte| *byte == 7));
    }
    disk.remove_file("segments/short").await.expect("remove");
}

async fn a_growing_segment_is_writable_only_where_allocated(disk: &Disk) {
    let before = disk.space().expect("query the space").available;
    let growing = disk.create_growing("segments/growing", 1 << 30, 1 << 20).await;
    let growing = growing.expect("create with few blocks");
    let after = disk.space().expect("query the space").available;
    assert!(before.saturating_sub(after) < 1 << 29, "unallocated ranges use disk space");
    assert_eq!(growing.len(), 1 << 30);
    let from = growing.allocated();
    assert!(((1 << 20)..1 << 30).contains(&from), "blocks up to {from}");
    growing.write_at(from - 3, &[b"end"]).expect("write up to the last block");
    let over = growing.write_at(from - 1, &[b"no"]);
    assert_eq!(error_kind(over, "write to an unallocated range"), ErrorKind::StorageFull);
    assert_eq!(growing.slice(from - 3, 4).expect("read")[..], *b"end\0", "a part was written");
    growing.allocate(from + 5).await.expect("allocate more blocks");
    growing.allocate(10).await.expect("allocate an already allocated range");
    assert!(growing.allocated() >= from + 5);
    growing.write_at(from, &[b" more"]).expect("write to the newly allocated range");
    drop(growing);
    let again = disk.open_segment("segments/growing").await.expect("open it");
    assert!(again.allocated() >= from + 5, "its data has blocks");
    assert_eq!(again.slice(from - 3, 8).expect("read"), "end more");
    disk.remove_file("segments/growing").await.expect("remove");
}

async fn holes_stay_holes(disk: &Disk) {
    let before = disk.space().expect("query the space").available;
    let sparse = disk.create_sparse("segments/sparse", 1 << 30).await.expect("create with holes");
    let after = disk.space().expect("query the space").available;
    // Other processes may write to a real disk meanwhile, but hardly half a gibibyte.
    assert!(before.saturating_sub(after) < 1 << 29, "a hole uses disk space");
    assert_eq!(sparse.len(), 1 << 30);
    parts_are_written_contiguously(&sparse);
    sparse.write_at(100, &[b"again"]).expect("overwrite the same range");
    sparse.sync(0..4096).await.expect("sync");
    let second = disk.open_sparse("segments/sparse").await.expect("open");
    assert_eq!(second.slice(100, 5).expect("read"), "again");
    let ranges = [("missing", 0..1), ("sparse", 100..105), ("sparse", 1 << 30..(1 << 30) + 1)];
    let ranges = ranges.map(|(name, range)| (format!("segments/{name}"), range));
    assert_eq!(disk.read_ranges(ranges.into()).await, [None, Some("again".into()), None]);
    let over = second.write_at((1 << 30) - 1, &[b"no"]);
    assert_eq!(error_kind(over, "write past the end"), ErrorKind::InvalidInput);
    let end = second.data_end().expect("query the end of the data");
    assert!((200..1 << 29).contains(&end), "data ends at {end}");
    let twice = disk.create_sparse("segments/sparse", 1).await.map(|_| "a segment");
    assert_eq!(error_kind(twice, "create it again"), ErrorKind::AlreadyExists);
    disk.sync_all().await.expect("sync everything");
    disk.remove_file("segments/sparse").await.expect("remove");
}

async fn everything_is_walked(disk: &Disk) {
    disk.create_dir("walked/b/c").await.expect("create directories");
    disk.create_segment("walked/b/c/file", 10).await.expect("create");
    disk.create_sparse("walked/a", 20).await.expect("create");
    let found = disk.walk("walked").await.expect("walk");
    let names: Vec<_> = found.iter().map(|entry| (entry.name.as_str(), entry.len)).collect();
    assert_eq!(names, [("a", 20), ("b", 0), ("b/c", 0), ("b/c/file", 10)]);
    assert_eq!(disk.walk_tolerant("walked", |_| false).await.expect("walk tolerantly"), found);
    assert_eq!(disk.walk("not-there").await.expect("walk a missing directory"), []);
}

/// Wraps around the ring several times, with gaps, fsyncs in the middle of pages, and slices that
/// are never released.
async fn appends_read_the_same_with_a_ring_and_without(disk: &Disk, ring_len: u64) {
    const LEN: u64 = 24 << 20;
    disk.create_dir("log").await.expect("create a directory");
    let ring = disk.open_ring("ring", "log", ring_len).await.expect("open the ring");
    let segment = disk.create_segment("log/0", LEN).await.expect("create a segment");
    let other = disk.open_segment("log/0").await.expect("open it again");
    let (mut log, mut held, mut synced) = (Vec::new(), Vec::new(), 0);
    for number in 1..=200_u8 {
        let before = log.len();
        log.resize(before + usize::from(number % 7 == 0) * 5_000, 0);
        let bytes = vec![number; usize::from(number) * 48_271 % 230_003];
        segment.append(log.len() as u64, &[&bytes[..1], &bytes[1..]]).expect("append");
        log.extend_from_slice(&bytes);
        let end = log.len() as u64;
        let slice = segment.slice(before as u64, end - before as u64).expect("read");
        assert!(slice == log[before..], "append {number} reads differently");
        assert_eq!(segment.slice(end - 1, 3).expect("read")[..], [number, 0, 0]);
        if number % 50 == 1 {
            held.push((before, slice));
        }
        if number % 4 == 0 {
            segment.sync(synced..end).await.expect("sync");
            let file = other.slice(synced, end - synced + 100).expect("read");
            assert!(file == [&log[synced as usize..], &[0; 100]].concat(), "sync {number}");
            synced = end;
        }
    }
    assert!(held.iter().all(|(at, slice)| log[*at..].starts_with(slice)), "a slice changed");
    segment.release(0..LEN);
    segment.load(0..LEN).await;
    assert!(segment.slice(0, synced).expect("read") == log);
    drop(ring);
    assert_eq!(error_kind(disk.read("ring").await, "read a closed ring"), ErrorKind::NotFound);
    disk.remove_file("log/0").await.expect("remove");
}

/// Appends like a single sender under SYNC_FLUSH, for which zeros may be written ahead. The appends
/// cross a ring block boundary and reach the end of a segment whose length is only page-aligned.
async fn an_fsync_after_each_short_append_preserves_all_appends(disk: &Disk, ring_len: u64) {
    const LEN: u64 = 601 * 4096;
    const APPEND_LEN: u64 = 15_001;
    let ring = disk.open_ring("ring", "log", ring_len).await.expect("open the ring");
    let segment = disk.create_segment("log/0", LEN).await.expect("create a segment");
    let mut log = Vec::new();
    for number in 1..=LEN / APPEND_LEN {
        let (at, bytes) = (log.len() as u64, [number as u8; APPEND_LEN as usize]);
        segment.append(at, &[&bytes]).expect("append");
        segment.sync(at..at + APPEND_LEN).await.expect("sync");
        log.extend_from_slice(&bytes);
    }
    log.resize(LEN as usize, 0);
    let file = disk.open_segment("log/0").await.expect("open it again");
    assert!(file.slice(0, file.len()).expect("read") == log);
    drop(ring);
    disk.remove_file("log/0").await.expect("remove");
}
