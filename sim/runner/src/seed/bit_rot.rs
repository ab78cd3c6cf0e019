//! Injects bit rot into CommitLog and ConsumeQueue files.

use invariants::disk::LogScan;
use invariants::ledger::Fault;
use sim::fault::bit_rot;
use sim::{Control, Node, PAGE};
use sim_capsule::Strike;

/// The size of a ConsumeQueue entry in bytes.
const ENTRY_LEN: u64 = 20;

/// The number of bits in an entry that locate its record: 64 for the offset and 32 for the size.
/// The remaining bits are the tag hash, whose corruption the format cannot detect.
const LEADING_BITS: u64 = 96;

/// The low bits of the offset field, which address positions within a simulated log. Half of the
/// flips hit these bits, because flipping a higher bit points past the end of the log.
const NEAR_BITS: std::ops::Range<u64> = 46..64;

/// The byte range of the size field in an entry.
const ENTRY_SIZE: std::ops::Range<usize> = 8..12;

/// One fault in this many targets a ConsumeQueue.
const QUEUE_EVERY: u64 = 3;

/// One CommitLog fault in this many targets a record's header, topic or properties. A uniform choice
/// mostly hits bodies and unused space.
const METADATA_EVERY: u64 = 2;

/// The position of the body in a record with IPv4 hosts.
const BODY_AT: u64 = 88;

const SECTOR_LEN: u64 = 512;

/// The position of the checkpointed log offset in the checkpoint file.
const CHECKPOINTED_AT: usize = 72;
/// The position of the committed log offset, which is 0 unless it is later.
const COMMITTED_AT: usize = 108;

/// Zeroes one of the last sectors of the log, or of its checkpointed part unless `at_tail` is true.
/// Returns `None` if that sector has no data on the device.
pub(crate) fn zero_sector(
    control: &Control,
    node: &Node,
    place: u64,
    at_tail: bool,
) -> Option<Fault> {
    let image = control.disk_image(node).durable;
    let end = match at_tail {
        true => LogScan::of(&image).end + SECTOR_LEN - 1,
        false => {
            let page = image.get("store/checkpoint")?;
            let offset = |at: usize| page.get(at..)?.first_chunk().copied().map(u64::from_be_bytes);
            offset(CHECKPOINTED_AT).max(offset(COMMITTED_AT))?
        }
    };
    let address = end.checked_sub((1 + place % 4) * SECTOR_LEN)?;
    let (path, offset) = bit_rot::places(control, node).into_iter().find_map(|(path, page)| {
        let at = address.checked_sub(path.split_once("/commitlog/")?.1.parse().ok()?)?;
        (page..page + PAGE).contains(&at).then_some((path, at - at % SECTOR_LEN))
    })?;
    let sector = image.get(&path)?.get(offset as usize..(offset + SECTOR_LEN) as usize)?;
    let changed = Vec::from_iter((offset..).zip(sector).filter(|(_, byte)| **byte != 0));
    for (at, byte) in &changed {
        for bit in (0..8).filter(|bit| **byte >> bit & 1 == 1) {
            bit_rot::flip(control, node, &path, (*at, bit));
        }
    }
    let offset = changed.first()?.0;
    Some(Fault::BitRot { path, offset, len: changed.last()?.0 + 1 - offset })
}

/// Truncates the last checkpointed segment that has a successor, within its last sector of data.
/// Returns `None` if there is no such segment.
pub(crate) fn truncate_segment(control: &Control, node: &Node, place: u64) -> Option<Fault> {
    let image = control.disk_image(node).cache;
    let checkpointed = *image.get("store/checkpoint")?.get(CHECKPOINTED_AT..)?.first_chunk()?;
    let (path, bytes) = image.iter().rfind(|(path, bytes)| {
        let base = path.split_once("/commitlog/").and_then(|it| it.1.parse::<u64>().ok());
        base.is_some_and(|base| base + (bytes.len() as u64) < u64::from_be_bytes(checkpointed))
    })?;
    let last = bytes.iter().rposition(|byte| *byte != 0)? as u64;
    let offset = last.checked_sub(place % SECTOR_LEN)?;
    control.lay_file(node, path, &bytes[..offset as usize]).ok()?;
    Some(Fault::BitRot { path: path.clone(), offset, len: bytes.len() as u64 - offset })
}

/// Flips one bit. Returns `None` if there is no bit whose corruption the store could detect.
pub(crate) fn strike(control: &Control, node: &Node, strike: &Strike) -> Option<Fault> {
    let mut places = bit_rot::places(control, node);
    let mut selected = select(control, node, &places, strike.place);
    if let Some(file) = strike.recorded_file()
        && selected.as_ref().is_none_or(|(path, ..)| path != file)
    {
        places.retain(|(path, _)| path == file);
        selected = select(control, node, &places, strike.place).or(selected);
    }
    let (path, offset, bit) = selected?;
    bit_rot::flip(control, node, &path, (offset, bit));
    Some(Fault::BitRot { path, offset, len: 1 })
}

