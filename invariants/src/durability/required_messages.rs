//! Helpers shared by D1 and D2: which messages a node's disk must contain, and whether it does.

use crate::disk::NodeDisk;
use crate::history::{Placed, Sent};
use crate::outcome::Class;
use crate::world::World;

/// Returns the guaranteed messages of outcome `class` in the queues that `node` serves.
pub(super) fn required_on<'a>(
    world: &'a World<'_>,
    node: &'a str,
    class: Class,
) -> impl Iterator<Item = (&'a Sent, &'a Placed)> {
    let is_owed = move |sent: &Sent| sent.class() == class && world.owed(sent).is_must();
    world.served_on(node).filter(move |(sent, _)| is_owed(sent))
}

/// Formats a message location for a violation report.
pub(super) fn at(placed: &Placed) -> String {
    format!("{} offset {}", placed.queue, placed.offset)
}

/// Checks that the log contains the intact message at its reported location. Passes if that part of
/// the log cannot be decoded.
///
/// # Errors
/// Returns a description of the mismatch.
pub(super) fn on_disk(
    world: &World<'_>,
    disk: &NodeDisk,
    sent: &Sent,
    placed: &Placed,
) -> Result<(), &'static str> {
    if placed.address().is_some_and(|address| address.0 >= world.readable_to(disk)) {
        return Ok(());
    }
    let record = disk.log.record_of(sent.id, placed.address());
    let record = record.ok_or("the log does not contain it at that offset")?;
    if !record.is_sound() {
        return Err("its record is corrupt");
    }
    if (record.queue_id, record.queue_offset) != (placed.queue.queue_id, placed.offset.0) {
        return Err("its record has a different queue id or queue offset");
    }
    match record.digest {
        // No checksum covers the properties, so their corruption leaves the record valid.
        Some(_) if world.ledger.is_struck(&disk.node, &record.span()) => Ok(()),
        Some(digest) if digest != sent.digest => Err("its record has different content"),
        _ => Ok(()),
    }
}
