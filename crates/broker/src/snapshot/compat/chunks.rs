//! The encodings in which the versions before store format 6 exchange a snapshot.
//!
//! A chunk is a file name, a newline and the next bytes of that file. The files omit the POP state,
//! which follows in slices under an empty name. Backups and release 575dd3ab use one JSON object
//! instead, which maps each name to the whole file.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use ha::{SnapshotChunks, SnapshotReader};
use state::{QueueTable, UNKNOWN, pop_slices};

use super::export::encode_files;
use super::files::Source;
use crate::log::lineage::{Gap, Lineage};
use crate::log::machine::Snapshot;
use crate::snapshot::SnapshotError;
use crate::snapshot::received::{Files, Received};
use crate::snapshot::stream::chunk_len_max;

/// An upper bound on the typical length of an encoded lease.
const LEASE_LEN: usize = 64;

/// Returns the chunks of the files, followed by those of the POP state.
pub(crate) async fn encode(mut snapshot: Snapshot) -> SnapshotChunks {
    let pops = std::mem::take(&mut Arc::make_mut(&mut snapshot.state).offsets.pops);
    let len_max = chunk_len_max();
    let chunk = |name: &str, data: &[u8]| Bytes::from([name.as_bytes(), b"\n", data].concat());
    let files = encode_files(&snapshot).await.into_iter().flat_map(move |(name, text)| {
        let starts = (0..text.len()).step_by(len_max);
        starts.map(move |at| chunk(&name, &text.as_bytes()[at..text.len().min(at + len_max)]))
    });
    let slices = pop_slices::encode(&pops, len_max / LEASE_LEN);
    Box::new(files.chain(slices.map(move |slice| chunk("", &slice))))
}

/// Reads and decodes the chunk `first` and all following chunks.
pub(crate) async fn receive(
    first: Bytes,
    from: &mut SnapshotReader,
) -> Result<Received, SnapshotError> {
    let mut contents = BTreeMap::<String, Vec<u8>>::new();
    let mut pops = QueueTable::default();
    let mut next = Some(first);
    while let Some(chunk) = next {
        let at = memchr::memchr(b'\n', &chunk)
            .ok_or_else(|| SnapshotError::Missing("a chunk's name".into()))?;
        match (&*String::from_utf8_lossy(&chunk[..at]), &chunk[at + 1..]) {
            ("", slice) => pop_slices::merge(&mut pops, slice)?,
            (name, data) => contents.entry(name.to_owned()).or_default().extend(data),
        }
        next = from.next_chunk().await?;
    }
    let mut files = Files::new();
    for (name, data) in contents {
        files.insert(name, String::from_utf8(data).map_err(io::Error::other)?);
    }
    let mut received = decode(files).await?;
    received.state.offsets.pops = pops;
    Ok(received)
}

/// Decodes the files of a snapshot.
pub(crate) async fn decode(files: Files) -> Result<Received, SnapshotError> {
    if let Some(name) =
        files.keys().find(|name| !name.ends_with(".json") || name.contains(['/', '\\']))
    {
        return Err(SnapshotError::FileName(name.clone()));
    }
    let decoded = Source::Transfer(&files).read_all().await?;
    let position = decoded.manifest_position.unwrap_or(UNKNOWN);
    let gap = decoded.manifest.has_gap.then_some(Gap::Inherited);
    let lineage = Lineage { base: decoded.manifest.base, gap, position, ..Lineage::default() };
    let mut received = Received::new(decoded.state, lineage, decoded.altered)?;
    if decoded.found != [Some(position); 3] || received.state.tier.position > position {
        received.unaligned = Some(files);
    }
    Ok(received)
}