/// Returns the path, the byte and the bit that `place` selects among the pages in `places`.
fn select(
    control: &Control,
    node: &Node,
    places: &[(String, u64)],
    place: u64,
) -> Option<(String, u64, u8)> {
    let in_queue = || select_bit(places, "/consumequeue/", place, queue_bit(control, node, place));
    let in_metadata =
        || select_bit(places, "/commitlog/", place, metadata_bit(control, node, place));
    let in_log = || {
        let targeted = (place >> 12).is_multiple_of(METADATA_EVERY).then(in_metadata).flatten();
        targeted.or_else(|| select_bit(places, "/commitlog/", place, log_bit(place)))
    };
    let of_queue = (place >> 37).is_multiple_of(QUEUE_EVERY);
    if of_queue { in_queue().or_else(in_log) } else { in_log() }
}

/// Selects a page of a file whose path contains `kind`, and returns the path and the byte and bit
/// that `bit` selects in that page.
fn select_bit(
    places: &[(String, u64)],
    kind: &str,
    place: u64,
    bit: impl Fn(&str, u64) -> Option<(u64, u8)>,
) -> Option<(String, u64, u8)> {
    let places: Vec<_> = places.iter().filter(|(path, _)| path.contains(kind)).collect();
    let (path, page) = places[(place / 5).checked_rem(places.len() as u64)? as usize];
    let (offset, bit) = bit(path, *page)?;
    Some((path.clone(), offset, bit))
}

/// Returns a function that selects a byte and a bit in a page of a CommitLog file.
fn log_bit(place: u64) -> impl Fn(&str, u64) -> Option<(u64, u8)> {
    move |_, page| Some((page + (place >> 20) % PAGE, ((place >> 32) % 8) as u8))
}

/// Like [`log_bit`], but selects only among the bytes of records that are outside their bodies.
fn metadata_bit(
    control: &Control,
    node: &Node,
    place: u64,
) -> impl Fn(&str, u64) -> Option<(u64, u8)> {
    move |path, page| {
        let base: u64 = path.rsplit('/').next()?.parse().ok()?;
        let log = LogScan::of(&control.disk_image(node).cache);
        let metadata = log.records.iter().flat_map(|record| {
            let body = record.address + BODY_AT;
            (record.address..body).chain(body + record.body_len()..record.span().end)
        });
        let in_page =
            Vec::from_iter(metadata.filter(|at| (base + page..base + page + PAGE).contains(at)));
        let address = in_page[(place >> 20).checked_rem(in_page.len() as u64)? as usize];
        Some((address - base, ((place >> 32) % 8) as u8))
    }
}

/// Returns a function that selects a byte and a bit of an entry that starts in a page of a
/// ConsumeQueue file. It returns `None` if the page has no entry, or if the flip would make the
/// entry's size zero, which looks like the end of the queue.
fn queue_bit(
    control: &Control,
    node: &Node,
    place: u64,
) -> impl Fn(&str, u64) -> Option<(u64, u8)> {
    move |path, page| {
        let bytes = control.disk_image(node).cache.get(path)?.clone();
        let of_page = (page.div_ceil(ENTRY_LEN)..(page + PAGE).div_ceil(ENTRY_LEN))
            .map(|at| at * ENTRY_LEN)
            .filter(|at| {
                let entry = bytes.get(*at as usize..(at + ENTRY_LEN) as usize);
                entry.is_some_and(|entry| entry[ENTRY_SIZE].iter().any(|byte| *byte != 0))
            });
        let entries: Vec<u64> = of_page.collect();
        let start = entries[((place >> 20) % (entries.len() as u64).max(1)) as usize..].first()?;
        let drawn = place >> 32;
        let at = if drawn.is_multiple_of(2) {
            NEAR_BITS.start + drawn / 2 % (NEAR_BITS.end - NEAR_BITS.start)
        } else {
            drawn / 2 % LEADING_BITS
        };
        let (byte, bit) = (at / 8, 7 - (at % 8) as u8);
        let mut size = bytes.get(*start as usize..)?[ENTRY_SIZE].to_vec();
        if let Some(turned) = (byte as usize).checked_sub(ENTRY_SIZE.start) {
            size[turned] ^= 1 << bit;
        }
        size.iter().any(|byte| *byte != 0).then_some((start + byte, bit))
    }
}
